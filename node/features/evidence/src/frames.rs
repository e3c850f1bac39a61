//! The layout of the journal and of the files of tenants: frames of fields, each frame with a checksum.

use graticule_node_runtime::world::sha256;

/// Appends a field or a frame with its length.
pub(crate) fn put_field(out: &mut Vec<u8>, field: &[u8]) {
    out.extend_from_slice(&(field.len() as u32).to_be_bytes());
    out.extend_from_slice(field);
}

/// Appends a frame whose fields are in `body`.
pub(crate) fn put_frame(out: &mut Vec<u8>, body: &[u8]) {
    put_field(out, body);
    out.extend_from_slice(&sha256(body)[..CHECKSUM_BYTES]);
}

/// The bytes that have not been read yet.
pub(crate) struct Reader<'b>(pub(crate) &'b [u8]);

impl<'b> Reader<'b> {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn field(&mut self) -> Option<&'b [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (field, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        self.0 = rest;
        Some(field)
    }

    /// Returns the fields of the next frame. One that is incomplete or damaged stays unread.
    pub(crate) fn frame(&mut self) -> Option<Self> {
        let mut rest = Self(self.0);
        let body = rest.field()?;
        self.0 = rest.0.strip_prefix(&sha256(body)[..CHECKSUM_BYTES])?;
        Some(Self(body))
    }
}

const CHECKSUM_BYTES: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn bodies(bytes: &[u8]) -> Vec<&[u8]> {
        let mut reader = Reader(bytes);
        std::iter::from_fn(|| reader.frame()).map(|frame| frame.0).collect()
    }

    #[test]
    fn reading_ends_before_a_frame_that_is_cut_or_changed() {
        let mut bytes = Vec::new();
        put_frame(&mut bytes, b"one");
        let first = bytes.len();
        put_frame(&mut bytes, b"two");
        assert_eq!(bodies(&bytes), [b"one", b"two"]);
        for at in first..bytes.len() {
            assert_eq!(bodies(&bytes[..at]), [b"one"]);
            let mut changed = bytes.clone();
            changed[at] ^= 0x80;
            assert_eq!(bodies(&changed), [b"one"]);
        }
    }

    #[test]
    fn zeros_of_an_extended_file_are_no_frame() {
        assert!(bodies(&[0; 64]).is_empty());
    }
}
