//! Errors in decoding and encoding frames.

use super::FRAMING_VERSION;

/// An error in decoding or encoding frames.
///
/// A decoding error means that the peer violates the protocol, because of another version, a bug or an
/// attack. The rest of the stream cannot be read. An encoding error means that a message exceeds a limit
/// or contains a header that should have been removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum FramingError {
    /// The first byte of the stream is not a known [`StreamKind`](super::StreamKind).
    #[error("unknown kind of stream: {0}")]
    UnknownStreamKind(u8),
    /// The second byte of the stream is not [`FRAMING_VERSION`].
    #[error("unsupported framing version {0}, expected {FRAMING_VERSION}")]
    UnknownVersion(u8),
    /// The frame has an unknown kind.
    #[error("unknown kind of frame: {0}")]
    UnknownFrame(u8),
    /// The named frame is not allowed at this point.
    #[error("unexpected frame: {0}")]
    OutOfOrder(&'static str),
    /// The named part exceeds its limit.
    #[error("{0} over its limit")]
    TooLarge(&'static str),
    /// The named part is malformed.
    #[error("{0} is malformed")]
    Malformed(&'static str),
    /// The named header is not allowed here, because it applies to a single connection or the head
    /// contains its value elsewhere.
    #[error("the header `{0}` may not cross a tunnel")]
    ForbiddenHeader(&'static str),
    /// The length of the body or the value of `content-length` differs from the length that the head
    /// announces.
    #[error("the length of the body differs from the announced length")]
    LengthMismatch,
    /// The stream ended before its message was complete.
    #[error("the stream ended before its message was complete")]
    Truncated,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_names_the_invalid_part() {
        assert_eq!(FramingError::TooLarge("head").to_string(), "head over its limit");
        assert_eq!(
            FramingError::ForbiddenHeader("connection").to_string(),
            "the header `connection` may not cross a tunnel"
        );
    }
}
