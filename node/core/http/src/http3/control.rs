//! Reads the client's control stream, and writes the server's (RFC 9114, section 6.2.1).

use bytes::BytesMut;

use super::error::{Code, Error};
use super::frame::{
    self, CANCEL_PUSH, FrameHeader, FrameReader, GOAWAY, MAX_PUSH_ID, PRIORITY_UPDATE_PUSH,
    PRIORITY_UPDATE_REQUEST, SETTINGS,
};
use super::varint;

/// Appends the beginning of the server's control stream: its type and the settings. Those of QPACK keep their
/// defaults, which forbid a dynamic table.
pub fn write_control_preface(output: &mut BytesMut, head_bytes_max: usize) {
    varint::write(output, CONTROL_STREAM);
    let settings = [
        [MAX_FIELD_SECTION_SIZE, head_bytes_max as u64],
        [ENABLE_CONNECT_PROTOCOL, 1],
        [RESERVED_SETTING, 0],
    ];
    frame::write_integers(output, SETTINGS, settings.as_flattened());
}

/// Appends a GOAWAY, which says that requests from `stream_id` on are not processed. The id must be that of a request
/// stream, and not above that of an earlier GOAWAY.
pub fn write_goaway(output: &mut BytesMut, stream_id: u64) {
    frame::write_integers(output, GOAWAY, &[stream_id]);
}

/// Reads the frames of the client's control stream.
#[derive(Debug, Default)]
pub(super) struct ControlReader {
    frames: FrameReader,
    /// The type of the current frame; `None` before its header is complete.
    kind: Option<u64>,
    announced: Announced,
}

/// What the client has said on its control stream.
#[derive(Debug, Default)]
struct Announced {
    has_settings: bool,
    goaway_push_id: Option<u64>,
    push_id_max: u64,
}

impl ControlReader {
    pub(super) fn read(&mut self, mut input: &[u8]) -> Result<(), Error> {
        while !input.is_empty() {
            let kind = if let Some(kind) = self.kind {
                kind
            } else {
                let Some(header) = self.frames.header(&mut input) else { break };
                self.announced.check_header(header)?;
                header.kind
            };
            if frame::is_known(kind) {
                self.frames.whole(&mut input, |payload| self.announced.apply(kind, payload)).transpose()?;
            } else {
                self.frames.skip(&mut input);
            }
            self.kind = self.frames.is_within_frame().then_some(kind);
        }
        Ok(())
    }
}

impl Announced {
    /// Checks that a frame may follow, before its payload is buffered.
    fn check_header(&self, header: FrameHeader) -> Result<(), Error> {
        let FrameHeader { kind, payload_bytes } = header;
        match kind {
            SETTINGS if self.has_settings => {
                Err(Error::connection(Code::FRAME_UNEXPECTED, "second SETTINGS frame"))
            }
            _ if kind != SETTINGS && !self.has_settings => {
                Err(Error::connection(Code::MISSING_SETTINGS, "control stream does not begin with SETTINGS"))
            }
            SETTINGS | PRIORITY_UPDATE_REQUEST | PRIORITY_UPDATE_PUSH if payload_bytes > FRAME_BYTES_MAX => {
                Err(Error::connection(Code::EXCESSIVE_LOAD, "control frame exceeds the limit"))
            }
            GOAWAY | MAX_PUSH_ID | CANCEL_PUSH if payload_bytes > size_of::<u64>() as u64 => {
                Err(INVALID_PAYLOAD)
            }
            SETTINGS
            | PRIORITY_UPDATE_REQUEST
            | PRIORITY_UPDATE_PUSH
            | GOAWAY
            | MAX_PUSH_ID
            | CANCEL_PUSH => Ok(()),
            _ if frame::is_known(kind) => {
                Err(Error::connection(Code::FRAME_UNEXPECTED, "frame is not allowed on the control stream"))
            }
            _ => Ok(()),
        }
    }

    fn apply(&mut self, kind: u64, mut payload: &[u8]) -> Result<(), Error> {
        if kind == SETTINGS {
            return self.apply_settings(payload);
        }
        let id = varint::read(&mut payload).ok_or(INVALID_PAYLOAD)?;
        let wrong_id = |reason| Err(Error::connection(Code::ID_ERROR, reason));
        match kind {
            // Priorities are hints (RFC 9218, section 10), and responses share the connection equally.
            PRIORITY_UPDATE_REQUEST if id.is_multiple_of(4) => {}
            PRIORITY_UPDATE_REQUEST => return wrong_id("PRIORITY_UPDATE does not name a request stream"),
            GOAWAY | MAX_PUSH_ID | CANCEL_PUSH if !payload.is_empty() => return Err(INVALID_PAYLOAD),
            GOAWAY if self.goaway_push_id.is_some_and(|before| id > before) => {
                return wrong_id("GOAWAY raises its id");
            }
            GOAWAY => self.goaway_push_id = Some(id),
            MAX_PUSH_ID if id < self.push_id_max => return wrong_id("MAX_PUSH_ID lowers its id"),
            MAX_PUSH_ID => self.push_id_max = id,
            _ => return wrong_id("frame names a push that was not promised"),
        }
        Ok(())
    }

    fn apply_settings(&mut self, mut payload: &[u8]) -> Result<(), Error> {
        let invalid = |reason| Err(Error::connection(Code::SETTINGS_ERROR, reason));
        let mut ids = Vec::new();
        while !payload.is_empty() {
            let id = varint::read(&mut payload).ok_or(INVALID_PAYLOAD)?;
            let value = varint::read(&mut payload).ok_or(INVALID_PAYLOAD)?;
            match id {
                0x00 | 0x02..=0x05 => return invalid("setting is reserved for HTTP/2"),
                ENABLE_CONNECT_PROTOCOL if value > 1 => {
                    return invalid("ENABLE_CONNECT_PROTOCOL is neither 0 nor 1");
                }
                _ => {}
            }
            ids.push(id);
        }
        ids.sort_unstable();
        if ids.windows(2).any(|pair| pair[0] == pair[1]) {
            return invalid("repeated setting");
        }
        self.has_settings = true;
        Ok(())
    }
}

/// The id of the last possible request stream. A GOAWAY with it stops new requests and refuses none that are in flight.
pub const GOAWAY_ID_MAX: u64 = varint::MAX - 3;

/// The type of a control stream.
pub(super) const CONTROL_STREAM: u64 = 0x00;
/// The maximum length of a control frame that is buffered. Real ones have less than 100 bytes.
const FRAME_BYTES_MAX: u64 = 4096;

const MAX_FIELD_SECTION_SIZE: u64 = 0x06;
const ENABLE_CONNECT_PROTOCOL: u64 = 0x08;
/// A setting without a meaning, which keeps clients tolerant of unknown ones (RFC 9114, section 7.2.4.1).
const RESERVED_SETTING: u64 = 0x21;

const INVALID_PAYLOAD: Error =
    Error::connection(Code::FRAME_ERROR, "length of a frame does not match its fields");
