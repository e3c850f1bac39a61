//! Finds the versions of single documents, in a time that hardly depends on the size of the catalogue.

use std::ops::Bound;

use super::Catalogue;
use super::change_record::ChangeRecord;
use super::document_record::{DocumentRecord, DocumentVersions};
use super::record::{Record, RecordKey};
use crate::history::document_path::DocumentPath;
use crate::history::signature::SignedDocument;

impl Catalogue {
    /// Returns the versions of a document, if it was ever published.
    pub fn versions_of(&self, path: &DocumentPath) -> Option<DocumentVersions<'_>> {
        Some(self.overview(self.document(path)?))
    }

    /// Returns the versions of the documents whose paths follow `path`, in their order.
    pub fn versions_after(
        &self,
        path: &DocumentPath,
    ) -> impl Iterator<Item = DocumentVersions<'_>> + use<'_> {
        let records =
            self.records.range((Bound::Excluded(RecordKey::Document(path.clone())), Bound::Unbounded));
        records.map_while(|(_, record)| match &**record {
            Record::Document(document) => Some(self.overview(document)),
            _ => None,
        })
    }

    /// Returns the change with this index, if it is remembered.
    pub fn change_at(&self, index: u64) -> Option<&ChangeRecord> {
        match &**self.records.get(&RecordKey::Change(index))? {
            Record::Change(change) => Some(change),
            _ => None,
        }
    }

    /// Returns the change that has published exactly this document, also as one of several.
    pub fn change_with(&self, document: &SignedDocument) -> Option<&ChangeRecord> {
        self.document(&document.path)?.versions().find(|known| *known == document)?;
        self.changes().rev().find(|change| {
            change
                .documents
                .iter()
                .any(|known| known.version == document.version && known.path == document.path)
        })
    }

    fn overview<'c>(&'c self, document: &'c DocumentRecord) -> DocumentVersions<'c> {
        document.overview(|change| self.change_at(change).map_or(&[][..], |change| change.state.nodes()))
    }
}
