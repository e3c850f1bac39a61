//! Caches parsed documents, so that a reload parses only those that have changed.

use std::collections::HashMap;
use std::sync::Arc;

use graticule_node_reader::source::Source;

use super::ParsedTenant;
use crate::digest::Canonical;
use crate::policy::Digest;
use crate::rules::shared::files::{FileReader, Files};

/// A cache of the parsed tenants' documents of one fleet document. Its size is proportional to the
/// parsed documents.
#[derive(Debug, Default)]
pub struct DocumentCache {
    /// The fleet document that the tenants' documents were resolved against.
    fleet: Option<Source>,
    tenants: HashMap<String, CachedRead>,
    files: Files,
    /// The files that the documents named when they were last read.
    named_files: Vec<Box<str>>,
    /// Whether a document may replace one with a higher version. A history orders its documents itself, and goes
    /// back when a recovery discards changes.
    pub may_go_back: bool,
}

/// A parsed tenant's document, with the digest of its source.
#[derive(Debug)]
pub(super) struct CachedRead {
    contents: Digest,
    read: Arc<ParsedTenant>,
}

impl DocumentCache {
    /// Sets the reader of the files that documents name. Without one, these files are ignored.
    pub fn set_file_reader(&mut self, reader: Arc<dyn FileReader>) {
        self.files.set_reader(reader);
    }

    /// Returns the paths of the files that the documents named when they were last read, valid or not.
    pub fn named_files(&self) -> &[Box<str>] {
        &self.named_files
    }

    /// Must be called when all documents have been read.
    pub(super) fn finish(&mut self) {
        self.named_files = self.files.finish();
    }

    /// Removes and returns the cached tenants' documents by file name. Returns none if `fleet` has
    /// changed since they were cached.
    pub(super) fn take(&mut self, fleet: &Source) -> HashMap<String, CachedRead> {
        let tenants = std::mem::take(&mut self.tenants);
        if self.fleet.as_ref() == Some(fleet) {
            return tenants;
        }
        self.fleet = Some(fleet.clone());
        HashMap::new()
    }

    /// Returns the parsed `source`, and caches it: taken from `cached` if it and its files are the same,
    /// otherwise from `read`.
    pub(super) fn get_or_read(
        &mut self,
        source: &Source,
        cached: Option<CachedRead>,
        read: impl FnOnce(&Files) -> ParsedTenant,
    ) -> Arc<ParsedTenant> {
        let contents = contents(source);
        let cached = cached.filter(|cached| {
            cached.contents == contents && self.files.are_unchanged(&cached.read.reading.files)
        });
        let cached = cached.unwrap_or_else(|| CachedRead { contents, read: Arc::new(read(&self.files)) });
        let read = Arc::clone(&cached.read);
        self.tenants.insert(source.name.clone(), cached);
        read
    }
}

/// Returns a digest of the document's text, of its signer, and of the error if it was unreadable.
fn contents(source: &Source) -> Digest {
    let unread = source.unread.as_deref().map(Canonical::of);
    let signer = source.signed_by.as_ref().map(|signer| Canonical::default().bytes(signer.key.as_bytes()));
    Canonical::of("source").bytes(&source.text).maybe(unread).maybe(signer).digest()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;

    use super::*;
    use crate::document::testing::{FLEET, fleet_source, tenant};
    use crate::document::{LoadedDocuments, load_cached};

    /// Loads the tenants `a`, which names the file `list.txt`, and `b`.
    fn load(
        cache: &mut DocumentCache,
        fleet: &Source,
        list: Option<&'static str>,
    ) -> Option<LoadedDocuments> {
        let files: BTreeMap<_, _> =
            list.iter().map(|list| ("list.txt".to_owned(), Bytes::from(*list))).collect();
        cache.set_file_reader(Arc::new(files));
        let naming = tenant("a", "allow = ['any']\n[networks]\ndeny = ['file:list.txt']");
        load_cached(fleet, &[naming, tenant("b", "allow = ['any']")], cache).ok()
    }

    fn reused(before: &LoadedDocuments, after: &LoadedDocuments) -> [bool; 2] {
        [0, 1].map(|at| Arc::ptr_eq(&before.policy.tenants[at], &after.policy.tenants[at]))
    }

    #[test]
    fn changed_file_invalidates_only_the_documents_that_name_it() {
        let mut cache = DocumentCache::default();
        let [first, same, changed] =
            ["::1", "::1", "::2"].map(|list| load(&mut cache, &fleet_source(), Some(list)).unwrap());
        assert_eq!(reused(&first, &same), [true, true]);
        assert_eq!(reused(&same, &changed), [false, true]);
    }

    #[test]
    fn changed_fleet_invalidates_all_documents() {
        let mut cache = DocumentCache::default();
        let fleets = [fleet_source(), Source::new("fleet.toml", FLEET.replace("\"DE\", \"FR\"", "\"DE\""))];
        let [before, after] = fleets.map(|fleet| load(&mut cache, &fleet, Some("::1")).unwrap());
        assert_eq!(reused(&before, &after), [false, false]);
    }

    #[test]
    fn document_becomes_valid_when_its_missing_file_appears() {
        let mut cache = DocumentCache::default();
        assert!(load(&mut cache, &fleet_source(), None).is_none());
        assert_eq!(cache.named_files(), [Box::from("list.txt")]);
        assert!(load(&mut cache, &fleet_source(), Some("::1")).is_some());
    }

    #[test]
    fn files_of_cached_documents_stay_named() {
        let mut cache = DocumentCache::default();
        for _ in 0..2 {
            load(&mut cache, &fleet_source(), Some("::1"));
            assert_eq!(cache.named_files(), [Box::from("list.txt")]);
        }
    }
}
