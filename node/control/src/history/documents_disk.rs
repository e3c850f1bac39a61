//! Presents the documents of the history as files, so that they are read like those of a directory.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use graticule_node_base::signer_key::SignedBy;
use graticule_node_consensus::history::{DocumentsInForce, SignedDocument};
use graticule_node_runtime::world::{Disk, DiskFile, StampedFiles};

/// A disk on which the directory of documents contains those of the history, once there are any.
#[derive(Debug)]
pub struct DocumentsDisk {
    disk: Arc<dyn Disk>,
    /// The directory of documents, ending with a separator.
    prefix: OsString,
    /// The directories of tenants and of plans.
    listed: [PathBuf; 2],
    documents: ArcSwapOption<Presented>,
}

#[derive(Debug)]
struct Presented {
    /// Counts the presentations, from 1.
    number: u64,
    documents: Arc<DocumentsInForce>,
    /// The documents of tenants and of plans.
    listings: [Arc<StampedFiles>; 2],
}

impl DocumentsDisk {
    /// Creates a disk that presents the real files of `disk`.
    pub fn new(disk: Arc<dyn Disk>, directory: &Path) -> Self {
        Self {
            disk,
            listed: ["tenants", "plans"].map(|name| directory.join(name)),
            prefix: directory.join("").into(),
            documents: ArcSwapOption::empty(),
        }
    }

    /// Presents these documents from now on.
    pub(crate) fn present(&self, documents: Arc<DocumentsInForce>) {
        let [mut tenants, mut plans] =
            [(); 2].map(|()| StampedFiles { prefix: self.prefix.clone(), ..StampedFiles::default() });
        let count = documents.documents().count();
        tenants.suffixes.reserve_exact(count);
        tenants.stamps.reserve_exact(count);
        for document in documents.documents() {
            let listing = match &document.path {
                path if path.is_tenant() => &mut tenants,
                path if path.is_plan() => &mut plans,
                _ => continue,
            };
            listing.suffixes.push(document.path.to_shared());
            listing.stamps.push(stamp(document));
        }
        let number = self.presentation() + 1;
        let listings = [tenants, plans].map(Arc::new);
        self.documents.store(Some(Arc::new(Presented { number, documents, listings })));
    }

    /// Returns how often documents have been presented.
    pub fn presentation(&self) -> u64 {
        self.documents.load().as_ref().map_or(0, |presented| presented.number)
    }

    /// Returns whether the documents are those of the history.
    pub fn is_presenting(&self) -> bool {
        self.documents.load().is_some()
    }

    /// Calls `found` if the history has a file at `path`, and `real` for all other paths. The directory of
    /// tenants contains nothing but the documents of the history.
    fn at<T>(
        &self,
        path: &Path,
        found: impl FnOnce(&SignedDocument, &DocumentsInForce) -> io::Result<T>,
        real: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(presented) = &*self.documents.load() else { return real() };
        let relative = path.as_os_str().as_encoded_bytes().strip_prefix(self.prefix.as_encoded_bytes());
        match relative.and_then(|relative| presented.documents.get(str::from_utf8(relative).ok()?)) {
            Some(document) => found(document, &presented.documents),
            None if path.starts_with(&self.listed[0]) => Err(io::ErrorKind::NotFound.into()),
            None => real(),
        }
    }
}

#[expect(clippy::disallowed_methods, reason = "it passes calls on")]
impl Disk for DocumentsDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        Ok(self.read_signed(path, bytes_max)?.0)
    }

    fn read_signed(&self, path: &Path, bytes_max: usize) -> io::Result<(Vec<u8>, Option<SignedBy>)> {
        let found = |document: &SignedDocument, documents: &DocumentsInForce| {
            let contents = document.contents.as_deref().unwrap_or_default();
            if contents.len() <= bytes_max {
                return Ok((contents.to_vec(), documents.signed_by(document)));
            }
            let message = format!("larger than the limit of {bytes_max} bytes");
            Err(io::Error::new(io::ErrorKind::FileTooLarge, message))
        };
        self.at(path, found, || self.disk.read_signed(path, bytes_max))
    }

    fn replace(&self, path: &Path, contents: &[u8]) -> io::Result<()> {
        self.disk.replace(path, contents)
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<PathBuf>> {
        let Some(files) = self.stamped_list(directory) else { return self.disk.list(directory) };
        Ok((0..files.suffixes.len()).map(|at| files.path(at)).collect())
    }

    fn stamped_list(&self, directory: &Path) -> Option<Arc<StampedFiles>> {
        let at = self.listed.iter().position(|listed| listed.as_os_str() == directory)?;
        self.documents.load().as_ref().map(|presented| Arc::clone(&presented.listings[at]))
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        match self.stamped_list(path) {
            Some(files) => Ok(files.stamps.iter().fold(0, |all, stamp| all ^ stamp)),
            None => self.at(path, |document, _| Ok(stamp(document)), || self.disk.stamp(path)),
        }
    }

    fn directory_id(&self, path: &Path) -> io::Result<u64> {
        self.stamped_list(path).map_or_else(|| self.disk.directory_id(path), |_| Ok(0))
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn rename(&self, path: &Path, new: &Path) -> io::Result<()> {
        self.disk.rename(path, new)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn append(&self, path: &Path) -> io::Result<Box<dyn io::Write + Send>> {
        self.disk.append(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path)
    }
}

/// Returns a number that differs between all versions of a document, also between those of two branches with the same
/// number.
fn stamp(document: &SignedDocument) -> u64 {
    let words = document.signature.as_bytes().as_chunks().0.iter().copied().map(u64::from_le_bytes);
    words.fold(0, |all, word| all ^ word)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_consensus::history::{Catalogue, Contents, DocumentPath};
    use graticule_node_runtime::world::World;

    use super::*;
    use crate::history::signing_key::SigningKey;

    #[test]
    fn documents_of_the_history_replace_those_of_the_directory() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        fs::create_dir(path("tenants")).unwrap();
        for name in ["fleet.toml", "tenants/old.toml", "other"] {
            fs::write(path(name), "file").unwrap();
        }
        let disk = DocumentsDisk::new(World::system().disk, home.path());
        assert_eq!(disk.read(&path("tenants/old.toml"), 9).unwrap(), b"file");

        let key = SigningKey::create(&path("key")).unwrap();
        let mesh = "atlas".parse().unwrap();
        let sign = |path: &str, version| {
            let contents = Some(Contents("history".into()));
            key.sign(&mesh, path.parse::<DocumentPath>().unwrap(), version, contents).unwrap()
        };
        let present = |version| {
            let documents = vec![sign("fleet.toml", 1), sign("tenants/acme.toml", version)];
            let catalogue = Catalogue::found(7, documents, 1, 0);
            let node = "node-1".parse().unwrap();
            let root = graticule_node_consensus::history::RootSigners { mesh: &mesh, keys: &[key.public()] };
            disk.present(DocumentsInForce::of(&catalogue, &node, root, &DocumentsInForce::default()).into());
            disk.stamp(&path("tenants/acme.toml")).unwrap()
        };
        assert_ne!(present(1), present(2), "another version is a change of the file");
        assert_eq!(disk.list(&path("tenants")).unwrap(), [path("tenants/acme.toml")]);
        assert_eq!(disk.read(&path("fleet.toml"), 7).unwrap(), b"history");
        assert_eq!(disk.read(&path("fleet.toml"), 6).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        let old = disk.read(&path("tenants/old.toml"), 9).unwrap_err();
        assert_eq!(old.kind(), io::ErrorKind::NotFound);
        assert_eq!(disk.read(&path("other"), 9).unwrap(), b"file");
    }
}
