//! Caches parsed documents, so that a reload parses only those that have changed.

use std::collections::HashMap;
use std::sync::Arc;

use super::ParsedTenant;
use crate::document::Source;
use crate::document::canonical::Canonical;
use crate::document::files::{FileReader, Files};
use crate::policy::Digest;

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

/// Returns a digest of the document's text and of the error if it was unreadable.
fn contents(source: &Source) -> Digest {
    let unread = source.unread.as_deref().map(Canonical::of);
    Canonical::of("source").bytes(&source.text).maybe(unread).digest()
}
