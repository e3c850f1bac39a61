//! Presents the documents of the history as files, so that they are read like those of a directory.

use std::collections::HashMap;
use std::ffi::OsString;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use graticule_node_base::signer_key::SignedBy;
use graticule_node_consensus::history::{Contents, DocumentKind, DocumentsInForce};
use graticule_node_runtime::world::{Disk, DiskFile};

/// A disk on which the directory of documents contains those of the history, once there are any.
#[derive(Debug)]
pub struct DocumentsDisk {
    disk: Arc<dyn Disk>,
    /// The directory of documents.
    directory: PathBuf,
    /// The directories of tenants and of plans.
    listed: [PathBuf; 2],
    documents: ArcSwapOption<Presented>,
}

#[derive(Debug, Default)]
struct Presented {
    /// By their paths as bytes, which are compared much faster than paths.
    files: HashMap<OsString, PresentedFile>,
    /// The documents of tenants and of plans.
    listings: [Listing; 2],
}

#[derive(Debug, Default)]
struct Listing {
    paths: Vec<PathBuf>,
    stamp: u64,
}

#[derive(Debug)]
struct PresentedFile {
    contents: Contents,
    /// Differs between all versions of the file, also between those of two branches with the same number.
    stamp: u64,
    signed_by: Option<SignedBy>,
}

impl DocumentsDisk {
    /// Creates a disk that presents the real files of `disk`.
    pub fn new(disk: Arc<dyn Disk>, directory: PathBuf) -> Self {
        Self {
            disk,
            listed: ["tenants", "plans"].map(|name| directory.join(name)),
            directory,
            documents: ArcSwapOption::empty(),
        }
    }

    /// Presents these documents from now on.
    pub(crate) fn present(&self, documents: &DocumentsInForce) {
        let mut presented = Presented::default();
        for document in documents.documents() {
            let Some(contents) = document.contents.clone() else { continue };
            let path = self.directory.join(document.path.as_str());
            let [tenants, plans] = &mut presented.listings;
            match document.path.kind() {
                DocumentKind::Tenant(_) => tenants.add(&path),
                DocumentKind::Plan(_) => plans.add(&path),
                DocumentKind::Fleet | DocumentKind::File => {}
            }
            let stamp = hash(document.signature.as_bytes());
            presented.files.insert(
                path.into(),
                PresentedFile { contents, stamp, signed_by: documents.signed_by(document) },
            );
        }
        self.documents.store(Some(Arc::new(presented)));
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
        found: impl FnOnce(&PresentedFile) -> io::Result<T>,
        real: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let Some(documents) = &*self.documents.load() else { return real() };
        match documents.files.get(path.as_os_str()) {
            Some(file) => found(file),
            None if path.starts_with(&self.listed[0]) => Err(io::ErrorKind::NotFound.into()),
            None => real(),
        }
    }

    /// Returns what `read` makes of a directory that has only documents of the history.
    fn listing<T>(&self, directory: &Path, read: impl FnOnce(&Listing) -> T) -> Option<T> {
        let at = self.listed.iter().position(|listed| listed.as_os_str() == directory)?;
        self.documents.load().as_ref().map(|documents| read(&documents.listings[at]))
    }
}

impl Listing {
    fn add(&mut self, path: &Path) {
        self.stamp ^= hash(path.as_os_str());
        self.paths.push(path.to_owned());
    }
}

impl Disk for DocumentsDisk {
    fn read(&self, path: &Path, bytes_max: usize) -> io::Result<Vec<u8>> {
        Ok(self.read_signed(path, bytes_max)?.0)
    }

    fn read_signed(&self, path: &Path, bytes_max: usize) -> io::Result<(Vec<u8>, Option<SignedBy>)> {
        let found = |file: &PresentedFile| {
            if file.contents.len() <= bytes_max {
                return Ok((file.contents.to_vec(), file.signed_by.clone()));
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
        self.listing(directory, |listing| listing.paths.clone()).map_or_else(|| self.disk.list(directory), Ok)
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        let of_file = || self.at(path, |file| Ok(file.stamp), || self.disk.stamp(path));
        self.listing(path, |listing| listing.stamp).map_or_else(of_file, Ok)
    }

    fn directory_id(&self, path: &Path) -> io::Result<u64> {
        self.listing(path, |_| 0).map_or_else(|| self.disk.directory_id(path), Ok)
    }

    fn create_directory(&self, path: &Path) -> io::Result<()> {
        self.disk.create_directory(path)
    }

    fn rename(&self, path: &Path, new: &Path) -> io::Result<()> {
        self.disk.rename(path, new)
    }

    fn append(&self, path: &Path) -> io::Result<Box<dyn io::Write + Send>> {
        self.disk.append(path)
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.disk.open(path)
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use graticule_node_consensus::history::{Catalogue, DocumentPath};
    use graticule_node_identity::signing_key::SigningKey;
    use graticule_node_runtime::world::World;

    use super::*;

    #[test]
    fn documents_of_the_history_replace_those_of_the_directory() {
        let home = tempfile::tempdir().unwrap();
        let path = |name: &str| home.path().join(name);
        fs::create_dir(path("tenants")).unwrap();
        for name in ["fleet.toml", "tenants/old.toml", "other"] {
            fs::write(path(name), "file").unwrap();
        }
        let disk = DocumentsDisk::new(World::system().disk, home.path().to_owned());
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
            disk.present(&DocumentsInForce::of(&catalogue, &node, root, &DocumentsInForce::default()));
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
