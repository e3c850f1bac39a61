//! Presents the documents of the history as files, so that they are read like those of a directory.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use graticule_node_base::signer_key::SignedBy;
use graticule_node_consensus::history::{Contents, DocumentsInForce};
use graticule_node_runtime::world::{Disk, DiskFile};

/// A disk on which the directory of documents contains those of the history, once there are any.
#[derive(Debug)]
pub struct DocumentsDisk {
    disk: Arc<dyn Disk>,
    /// The directory of documents.
    directory: PathBuf,
    documents: ArcSwapOption<BTreeMap<PathBuf, PresentedFile>>,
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
        Self { disk, directory, documents: ArcSwapOption::empty() }
    }

    /// Presents these documents from now on.
    pub(crate) fn present(&self, documents: &DocumentsInForce) {
        let file = |document: &graticule_node_consensus::history::SignedDocument| {
            let file = PresentedFile {
                contents: document.contents.clone()?,
                stamp: hash(document.signature.as_bytes()),
                signed_by: documents.signed_by(document),
            };
            Some((self.directory.join(document.path.as_str()), file))
        };
        self.documents.store(Some(Arc::new(documents.documents().filter_map(file).collect())));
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
        match documents.get(path) {
            Some(file) => found(file),
            None if path.starts_with(self.tenants()) => Err(io::ErrorKind::NotFound.into()),
            None => real(),
        }
    }

    fn tenants(&self) -> PathBuf {
        self.directory.join("tenants")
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
        match &*self.documents.load() {
            Some(documents) if directory == self.tenants() => {
                Ok(documents.keys().filter(|path| path.starts_with(directory)).cloned().collect())
            }
            _ => self.disk.list(directory),
        }
    }

    fn stamp(&self, path: &Path) -> io::Result<u64> {
        match &*self.documents.load() {
            Some(documents) if path == self.tenants() => {
                let paths = documents.keys().filter(|known| known.starts_with(path));
                Ok(paths.fold(0, |stamp, path| stamp ^ hash(path)))
            }
            _ => self.at(path, |file| Ok(file.stamp), || self.disk.stamp(path)),
        }
    }

    fn directory_id(&self, path: &Path) -> io::Result<u64> {
        let is_presented = self.documents.load().is_some() && path == self.tenants();
        if is_presented { Ok(0) } else { self.disk.directory_id(path) }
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
