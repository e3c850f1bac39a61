//! Keeps the texts that each document has had on all nodes, however many changes other documents have.

use std::collections::BTreeMap;

use super::Catalogue;
use super::change_record::{ChangeRecord, ChangeState};
use super::document_record::DocumentRecord;
use super::kept_text::{KeptText, TextOrigin, Texts};
use crate::history::document_path::{DocumentKind, DocumentPath};
use crate::history::signature::SignedDocument;

impl Catalogue {
    /// The maximum number of texts of one document, including the active one.
    pub const TEXTS_MAX: usize = 100;

    /// The maximum size of the earlier texts of one document together, in bytes.
    pub const TEXTS_BYTES_MAX: usize = 4 << 20;

    /// The beginning of the note of a change that removes removed documents again, to erase their texts. Unlike a
    /// new kind of entry, such a change is signed, and earlier releases can apply it.
    pub const ERASURE_NOTE: &str = "erasure of texts";

    /// The beginning of the note of a change that publishes tenants again, to erase all others that have had their ids.
    pub const PREDECESSORS_NOTE: &str = "erasure of predecessors";

    /// Returns the texts of a document that are in memory, the oldest first. The last one is active. They include the last
    /// one that is no removal.
    pub fn texts(&self, path: &DocumentPath) -> Vec<KeptText> {
        self.texts_with(path, &[])
    }

    /// Like [`texts`](Self::texts), and begins with the [archived](Self::archived) ones among `available`.
    pub fn texts_with(&self, path: &DocumentPath, available: &[KeptText]) -> Vec<KeptText> {
        let Some(record) = self.document(path) else { return Vec::new() };
        let Some(active) = &record.active else { return Vec::new() };
        let texts: Vec<_> = if let Some(mut texts) = record.texts.clone() {
            texts.fill(available);
            // A text before a missing one would seem to have been in force for longer.
            let missing = texts.indexed().last().map(|text| text.version);
            texts.earlier.retain(|text| Some(text.version) > missing);
            texts.earlier.push(KeptText::of(active, Some(texts.origin)));
            texts.earlier
        } else {
            let kept = |signed| KeptText::of(signed, self.origins([signed]).remove(path));
            record.previous.as_deref().into_iter().chain([&**active]).map(kept).collect()
        };
        let surplus = texts.len().saturating_sub(Self::TEXTS_MAX);
        texts.into_iter().skip(surplus).skip_while(|text| text.contents.is_none()).collect()
    }

    /// Keeps the texts that a change has replaced, if it has just reached all nodes.
    pub(super) fn keep_texts(&mut self, change: u64) {
        let Some(change) = self.change_at(change).filter(|change| change.state == ChangeState::Active) else {
            return;
        };
        let origin = TextOrigin::of(change);
        let records: Vec<_> =
            change.documents.iter().filter_map(|changed| self.document(&changed.path)).collect();
        let without_texts = records.iter().filter(|record| record.texts.is_none());
        let mut origins = self.origins(without_texts.filter_map(|record| record.previous.as_deref()));
        let records: Vec<DocumentRecord> = records.into_iter().cloned().collect();
        let digest = self.erasures.digest();
        for mut record in records {
            let (replaced_origin, earlier, index) = match record.texts.take() {
                Some(texts) => (Some(texts.origin), texts.earlier, texts.index),
                None => (origins.remove(&record.path), Vec::new(), None),
            };
            let mut texts = Texts { origin: origin.clone(), earlier, index };
            texts.earlier.extend(
                record.previous.iter().map(|replaced| KeptText::of(replaced, replaced_origin.clone())),
            );
            if record.path.uploader().is_some() {
                // A tenant chooses their number and sizes.
                texts.clear();
                if self.is_withdrawn_upload(&record) {
                    record.previous = None;
                }
            }
            record.texts = Some(Box::new(texts));
            self.erase_as_noted(&mut record, &origin);
            if let Some(texts) = &mut record.texts {
                texts.trim(Self::TEXTS_MAX - 1, Self::TEXTS_BYTES_MAX);
            }
            self.put_document(record);
        }
        if self.erasures.digest() != digest {
            self.erase_traces();
        }
    }

    /// Finds the changes that have published these versions, in one pass over all changes.
    fn origins<'d>(
        &self,
        documents: impl IntoIterator<Item = &'d SignedDocument>,
    ) -> BTreeMap<DocumentPath, TextOrigin> {
        let versions: BTreeMap<_, _> =
            documents.into_iter().map(|signed| (&signed.path, signed.version)).collect();
        let mut origins = BTreeMap::new();
        if versions.is_empty() {
            return origins;
        }
        // The version after a rollback has the text of the last change that reached all nodes.
        for change in self.changes().filter(|change| change.state == ChangeState::Active) {
            for changed in &change.documents {
                if versions.get(&changed.path).is_some_and(|version| changed.version <= *version) {
                    origins.insert(changed.path.clone(), TextOrigin::of(change));
                }
            }
        }
        origins
    }

    /// Removes what the summaries of changes say about a tenant up to `version`, because they quote its texts.
    pub(super) fn erase_summaries(&mut self, path: &DocumentPath, version: u64) {
        let DocumentKind::Tenant(id) = path.kind() else { return };
        let subject = format!("tenant {id}: ");
        let is_about = |line: &String| line.starts_with(&subject);
        let earlier = self.changes().take_while(|change| {
            !change.documents.iter().any(|changed| changed.version > version && changed.path == *path)
        });
        let changes = earlier.filter(|change| change.summary.iter().flatten().any(is_about));
        for mut change in changes.cloned().collect::<Vec<_>>() {
            change.summary.iter_mut().for_each(|lines| lines.retain(|line| !is_about(line)));
            change.modified = self.index;
            self.put_change(change);
        }
    }
}

impl KeptText {
    fn of(document: &SignedDocument, origin: Option<TextOrigin>) -> Self {
        Self { version: document.version, contents: document.contents.clone(), key: document.key, origin }
    }
}

impl TextOrigin {
    fn of(change: &ChangeRecord) -> Self {
        let note = change.note.chars().take(NOTE_CHARS_MAX).collect();
        Self { change: change.index, accepted_ms: change.accepted_ms, note }
    }
}

const NOTE_CHARS_MAX: usize = 200;

#[cfg(test)]
mod tests;
