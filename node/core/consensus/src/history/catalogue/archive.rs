//! Keeps the texts of earlier versions of documents on the node's disk rather than in memory. Despite its name, this module
//! does not use the region's object storage.
//!
//! A record in memory has only an index of most of its earlier texts, and the stored record has the texts themselves.
//! So each record is merged with the stored one when it is saved. Texts that neither has are copied from other nodes.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};

use super::document_record::DocumentRecord;
use super::kept_text::{KeptText, Texts};
use super::record::{Record, RecordKey};
use super::text_index::FilePaths;
use super::{Catalogue, CatalogueUpdate, PAGE_BYTES};
use crate::codec::{self, CodecError};
use crate::history::document_path::DocumentPath;

/// The earlier texts that the disk of this node should have, but does not have yet.
#[derive(Debug, Default)]
pub struct TextArchive {
    /// Those that wait for a save to succeed.
    unsaved: BTreeMap<DocumentPath, Vec<KeptText>>,
    missing: BTreeMap<DocumentPath, MissingTexts>,
    has_new_gaps: bool,
}

#[derive(Debug, Default)]
struct MissingTexts {
    versions: Vec<u64>,
    /// How often they could not be copied.
    failures: u32,
}

/// Earlier texts of one document.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ArchivedTexts {
    #[cbor(n(0), with = "codec::text")]
    pub path: DocumentPath,
    #[n(1)]
    pub texts: Vec<KeptText>,
}

/// Asks for earlier texts of one document.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TextQuery {
    #[cbor(n(0), with = "codec::text")]
    pub path: DocumentPath,
    #[n(1)]
    pub versions: Vec<u64>,
}

impl TextArchive {
    /// The maximum number of documents in one page of texts.
    pub const QUERIES_MAX: usize = 512;

    /// Like [`Catalogue::restore`], but leaves earlier texts on disk. `keys` are those of the `stored` records.
    pub fn restore<'k>(
        &mut self,
        history: u64,
        index: u64,
        complete_until: u64,
        keys: impl Iterator<Item = &'k [u8]>,
        stored: impl IntoIterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Catalogue, CodecError> {
        let files = keys.filter_map(|key| match codec::decode(key) {
            Ok(RecordKey::Document(path)) if path.is_file() => Some(path.to_shared()),
            _ => None,
        });
        let files: FilePaths = files.collect();
        Catalogue::restore_with(history, index, complete_until, stored, |document| {
            self.track_missing(document);
            if let Some(texts) = &mut document.texts {
                texts.archive(&document.path, &files);
            }
        })
    }

    /// Keeps texts until [`finish_save`](Self::finish_save).
    pub fn add(&mut self, texts: Vec<ArchivedTexts>) {
        for ArchivedTexts { path, texts } in texts {
            let unsaved = self.unsaved.entry(path).or_default();
            for text in texts {
                if !unsaved.contains(&text) {
                    unsaved.push(text);
                }
            }
        }
    }

    /// Returns an encoded record as it is to be stored, with its texts from the `stored` record that it replaces.
    pub fn merge(&mut self, encoded: Vec<u8>, stored: Option<&[u8]>) -> Vec<u8> {
        let Ok(Record::Document(mut document)) = codec::decode(&encoded) else { return encoded };
        let Some(texts) = document.texts.as_mut().filter(|texts| texts.index.is_some()) else {
            self.missing.remove(&document.path);
            return encoded;
        };
        texts.fill(&self.available(&document.path, stored));
        self.track_missing(&document);
        codec::encode_exactly(&Record::Document(document))
    }

    /// Records that the documents of all added texts are saved.
    pub fn finish_save(&mut self) {
        self.unsaved.clear();
    }

    /// Forgets the texts that `catalogue` no longer keeps, so that they do not pile up while the disk fails.
    pub fn retain(&mut self, catalogue: &Catalogue) {
        self.missing.retain(|path, _| catalogue.archived(path).is_some());
        self.unsaved.retain(|path, texts| {
            let query = catalogue.archived(path);
            texts.retain(|text| query.as_ref().is_some_and(|query| query.versions.contains(&text.version)));
            !texts.is_empty()
        });
    }

    /// Answers the first queries, as many as fill a page. `read` returns the stored record with a key.
    pub fn page<S: AsRef<[u8]>, E>(
        &self,
        queries: &[TextQuery],
        mut read: impl FnMut(&[u8]) -> Result<Option<S>, E>,
    ) -> Result<Vec<ArchivedTexts>, E> {
        let mut page = Vec::new();
        let mut bytes = 0;
        for TextQuery { path, versions } in queries.iter().take(Self::QUERIES_MAX) {
            let stored = read(&codec::encode(&RecordKey::Document(path.clone())))?;
            let stored: Option<&[u8]> = stored.as_ref().map(AsRef::as_ref);
            let mut texts = self.available(path, stored);
            texts.retain(|text| {
                versions.iter().take(Catalogue::TEXTS_MAX).any(|version| *version == text.version)
            });
            page.push(ArchivedTexts { path: path.clone(), texts });
            bytes += stored.map_or(0, <[u8]>::len);
            if bytes >= PAGE_BYTES {
                break;
            }
        }
        Ok(page)
    }

    /// Returns the next queries for missing texts, beginning with the document that follows `after`.
    pub fn missing_after(&self, after: Option<&DocumentPath>) -> Vec<TextQuery> {
        let missing = self.missing.iter().filter(|(path, _)| Some(*path) > after).take(Self::QUERIES_MAX);
        missing
            .map(|(path, missing)| TextQuery { path: path.clone(), versions: missing.versions.clone() })
            .collect()
    }

    /// Returns whether further texts have become missing since the last call.
    pub fn take_new_gaps(&mut self) -> bool {
        std::mem::take(&mut self.has_new_gaps)
    }

    /// Records that an attempt to copy all missing texts has ended.
    pub fn finish_attempt(&mut self) -> Completeness {
        for missing in self.missing.values_mut() {
            missing.failures = missing.failures.saturating_add(1);
        }
        self.missing.values().map(MissingTexts::completeness).max().unwrap_or(Completeness::Complete)
    }

    pub fn completeness(&self, path: &DocumentPath) -> Completeness {
        self.missing.get(path).map_or(Completeness::Complete, MissingTexts::completeness)
    }

    /// The texts of a damaged record count as missing.
    fn available(&self, path: &DocumentPath, stored: Option<&[u8]>) -> Vec<KeptText> {
        let mut available = match stored.map(codec::decode) {
            Some(Ok(Record::Document(DocumentRecord { texts: Some(texts), .. }))) => texts.earlier,
            _ => Vec::new(),
        };
        available.extend(self.unsaved.get(path).into_iter().flatten().cloned());
        available
    }

    /// Notes the texts of which a stored record has only the index.
    fn track_missing(&mut self, stored: &DocumentRecord) {
        let Some(TextQuery { path, versions }) = TextQuery::of(stored) else {
            self.missing.remove(&stored.path);
            return;
        };
        let missing = self.missing.entry(path).or_default();
        if versions.last() > missing.versions.last() {
            missing.failures = 0;
            self.has_new_gaps = true;
        }
        missing.versions = versions;
    }
}

/// Whether a node has earlier texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Completeness {
    Complete,
    /// No other node seems to have the missing ones.
    Lost,
    /// The missing ones are expected soon.
    Copying,
}

impl MissingTexts {
    fn completeness(&self) -> Completeness {
        if self.failures < FAILURES_MAX { Completeness::Copying } else { Completeness::Lost }
    }
}

impl TextQuery {
    fn of(record: &DocumentRecord) -> Option<Self> {
        let versions = record.text_index()?.texts.iter().map(|text| text.version).collect();
        Some(Self { path: record.path.clone(), versions })
    }
}

impl Catalogue {
    /// Takes the earlier texts out of the unsaved records. They have to be [added](TextArchive::add) to the archive
    /// before these are saved.
    pub fn archive_texts(&mut self) -> Vec<ArchivedTexts> {
        let records = self.unsaved.iter().filter_map(|key| match &**self.records.get(key)? {
            Record::Document(record) if record.texts.as_deref().is_some_and(Texts::has_archivable) => {
                Some(record.clone())
            }
            _ => None,
        });
        let records: Vec<_> = records.collect();
        if records.is_empty() {
            return Vec::new();
        }
        let paths = self.shared_records().map(|record| &record.path);
        let files: FilePaths = paths.filter(|path| path.is_file()).map(DocumentPath::to_shared).collect();
        let archived = records.into_iter().filter_map(|mut record| {
            let path = record.path.clone();
            let texts = record.texts.as_mut()?.archive(&path, &files);
            self.put_document(record);
            Some(ArchivedTexts { path, texts })
        });
        archived.collect()
    }

    /// Returns the query for the texts of a document that are not in memory, if there are any.
    pub fn archived(&self, path: &DocumentPath) -> Option<TextQuery> {
        TextQuery::of(self.document(path)?)
    }

    /// Returns the record of a document, as the key and value to be stored.
    pub fn encode_document(&self, path: &DocumentPath) -> (Vec<u8>, Option<Vec<u8>>) {
        self.encode_record(&RecordKey::Document(path.clone()))
    }
}

impl CatalogueUpdate {
    /// Puts texts into its records, for a snapshot or the journal.
    pub fn fill(&mut self, archived: Vec<ArchivedTexts>) {
        let archived: BTreeMap<_, _> = archived.into_iter().map(|found| (found.path, found.texts)).collect();
        for record in &mut self.records {
            if let Record::Document(DocumentRecord { path, texts: Some(texts), .. }) = record
                && let Some(available) = archived.get(path)
            {
                texts.fill(available);
            }
        }
    }
}

const FAILURES_MAX: u32 = 30;

#[cfg(test)]
mod tests;
