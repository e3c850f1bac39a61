//! The place of one header line in the buffer of a message.

use std::ops::Range;

use crate::headers::kind::Kind;

/// The place of one line in the buffer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Line {
    pub(super) start: u32,
    pub(super) name_bytes: u32,
    pub(super) value_bytes: u32,
    /// The hash of the name. Lookups compare it first.
    pub(super) hash: u8,
    pub(super) kind: Kind,
    /// Whether the name is written with `_`, and therefore not that of its kind.
    pub(super) is_alias: bool,
}

impl Line {
    #[inline]
    pub(super) fn is_named(&self, name: &str, text: &[u8]) -> bool {
        self.name_bytes as usize == name.len() && self.name(text) == name.as_bytes()
    }

    #[inline]
    pub(super) fn name<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        &text[self.start as usize..(self.start + self.name_bytes) as usize]
    }

    #[inline]
    pub(super) fn value<'t>(&self, text: &'t [u8]) -> &'t [u8] {
        &text[self.value_place()]
    }

    #[inline]
    pub(super) fn value_place(&self) -> Range<usize> {
        let start = (self.start + self.name_bytes) as usize + SEPARATOR.len();
        start..start + self.value_bytes as usize
    }

    pub(super) fn place(&self) -> Range<usize> {
        let bytes = (self.name_bytes + self.value_bytes) as usize + SEPARATOR.len() + LINE_END.len();
        self.start as usize..self.start as usize + bytes
    }
}

/// Between name and value.
pub(super) const SEPARATOR: &[u8] = b": ";
pub(super) const LINE_END: &[u8] = b"\r\n";
