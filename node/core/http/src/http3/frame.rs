//! Divides a stream into frames (RFC 9114, section 7.1), however it is split over packets.

use bytes::{Buf, Bytes, BytesMut};

use super::varint;

#[derive(Debug, Clone, Copy)]
pub(super) struct FrameHeader {
    pub(super) kind: u64,
    pub(super) payload_bytes: u64,
}

/// Reads the header of a frame, and then its payload in the way that the caller chooses.
#[derive(Debug, Default)]
pub(super) struct FrameReader {
    integer: varint::Reader,
    /// The type of a frame whose length has not arrived yet.
    kind: Option<u64>,
    missing_bytes: u64,
    /// What has arrived of a payload that is needed as a whole.
    collected: Vec<u8>,
}

impl FrameReader {
    /// Removes a header from `input`. The payload of the previous frame must have been read.
    #[inline]
    pub(super) fn header(&mut self, input: &mut impl Buf) -> Option<FrameHeader> {
        if self.kind.is_none() {
            self.kind = Some(self.integer.read(input)?);
        }
        self.missing_bytes = self.integer.read(input)?;
        Some(FrameHeader { kind: self.kind.take()?, payload_bytes: self.missing_bytes })
    }

    /// Removes what `input` has of the payload, without a copy.
    #[inline]
    pub(super) fn slice(&mut self, input: &mut Bytes) -> Bytes {
        input.split_to(self.count_available(input.len()))
    }

    /// Discards what `input` has of the payload. Returns whether the payload has ended.
    pub(super) fn skip(&mut self, input: &mut impl Buf) -> bool {
        input.advance(self.count_available(input.remaining()));
        self.missing_bytes == 0
    }

    /// Passes the payload to `parse` once it is complete. The caller has limited its length. Memory is allocated only
    /// if it is split, and only for what has arrived. `input` must be contiguous.
    #[inline]
    pub(super) fn whole<T>(&mut self, input: &mut impl Buf, parse: impl FnOnce(&[u8]) -> T) -> Option<T> {
        let length = self.count_available(input.chunk().len());
        let piece = &input.chunk()[..length];
        let parsed = if self.missing_bytes == 0 && self.collected.is_empty() {
            Some(parse(piece))
        } else {
            self.collected.extend_from_slice(piece);
            (self.missing_bytes == 0).then(|| parse(&std::mem::take(&mut self.collected)))
        };
        input.advance(length);
        parsed
    }

    /// Returns whether the input so far ends within a frame.
    #[inline]
    pub(super) fn is_within_frame(&self) -> bool {
        self.missing_bytes > 0 || self.kind.is_some() || self.integer.has_begun()
    }

    /// Returns how many of `input_bytes` belong to the payload, and counts them as read.
    #[inline]
    fn count_available(&mut self, input_bytes: usize) -> usize {
        let length = self.missing_bytes.min(input_bytes as u64);
        self.missing_bytes -= length;
        length as usize
    }
}

/// Appends a frame whose payload consists of integers.
pub(super) fn write_integers(output: &mut BytesMut, kind: u64, integers: &[u64]) {
    let mut payload = BytesMut::new();
    for integer in integers {
        varint::write(&mut payload, *integer);
    }
    varint::write(output, kind);
    varint::write(output, payload.len() as u64);
    output.extend_from_slice(&payload);
}

/// Returns whether a type of frame has a meaning, or is forbidden because it has one in HTTP/2. Others are ignored on
/// all streams (RFC 9114, sections 7.2.8 and 9).
#[inline]
pub(super) fn is_known(kind: u64) -> bool {
    matches!(kind, DATA..=HTTP2_CONTINUATION | MAX_PUSH_ID | PRIORITY_UPDATE_REQUEST | PRIORITY_UPDATE_PUSH)
}

pub(super) const DATA: u64 = 0x00;
pub(super) const HEADERS: u64 = 0x01;
pub(super) const CANCEL_PUSH: u64 = 0x03;
pub(super) const SETTINGS: u64 = 0x04;
pub(super) const GOAWAY: u64 = 0x07;
const HTTP2_CONTINUATION: u64 = 0x09;
pub(super) const MAX_PUSH_ID: u64 = 0x0d;
/// The types of RFC 9218, section 7.2.
pub(super) const PRIORITY_UPDATE_REQUEST: u64 = 0xf_0700;
pub(super) const PRIORITY_UPDATE_PUSH: u64 = 0xf_0701;
