//! The objects `FOLDER/NAME/SEQUENCE-DIGEST`, each of which is one version of a mirrored file.
//!
//! A version is deleted only after one with a greater name includes it. So concurrent writers need no lock: they leave
//! several versions, which the next reader merges.

use std::io;

use graticule_node_archive::{Archive, ArchiveError, DataClass, Written};

use super::index::{FileState, Stage};
use super::{FileId, MirroredFiles};

/// The objects of one store.
#[derive(Clone, Copy)]
pub(super) struct Folder<'a> {
    pub(super) archive: &'a Archive,
    pub(super) name: &'static str,
    pub(super) class: DataClass,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Version {
    sequence: u64,
    digest: u64,
}

/// The versions of a file, the oldest first, with the contents of those that could be read.
pub(super) type Versions = Vec<(Version, Option<Vec<u8>>)>;

/// The changes to the objects of one file.
pub(super) struct Update {
    id: FileId,
    new: Option<(Version, Vec<u8>)>,
    obsolete: Vec<Version>,
    outcome: Option<FileState>,
}

impl Update {
    /// Merges the versions into this node's file, which then replaces those that it includes.
    pub(super) fn merging(files: &mut dyn MirroredFiles, id: FileId, versions: Versions) -> io::Result<Self> {
        let last = versions.last().map(|(version, _)| *version);
        let mut obsolete = Vec::new();
        for (version, contents) in versions {
            if let Some(contents) = contents
                && files.import(&id, &contents)?
            {
                obsolete.push(version);
            }
        }
        let Some((digest, contents)) = files.export(&id)? else {
            let outcome = last.map(|_| FileState { archived: None, stage: Stage::Declined });
            return Ok(Self { id, new: None, obsolete: Vec::new(), outcome });
        };
        let current = obsolete.pop_if(|version| Some(*version) == last && version.digest == digest);
        let sequence = last.map_or(0, |last| last.sequence.saturating_add(1));
        let new = current.is_none().then_some((Version { sequence, digest }, contents));
        Ok(Self {
            id,
            new,
            obsolete,
            outcome: Some(FileState { archived: Some(digest), stage: Stage::Held }),
        })
    }

    pub(super) fn deleting(id: FileId, versions: Versions) -> Self {
        let obsolete = versions.into_iter().map(|(version, _)| version).collect();
        Self { id, new: None, obsolete, outcome: None }
    }
}

impl Folder<'_> {
    /// Returns the digests of all versions. Iterate on a background thread.
    pub(super) async fn list_all(
        self,
    ) -> Result<Box<dyn Iterator<Item = (FileId, u64)> + Send>, ArchiveError> {
        let Self { archive, name: folder, class } = self;
        let of_region = archive.list(folder).await?.into_iter().map(|entry| (None, entry));
        let of_tenants = archive.list_all_tenants(class).await?.into_iter();
        let entries = of_region.chain(of_tenants.map(|(tenant, entry)| (Some(tenant), entry)));
        Ok(Box::new(entries.filter_map(move |(tenant, entry)| {
            let (name, version) = parse(folder, &entry.name)?;
            Some((FileId { tenant, name: name.to_owned() }, version.digest))
        })))
    }

    pub(super) async fn fetch(self, id: &FileId) -> Result<Versions, ArchiveError> {
        let mut versions = Versions::new();
        for _ in 0..FETCH_ATTEMPTS_MAX {
            versions = self.list(id).await?;
            let mut is_replaced = false;
            for (version, contents) in versions.iter_mut().rev().take(READ_VERSIONS_MAX) {
                match self.get(id, *version).await {
                    Ok(None) => is_replaced = true,
                    Ok(found) => *contents = found,
                    Err(error @ (ArchiveError::Damaged { .. } | ArchiveError::Newer { .. })) => {
                        tracing::warn!(error = error.detail(), "ignoring an object in the archive");
                    }
                    Err(error) => return Err(error),
                }
            }
            if !is_replaced {
                break;
            }
        }
        Ok(versions)
    }

    pub(super) async fn apply(self, update: Update) -> Result<(FileId, Option<FileState>), ArchiveError> {
        let Update { id, new, obsolete, outcome } = update;
        if let Some((version, contents)) = new {
            let name = self.object_name(&id, version);
            let written = match &id.tenant {
                Some(tenant) => self.archive.put_tenant(tenant, self.class, &name, contents).await?,
                None => self.archive.put(&name, contents).await.map(|()| Written::Stored)?,
            };
            if matches!(written, Written::Refused) {
                return Ok((id, Some(FileState { archived: None, stage: Stage::Held })));
            }
        }
        for version in obsolete {
            let name = self.object_name(&id, version);
            match &id.tenant {
                Some(tenant) => self.archive.delete_tenant(tenant, self.class, &name).await?,
                None => self.archive.delete(&name).await?,
            }
        }
        Ok((id, outcome))
    }

    async fn list(self, id: &FileId) -> Result<Versions, ArchiveError> {
        let folder = format!("{}/{}", self.name, id.name);
        let entries = match &id.tenant {
            Some(tenant) => self.archive.list_tenant(tenant, self.class, &folder).await?,
            None => self.archive.list(&folder).await?,
        };
        Ok(entries.iter().filter_map(|entry| Some((parse(self.name, &entry.name)?.1, None))).collect())
    }

    async fn get(self, id: &FileId, version: Version) -> Result<Option<Vec<u8>>, ArchiveError> {
        let name = self.object_name(id, version);
        match &id.tenant {
            Some(tenant) => self.archive.get_tenant(tenant, self.class, &name).await,
            None => self.archive.get(&name).await,
        }
    }

    fn object_name(self, id: &FileId, Version { sequence, digest }: Version) -> String {
        format!("{}/{}/{sequence:016x}-{digest:016x}", self.name, id.name)
    }
}

/// Returns the name of the file and the version, if the object is in `folder`.
fn parse<'o>(folder: &str, object: &'o str) -> Option<(&'o str, Version)> {
    let (name, version) = object.strip_prefix(folder)?.strip_prefix('/')?.split_once('/')?;
    let (sequence, digest) = version.split_once('-')?;
    let [sequence, digest] = [sequence, digest].map(|digits| u64::from_str_radix(digits, 16).ok());
    Some((name, Version { sequence: sequence?, digest: digest? }))
}

/// Another node can replace a version between the listing and the read.
const FETCH_ATTEMPTS_MAX: usize = 3;
/// Older versions wait for the next merge.
const READ_VERSIONS_MAX: usize = 8;
