//! The earlier texts in the record of a document.
//!
//! They are an optional field, and no part of the record's checksum, so earlier releases ignore them.

use graticule_node_base::signer_key::SignerKey;
use minicbor::{Decode, Encode};

use super::text_index::{FilePaths, IndexedText, TextIndex};
use crate::history::contents::Contents;
use crate::history::document_path::DocumentPath;

/// A text that was in force on all nodes, or the removal of its document.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct KeptText {
    #[n(0)]
    pub version: u64,
    /// `None` for a removal.
    #[n(1)]
    pub contents: Option<Contents>,
    /// The public key of the signer.
    #[n(2)]
    pub key: SignerKey,
    /// `None` if its change was forgotten before the document changed again.
    #[n(3)]
    pub origin: Option<TextOrigin>,
}

/// The change that has published a text.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct TextOrigin {
    /// The index of the change.
    #[n(0)]
    pub change: u64,
    /// When the leader accepted it, in milliseconds since 1970.
    #[n(1)]
    pub accepted_ms: u64,
    /// The beginning of its note.
    #[n(2)]
    pub note: String,
}

/// What the record of a document keeps besides its active version.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Texts {
    /// The origin of the active version.
    #[n(0)]
    pub(super) origin: TextOrigin,
    /// The oldest first.
    #[n(1)]
    pub(super) earlier: Vec<KeptText>,
    /// The other earlier texts. In memory, these are the oldest. On disk, they are those that the node has yet to copy.
    #[n(2)]
    pub(super) index: Option<Box<TextIndex>>,
}

impl Texts {
    /// Returns the version and the size of each earlier text, the oldest first. A removal has no size.
    pub(super) fn sizes(&self) -> impl DoubleEndedIterator<Item = (u64, Option<usize>)> {
        let indexed =
            self.indexed().iter().map(|text| (text.version, text.bytes.map(|bytes| bytes as usize)));
        indexed
            .chain(self.earlier.iter().map(|text| (text.version, text.contents.as_deref().map(<[u8]>::len))))
    }

    pub(super) fn indexed(&self) -> &[IndexedText] {
        self.index.as_ref().map_or(&[], |index| &index.texts)
    }

    pub(super) fn clear(&mut self) {
        self.earlier.clear();
        self.index = None;
    }

    /// Drops the oldest texts until the others are within the limits, and removals that follow no text.
    pub(super) fn trim(&mut self, texts_max: usize, bytes_max: usize) {
        let mut total = 0;
        let fitting = self.sizes().rev().take(texts_max).take_while(|(_, bytes)| {
            total += bytes.unwrap_or(0);
            total <= bytes_max
        });
        let surplus = self.sizes().count() - fitting.count();
        let dropped = surplus + self.sizes().skip(surplus).take_while(|(_, bytes)| bytes.is_none()).count();
        if let Some(from_memory) = dropped.checked_sub(self.indexed().len()) {
            self.index = None;
            self.earlier.drain(..from_memory);
        } else if let Some(index) = &mut self.index {
            index.drop_oldest(dropped);
        }
    }

    pub(super) fn has_archivable(&self) -> bool {
        self.first_resident() > 0
    }

    /// Replaces the older texts of the document at `path` by entries of the index, and returns them.
    pub(super) fn archive(&mut self, path: &DocumentPath, files: &FilePaths) -> Vec<KeptText> {
        if !self.has_archivable() {
            return Vec::new();
        }
        let resident = self.earlier.split_off(self.first_resident());
        let archived = std::mem::replace(&mut self.earlier, resident);
        let index = self.index.get_or_insert_default();
        index.texts.reserve_exact(archived.len());
        for KeptText { version, contents, origin, .. } in &archived {
            let change = origin.as_ref().map_or(0, |origin| origin.change);
            index.texts.push(IndexedText::new(*version, change, contents.as_deref()));
            if let Some(contents) = contents {
                index.add_references(path, *version, contents, files);
            }
        }
        index.texts.sort_by_key(|text| text.version);
        archived
    }

    /// Replaces entries of the index by their texts, as far as these are `available`.
    pub(super) fn fill(&mut self, available: &[KeptText]) {
        let Some(index) = &mut self.index else { return };
        index.texts.retain(|indexed| {
            let found =
                available.iter().find(|text| indexed.describes(text.version, text.contents.as_deref()));
            self.earlier.extend(found.cloned());
            found.is_none()
        });
        self.earlier.sort_by_key(|text| text.version);
        self.index.take_if(|index| index.texts.is_empty());
    }

    /// Returns the position of the last text that is no removal. It stays in memory, because it says who owns a removed
    /// tenant, and usually shares its contents with the previous version.
    fn first_resident(&self) -> usize {
        self.earlier.iter().rposition(|text| text.contents.is_some()).unwrap_or(0)
    }
}
