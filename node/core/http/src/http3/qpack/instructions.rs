//! Checks the client's encoder and decoder streams, on which almost nothing is valid without a dynamic table (RFC 9204,
//! sections 4.3 and 4.4).

use super::integer::CONTINUATION_BYTES_MAX;
use crate::http3::error::{Code, Error};

/// Checks a piece of the encoder stream. The only valid instruction sets the table's capacity to 0.
pub(in crate::http3) fn read_encoder_stream(input: &[u8]) -> Result<(), Error> {
    if input.iter().all(|byte| *byte == SET_CAPACITY_TO_ZERO) {
        Ok(())
    } else {
        Err(Error::connection(Code::QPACK_ENCODER_STREAM_ERROR, "dynamic table has the capacity 0"))
    }
}

/// Checks the decoder stream. The only valid instruction cancels a stream, because no response refers to anything that
/// could be acknowledged.
#[derive(Debug, Default)]
pub(in crate::http3) struct DecoderStream {
    /// How many more bytes the current stream id may have; `None` between instructions.
    id_bytes_left: Option<u8>,
}

impl DecoderStream {
    pub(in crate::http3) fn read(&mut self, input: &[u8]) -> Result<(), Error> {
        let invalid = |reason| Err(Error::connection(Code::QPACK_DECODER_STREAM_ERROR, reason));
        for byte in input {
            self.id_bytes_left = match (self.id_bytes_left, byte) {
                (None, 0x40..0x7f) | (Some(_), ..0x80) => None,
                (None, 0x7f) => Some(CONTINUATION_BYTES_MAX),
                (None, _) => return invalid("acknowledgement of a dynamic table that is not used"),
                (Some(1), _) => return invalid("id of a cancelled stream is too long"),
                (Some(left), _) => Some(left - 1),
            };
        }
        Ok(())
    }
}

const SET_CAPACITY_TO_ZERO: u8 = 0x20;
