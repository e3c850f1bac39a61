//! Finds the versions of single documents, in a time that hardly depends on the size of the catalogue.

use std::ops::Bound;

use super::Catalogue;
use super::change_record::ChangeRecord;
use super::document_record::{DocumentRecord, DocumentVersions};
use super::failure::Failure;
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

    /// Returns the failure of a tenant's last staged change, if that has failed.
    pub fn failure(&self, path: &DocumentPath) -> Option<&Failure> {
        self.document(path)?.failure.as_deref()
    }

    /// Returns the change with this index, if it is remembered.
    pub fn change_at(&self, index: u64) -> Option<&ChangeRecord> {
        match &**self.records.get(&RecordKey::Change(index))? {
            Record::Change(change) => Some(change),
            _ => None,
        }
    }

    /// Returns the version of a document with the text that a change has brought to all nodes, if that text is kept.
    /// Unlike the record of the change, this does not depend on how often other documents change.
    pub fn version_from(&self, change: u64, path: &DocumentPath) -> Option<u64> {
        let record = self.document(path)?;
        let texts = record.texts.as_deref()?;
        if texts.origin.change == change {
            return Some(record.active.as_ref()?.version);
        }
        let kept = texts
            .earlier
            .iter()
            .find(|kept| kept.origin.as_ref().is_some_and(|origin| origin.change == change));
        let indexed = texts.indexed().iter().find(|text| change > 0 && text.change == change);
        indexed.map(|text| text.version).or(kept.map(|kept| kept.version))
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, append, founded, immediate};

    #[test]
    fn version_from_a_change_is_known_after_the_change_is_forgotten() {
        let root = Author::new(1);
        let mut catalogue = founded(&root);
        append(&mut catalogue, [immediate(root.revise("acme", 2, [GERMANY, BOTH]))]);
        let change = catalogue.index();
        append(&mut catalogue, [immediate(root.revise("acme", 4, [BOTH, GERMANY]))]);
        catalogue.remove(RecordKey::Change(change));
        let path: DocumentPath = "tenants/acme.toml".parse().unwrap();
        let versions = [change, change + 1, change + 2].map(|change| catalogue.version_from(change, &path));
        assert_eq!(versions, [Some(2), Some(4), None]);
    }
}
