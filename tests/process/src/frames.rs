//! Encodes HTTP/2 frames (RFC 9113), for clients that violate the protocol.

/// The connection preface of a client.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The length of a frame header.
pub const FRAME_HEAD_BYTES: usize = 9;

/// The frame type of a part of a body.
pub const DATA: u8 = 0;
/// The frame type of the first part of a head.
pub const HEADERS: u8 = 1;
/// The frame type that aborts a stream.
pub const RST_STREAM: u8 = 3;
/// The frame type of the sender's settings.
pub const SETTINGS: u8 = 4;
/// The frame type that requires an immediate acknowledgement.
pub const PING: u8 = 6;
/// The frame type that announces the end of a connection.
pub const GOAWAY: u8 = 7;
/// The frame type of a further part of a head.
pub const CONTINUATION: u8 = 9;

/// A flag: this is the last frame of the body.
pub const END_STREAM: u8 = 1;
/// A flag: the head is complete.
pub const END_HEADERS: u8 = 4;

/// Encodes a frame. Stream 0 is the whole connection.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = (payload.len() as u32).to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}
