//! Finds the headers of HTTP/2 frames in one direction of a connection.

/// Follows the frames in a sequence of bytes, however it is split.
#[derive(Debug, Clone, Default)]
pub struct FrameScanner {
    /// The bytes of the next frame's header that have arrived.
    header: [u8; HEADER_BYTES],
    header_bytes: usize,
    /// The number of bytes before the next header.
    skipped: usize,
}

/// The header of a frame, without its stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FrameHeader {
    /// The length of the payload, in bytes.
    pub(super) length: usize,
    pub(super) kind: u8,
    pub(super) flags: u8,
}

impl FrameScanner {
    /// Creates a scanner of bytes whose first frame follows `preface`.
    pub(super) fn after(preface: &[u8]) -> Self {
        Self { skipped: preface.len(), ..Self::default() }
    }

    /// Consumes `bytes` up to the end of the next header, and returns it. Returns `None` when all bytes are
    /// consumed.
    #[inline]
    pub fn next_header(&mut self, bytes: &mut &[u8]) -> Option<FrameHeader> {
        let skipped = self.skipped.min(bytes.len());
        self.skipped -= skipped;
        *bytes = &bytes[skipped..];
        if bytes.is_empty() {
            return None;
        }
        let header = match bytes.split_first_chunk() {
            Some((header, rest)) if self.header_bytes == 0 => {
                *bytes = rest;
                *header
            }
            _ => self.complete_header(bytes)?,
        };
        let [high, middle, low, kind, flags, ..] = header;
        self.skipped = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(FrameHeader { length: self.skipped, kind, flags })
    }

    /// Returns whether the payload of the last frame is incomplete.
    pub fn is_in_payload(&self) -> bool {
        self.skipped > 0
    }

    /// Collects a header that arrives in several pieces.
    fn complete_header(&mut self, bytes: &mut &[u8]) -> Option<[u8; HEADER_BYTES]> {
        let (taken, rest) = bytes.split_at((HEADER_BYTES - self.header_bytes).min(bytes.len()));
        self.header[self.header_bytes..][..taken.len()].copy_from_slice(taken);
        self.header_bytes = (self.header_bytes + taken.len()) % HEADER_BYTES;
        *bytes = rest;
        (self.header_bytes == 0).then_some(self.header)
    }
}

impl FrameHeader {
    /// Returns whether the frame is a part of a request or response.
    pub fn is_message(self) -> bool {
        matches!(self.kind, DATA | HEADERS)
    }

    /// Returns whether the frame has so little data that keeping it may cost more memory than flow control
    /// accounts for.
    pub fn is_small_data(self) -> bool {
        self.kind == DATA && self.length < SMALL_DATA_BYTES
    }

    /// Returns whether the frame acknowledges a SETTINGS frame.
    pub fn is_settings_ack(self) -> bool {
        self.kind == SETTINGS && self.flags & ACK != 0
    }
}

const HEADER_BYTES: usize = 9;
/// The memory that the HTTP library needs for a frame, and the longest padding.
const SMALL_DATA_BYTES: usize = 256 + 256;

pub(super) const DATA: u8 = 0;
pub(super) const HEADERS: u8 = 1;
pub(super) const RST_STREAM: u8 = 3;
pub(super) const SETTINGS: u8 = 4;
pub(super) const PING: u8 = 6;
pub(super) const WINDOW_UPDATE: u8 = 8;
pub(super) const CONTINUATION: u8 = 9;

pub(super) const ACK: u8 = 1;
pub(super) const END_STREAM: u8 = 1;
pub(super) const END_HEADERS: u8 = 4;
