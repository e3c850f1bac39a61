//! The files that tenants' documents refer to: lists, pages, key sets and certificates.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use sha2::{Digest as _, Sha256};

use crate::policy::{Digest, NetworkList};

/// Provides the files in a directory of documents. Paths are relative to it, and have no `..`.
pub trait FileReader: Debug + Send + Sync {
    /// Returns the contents of a file, or why it cannot be read.
    fn read(&self, path: &str, bytes_max: usize) -> Result<Bytes, String>;

    /// Returns the name of a file in diagnostics.
    fn name(&self, path: &str) -> String {
        path.to_owned()
    }

    /// Returns the certificate authorities in the contents of a file, in DER, or what is wrong with it. Readers
    /// whose documents are only compared need not decode them.
    fn authorities(&self, contents: &[u8]) -> Result<Vec<Vec<u8>>, String> {
        Ok(vec![contents.to_vec()])
    }
}

/// Files in memory, by path.
impl FileReader for BTreeMap<String, Bytes> {
    fn read(&self, path: &str, _bytes_max: usize) -> Result<Bytes, String> {
        self.get(path).cloned().ok_or_else(|| "there is no such file".to_owned())
    }
}

/// Reads each file once while documents are loaded. Without a reader, documents are checked without their
/// files, and are not fit to serve requests.
#[derive(Debug, Default)]
pub(super) struct Files {
    reader: Option<Arc<dyn FileReader>>,
    read: RefCell<BTreeMap<Box<str>, Result<File, String>>>,
    /// Parsed lists by path and contents, because many tenants can name the same long one.
    lists: RefCell<BTreeMap<FileVersion, Weak<NetworkList>>>,
}

/// The path of a file, and the digest of its contents.
type FileVersion = (Box<str>, Digest);

/// The contents of a file.
#[derive(Debug, Clone)]
pub(super) struct File {
    pub(super) contents: Bytes,
    pub(super) digest: Digest,
}

/// The files that one document refers to, with their digests if they could be read.
pub(super) type UsedFiles = BTreeMap<Box<str>, Option<Digest>>;

impl Files {
    /// The maximum size of a file: enough for a million digests with Windows line ends.
    const BYTES_MAX: usize = 80 << 20;

    pub(super) fn set_reader(&mut self, reader: Arc<dyn FileReader>) {
        self.reader = Some(reader);
    }

    pub(super) fn reader(&self) -> Option<&dyn FileReader> {
        self.reader.as_deref()
    }

    /// Returns a file; `None` if there is no reader.
    pub(super) fn get(&self, path: &str) -> Option<Result<File, String>> {
        let reader = self.reader()?;
        let read = || {
            let contents = reader.read(path, Self::BYTES_MAX)?;
            Ok(File { digest: Digest(Sha256::digest(&contents).into()), contents })
        };
        Some(self.read.borrow_mut().entry(path.into()).or_insert_with(read).clone())
    }

    /// Returns whether all files still have these contents.
    pub(super) fn are_unchanged(&self, used: &UsedFiles) -> bool {
        used.iter()
            .all(|(path, digest)| self.get(path).and_then(Result::ok).map(|file| file.digest) == *digest)
    }

    /// Returns the list in a file: one that is still in use, or else the result of `parse`.
    pub(super) fn network_list(
        &self,
        path: &str,
        file: &File,
        parse: impl FnOnce() -> Option<NetworkList>,
    ) -> Option<Arc<NetworkList>> {
        let key = (path.into(), file.digest);
        if let Some(list) = self.lists.borrow().get(&key).and_then(Weak::upgrade) {
            return Some(list);
        }
        let list = Arc::new(parse()?);
        self.lists.borrow_mut().insert(key, Arc::downgrade(&list));
        Some(list)
    }

    /// Forgets the contents of all files, so that they are read again, and returns their paths.
    pub(super) fn finish(&mut self) -> Vec<Box<str>> {
        self.lists.get_mut().retain(|_, list| list.strong_count() > 0);
        std::mem::take(self.read.get_mut()).into_keys().collect()
    }
}
