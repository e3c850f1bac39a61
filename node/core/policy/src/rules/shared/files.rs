//! The files that tenants' documents refer to: lists, pages, key sets and certificates.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use super::descriptions::{DescriptionError, DescriptionFile, Descriptions, digest_of};
pub use super::file_reader::{FileError, FileReader};
use super::network_list::NetworkList;
use crate::digest::Digest;

/// Reads each file once while documents are loaded. Without a reader, documents are checked without their
/// files, and are not fit to serve requests.
#[derive(Debug, Default)]
pub(crate) struct Files {
    reader: Option<Arc<dyn FileReader>>,
    read: RefCell<BTreeMap<Box<str>, Result<File, String>>>,
    /// Parsed lists by path and contents, because many tenants can name the same long one.
    lists: RefCell<BTreeMap<FileVersion, Weak<NetworkList>>>,
    descriptions: Descriptions,
}

/// The path of a file, and the digest of its contents.
type FileVersion = (Box<str>, Digest);

#[derive(Debug, Clone)]
pub(crate) struct File {
    pub(crate) contents: Bytes,
    pub(crate) digest: Digest,
}

/// The files that one document refers to, with their digests if they could be read.
pub(crate) type UsedFiles = BTreeMap<Box<str>, Option<Digest>>;

impl Files {
    /// The maximum size of a file: enough for a million digests with Windows line ends.
    const BYTES_MAX: usize = 80 << 20;

    pub(crate) fn set_reader(&mut self, reader: Arc<dyn FileReader>) {
        self.reader = Some(reader);
    }

    pub(crate) fn reader(&self) -> Option<&dyn FileReader> {
        self.reader.as_deref()
    }

    /// Returns a file; `None` if there is no reader.
    pub(crate) fn get(&self, path: &str) -> Option<Result<File, String>> {
        let reader = self.reader()?;
        let read = || {
            let contents = reader.read(path, Self::BYTES_MAX).map_err(|error| error.to_string())?;
            Ok(File { digest: Digest::of(&contents), contents })
        };
        Some(self.read.borrow_mut().entry(path.into()).or_insert_with(read).clone())
    }

    /// Returns the description of an API in a file; `None` if there is no reader.
    pub(crate) fn description(&self, path: &str) -> Option<Result<DescriptionFile, DescriptionError>> {
        Some(self.descriptions.get(self.reader()?, path))
    }

    /// Returns whether all files still have these contents.
    pub(crate) fn are_unchanged(&self, used: &UsedFiles) -> bool {
        used.iter().all(|(path, digest)| self.digest(path) == *digest)
    }

    fn digest(&self, path: &str) -> Option<Digest> {
        if self.descriptions.has(path) && !self.read.borrow().contains_key(path) {
            digest_of(&self.description(path)?)
        } else {
            Some(self.get(path)?.ok()?.digest)
        }
    }

    /// Returns the list in a file: one that is still in use, or else the result of `parse`.
    pub(crate) fn network_list(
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
    pub(crate) fn finish(&mut self) -> Vec<Box<str>> {
        self.lists.get_mut().retain(|_, list| list.strong_count() > 0);
        let mut paths = self.descriptions.finish();
        paths.extend(std::mem::take(self.read.get_mut()).into_keys());
        paths.sort_unstable();
        paths.dedup();
        paths
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU8, Ordering};

    use super::*;

    /// A directory in which every read finds other contents, and in which `missing` does not exist.
    #[derive(Debug, Default)]
    struct Changing(AtomicU8);

    impl FileReader for Changing {
        fn read(&self, path: &str, _: usize) -> Result<Bytes, FileError> {
            let contents = vec![self.0.fetch_add(1, Ordering::Relaxed)];
            if path == "missing" { Err(FileError::Missing) } else { Ok(contents.into()) }
        }
    }

    fn files() -> Files {
        let mut files = Files::default();
        files.set_reader(Arc::new(Changing::default()));
        files
    }

    fn read(files: &Files, path: &str) -> File {
        files.get(path).unwrap().unwrap()
    }

    fn empty_list() -> NetworkList {
        NetworkList::new(None, Vec::new())
    }

    #[test]
    fn all_documents_of_one_load_see_the_same_contents() {
        let mut files = files();
        let first = read(&files, "a").contents;
        assert_eq!(read(&files, "a").contents, first);
        files.finish();
        assert_ne!(read(&files, "a").contents, first);
    }

    #[test]
    fn unreadable_files_are_watched_too() {
        let mut files = files();
        assert!(files.get("missing").unwrap().is_err());
        read(&files, "a");
        assert_eq!(files.finish(), ["a", "missing"].map(Box::from));
        assert!(files.finish().is_empty());
    }

    #[test]
    fn file_that_appears_disappears_or_differs_is_a_change() {
        let files = files();
        let [own, other] = ["a", "b"].map(|path| Some(read(&files, path).digest));
        let is_unchanged =
            |path: &str, digest| files.are_unchanged(&UsedFiles::from([(path.into(), digest)]));
        assert!(is_unchanged("a", own) && is_unchanged("missing", None));
        assert!(!is_unchanged("a", other));
        assert!(!is_unchanged("a", None));
        assert!(!is_unchanged("missing", own));
    }

    #[test]
    fn list_is_reused_across_loads_only_while_a_policy_has_it() {
        let mut files = files();
        let file = read(&files, "a");
        let list = files.network_list("a", &file, || Some(empty_list())).unwrap();
        files.finish();
        assert!(Arc::ptr_eq(&list, &files.network_list("a", &file, || None).unwrap()));
        drop(list);
        assert!(files.network_list("a", &file, || None).is_none());
    }

    #[test]
    fn list_is_parsed_again_for_other_contents_or_another_path() {
        let files = files();
        let file = read(&files, "a");
        let changed = read(&files, "b");
        let _list = files.network_list("a", &file, || Some(empty_list()));
        assert!(files.network_list("a", &changed, || None).is_none());
        assert!(files.network_list("b", &file, || None).is_none(), "denials name the path");
    }
}
