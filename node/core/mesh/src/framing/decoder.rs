//! The decoder that all kinds of streams share. It converts received bytes to the frames of one
//! protocol.

use std::fmt::Debug;

use bytes::Bytes;

use super::FramingError;
use super::frame::{FrameKind, Frames};

/// The order and meaning of frames on one kind of stream.
pub trait Protocol: Debug {
    /// A decoded frame.
    type Frame;

    /// Checks whether a frame of this kind and length may come next. Enforces the size limit of the
    /// kind.
    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError>;

    /// Decodes the payload of an admitted frame. For data frames, `payload` is one piece of it.
    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<Self::Frame, FramingError>;

    /// Returns whether the message is complete, assuming that all admitted frames have arrived
    /// completely. The decoder itself tracks the last frame.
    fn is_complete(&self) -> bool;
}

/// Decodes the bytes of one stream, starting after the preface.
///
/// Pass received bytes to [`push`](Self::push), call [`next`](Self::next) until it returns `None`, and
/// call [`finish`](Self::finish) when the stream ends. The decoder buffers at most the chunk that was
/// pushed last and the beginning of one payload, within that payload's limit. After an error, it keeps
/// returning the same error.
#[derive(Debug, Default)]
pub struct Decoder<P> {
    frames: Frames,
    protocol: P,
    failed: Option<FramingError>,
}

impl<P: Protocol> Decoder<P> {
    pub(super) fn with_protocol(protocol: P) -> Self {
        Self { frames: Frames::default(), protocol, failed: None }
    }

    /// Replaces the protocol before the first frame is decoded, and keeps the bytes that were pushed.
    pub fn switch_to<Q: Protocol>(&mut self, other: Decoder<Q>) -> Decoder<Q> {
        Decoder { frames: std::mem::take(&mut self.frames), ..other }
    }

    /// Adds received bytes. This is cheap if everything pushed before has been decoded; otherwise both
    /// chunks are copied into one buffer.
    #[inline]
    pub fn push(&mut self, chunk: Bytes) {
        self.frames.push(chunk);
    }

    /// Returns the next frame, or the next piece of a data frame. Returns `None` if more bytes are
    /// needed.
    #[expect(
        clippy::should_implement_trait,
        reason = "`None` does not end the iteration, and decoding can fail"
    )]
    pub fn next(&mut self) -> Result<Option<P::Frame>, FramingError> {
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        self.advance().inspect_err(|error| self.failed = Some(*error))
    }

    /// Returns the number of pushed bytes that follow the frame that was returned last.
    #[inline]
    pub fn undecoded_bytes(&self) -> usize {
        self.frames.undecoded_bytes()
    }

    /// Returns whether the whole message has been received: a body of known length up to its last byte
    /// (trailers may follow), any other body up to its end frame.
    #[inline]
    pub fn is_complete(&self) -> bool {
        self.failed.is_none() && !self.frames.is_within_payload() && self.protocol.is_complete()
    }

    /// Returns an error if the message is incomplete. Must be called when the stream has ended and
    /// [`next`](Self::next) has returned `None`.
    #[inline]
    pub fn finish(&self) -> Result<(), FramingError> {
        match self.failed {
            Some(failed) => Err(failed),
            None if self.frames.is_drained() && self.protocol.is_complete() => Ok(()),
            None => Err(FramingError::Truncated),
        }
    }

    fn advance(&mut self) -> Result<Option<P::Frame>, FramingError> {
        let protocol = &mut self.protocol;
        match self.frames.next(|kind, length| protocol.admit(kind, length))? {
            Some((kind, payload)) => self.protocol.decode(kind, payload).map(Some),
            None => Ok(None),
        }
    }
}
