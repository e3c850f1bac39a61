//! The frames with which an edge asks a serving node which requests of an earlier tunnel it has not processed.

use bytes::{BufMut, Bytes, BytesMut};

use super::FramingError;
use super::decoder::{Decoder, Protocol};
use super::frame::{self, FrameKind};
use super::payload::Payload;

/// Identifies one QUIC connection. Both ends derive it from their TLS keys, so no other process knows it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TunnelId(pub [u8; TUNNEL_ID_BYTES]);

/// The only frame in one direction of a seal stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SealFrame {
    /// Asks the serving node to forward no further request of this tunnel whose method is not idempotent.
    Seal(TunnelId),
    /// The answer of the serving node.
    Sealed {
        /// No such request on the stream with this index or a higher one has reached a backend, or ever will. `None` if the
        /// process does not know the tunnel, which proves nothing.
        unprocessed_from: Option<u64>,
    },
}

impl SealFrame {
    /// Appends the frame.
    pub fn encode(self, out: &mut BytesMut) {
        match self {
            Self::Seal(TunnelId(id)) => {
                frame::encode_header(FrameKind::Seal, id.len(), out);
                out.put_slice(&id);
            }
            Self::Sealed { unprocessed_from: None } => frame::encode_header(FrameKind::Sealed, 0, out),
            Self::Sealed { unprocessed_from: Some(index) } => {
                frame::encode_header(FrameKind::Sealed, size_of::<u64>(), out);
                out.put_u64(index);
            }
        }
    }
}

/// Decodes the [`SealFrame`] of one direction.
pub type SealDecoder = Decoder<SealProtocol>;

/// The protocol for exactly one [`SealFrame`].
#[derive(Debug, Default)]
pub struct SealProtocol {
    has_frame: bool,
}

impl Protocol for SealProtocol {
    type Frame = SealFrame;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        match kind {
            FrameKind::Seal | FrameKind::Sealed if !self.has_frame => kind.limit(length, TUNNEL_ID_BYTES),
            _ => Err(FramingError::OutOfOrder(kind.into_str())),
        }
    }

    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<SealFrame, FramingError> {
        self.has_frame = true;
        let mut payload = Payload::new(payload, kind.into_str());
        let frame = match kind {
            FrameKind::Seal => SealFrame::Seal(TunnelId(payload.array()?)),
            _ if payload.left() == 0 => SealFrame::Sealed { unprocessed_from: None },
            _ => SealFrame::Sealed { unprocessed_from: Some(payload.u64()?) },
        };
        payload.finish().map(|()| frame)
    }

    fn is_complete(&self) -> bool {
        self.has_frame
    }
}

const TUNNEL_ID_BYTES: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    fn decoder(bytes: &[u8]) -> SealDecoder {
        let mut decoder = SealDecoder::default();
        decoder.push(Bytes::copy_from_slice(bytes));
        decoder
    }

    #[test]
    fn each_direction_has_exactly_one_frame() {
        let answers =
            [None, Some(0), Some(u64::MAX)].map(|index| SealFrame::Sealed { unprocessed_from: index });
        for frame in answers.into_iter().chain([SealFrame::Seal(TunnelId([7; 16]))]) {
            let mut out = BytesMut::new();
            frame.encode(&mut out);
            let mut once = decoder(&out);
            assert_eq!((once.next(), once.next(), once.finish()), (Ok(Some(frame)), Ok(None), Ok(())));
            let mut twice = decoder(&out.repeat(2));
            assert_eq!(twice.next(), Ok(Some(frame)));
            assert!(twice.next().is_err());
        }
    }

    #[test]
    fn payload_of_another_length_is_an_error() {
        for (kind, length) in [(13, 0), (13, 15), (13, 17), (14, 7), (14, 9)] {
            let bytes = [vec![kind, 0, 0, 0, length], vec![0; length.into()]].concat();
            assert!(decoder(&bytes).next().is_err(), "{kind} with {length} bytes");
        }
    }
}
