//! The segments of a decoded path, and the normalized form that they make up.

/// One byte of a path, and whether it was percent-encoded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct PathByte {
    pub(super) byte: u8,
    pub(super) is_encoded: bool,
}

/// The bytes between two separators.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment<'a> {
    pub(super) text: &'a [PathByte],
    /// Whether the separator before it was percent-encoded.
    pub(super) follows_escape: bool,
}

impl Segment<'_> {
    /// The segment after a trailing `/`.
    pub(super) const EMPTY: Self = Self { text: &[], follows_escape: false };

    /// Returns whether this is `.` or `..`, in any encoding.
    pub(super) fn is_dots(&self) -> bool {
        matches!(self.text.len(), 1 | 2) && self.text.iter().all(|path_byte| path_byte.byte == b'.')
    }
}

/// Joins segments to a normalized path. Empty ones are left out, except at the end.
pub(super) fn form_of(segments: &[Segment<'_>]) -> String {
    let mut form = String::with_capacity(segments.iter().map(|segment| 1 + segment.text.len()).sum());
    for segment in segments.iter().filter(|segment| !segment.text.is_empty()) {
        form.push('/');
        for path_byte in segment.text {
            push(&mut form, path_byte.byte);
        }
    }
    if segments.last().is_none_or(|last| last.text.is_empty()) {
        form.push('/');
    }
    form
}

fn push(form: &mut String, byte: u8) {
    if stays_encoded(byte) {
        let digit = |value: u8| char::from(HEX[usize::from(value & 0xf)]);
        form.extend(['%', digit(byte >> 4), digit(byte)]);
    } else {
        form.push(char::from(byte));
    }
}

/// Returns whether a byte is percent-encoded in a normalized path.
pub(super) fn stays_encoded(byte: u8) -> bool {
    byte != b'\0' && (byte == b'%' || !byte.is_ascii_graphic())
}

pub(super) const HEX: &[u8; 16] = b"0123456789ABCDEF";
