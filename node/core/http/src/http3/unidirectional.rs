//! Reads the unidirectional streams of a client according to their types (RFC 9114, section 6.2).

use super::control::{CONTROL_STREAM, ControlReader};
use super::error::{Code, Error};
use super::qpack::{DecoderStream, read_encoder_stream};
use super::varint;

/// The state of all unidirectional streams that the client of one connection has opened.
#[derive(Debug, Default)]
pub struct PeerStreams {
    /// Whether a stream of each [`Role`] has been opened.
    is_open: [bool; 3],
    control: ControlReader,
    decoder: DecoderStream,
}

/// The state of one unidirectional stream.
#[derive(Debug, Default)]
pub struct UniReader {
    stream_type: varint::Reader,
    role: Option<Role>,
}

/// The streams that a client may open once, and must never close.
#[derive(Debug, Clone, Copy)]
enum Role {
    Control,
    Encoder,
    Decoder,
}

impl PeerStreams {
    /// Reads the next piece of a stream. After an error with the scope of a stream, only that stream is to be stopped.
    pub fn read(&mut self, stream: &mut UniReader, mut input: &[u8]) -> Result<(), Error> {
        if stream.role.is_none()
            && let Some(stream_type) = stream.stream_type.read(&mut input)
        {
            stream.role = Some(self.open(stream_type)?);
        }
        match stream.role {
            Some(Role::Control) => self.control.read(input),
            Some(Role::Encoder) => read_encoder_stream(input),
            Some(Role::Decoder) => self.decoder.read(input),
            None => Ok(()),
        }
    }

    fn open(&mut self, stream_type: u64) -> Result<Role, Error> {
        let role = match stream_type {
            CONTROL_STREAM => Role::Control,
            ENCODER_STREAM => Role::Encoder,
            DECODER_STREAM => Role::Decoder,
            PUSH_STREAM => {
                return Err(Error::connection(Code::STREAM_CREATION_ERROR, "client opened a push stream"));
            }
            _ => return Err(Error::stream(Code::STREAM_CREATION_ERROR, "unknown type of stream")),
        };
        if std::mem::replace(&mut self.is_open[role as usize], true) {
            return Err(Error::connection(Code::STREAM_CREATION_ERROR, "second control or QPACK stream"));
        }
        Ok(role)
    }
}

impl UniReader {
    /// Checks that the stream may end, when the client has finished or reset it.
    pub fn finish(&self) -> Result<(), Error> {
        match self.role {
            Some(_) => {
                Err(Error::connection(Code::CLOSED_CRITICAL_STREAM, "control or QPACK stream was closed"))
            }
            None => Ok(()),
        }
    }
}

const PUSH_STREAM: u64 = 0x01;
const ENCODER_STREAM: u64 = 0x02;
const DECODER_STREAM: u64 = 0x03;
