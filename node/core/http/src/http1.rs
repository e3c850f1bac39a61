//! Reads and writes HTTP/1.1 messages as an intermediary has to (RFC 9110 and RFC 9112).
//!
//! This module performs no I/O: input is a buffer of received bytes, output a buffer of bytes to send.
//! Message heads are read leniently where only one interpretation is possible, and refused where two
//! recipients could disagree about the end of a message.

mod body;
mod fields;
mod head;
mod request;
mod response;

pub use body::{BodyDecoder, BodyPart, write_chunk_size, write_last_chunk};
pub use fields::correct_content_length;
pub(crate) use fields::single_content_length;
pub use head::HeadReader;
pub use request::{
    RequestHead, RequestLine, TARGET_BYTES_MAX, blame_target, read_request, write_request_head,
};
pub use response::{ResponseHead, has_body, read_response, write_response_head};

/// How the end of a message's body is found (RFC 9112, section 6.3).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// The body has this many bytes.
    Length(u64),
    /// The body is sent in chunks, of which the last one is empty.
    Chunked,
    /// The body ends with the connection. Only a response can have this framing.
    UntilClose,
}

/// Why a message cannot be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum MessageError {
    /// The syntax is invalid.
    #[error("invalid HTTP/1.1 syntax")]
    Syntax,
    /// The head or the trailers exceed a limit.
    #[error("head or trailers exceed the limit")]
    TooLarge,
    /// The target of a request exceeds its limit, or that of the head.
    #[error("request target exceeds the limit")]
    TargetTooLong,
    /// The message declares its length twice, in ways that can contradict each other.
    #[error("ambiguous body length")]
    AmbiguousLength,
    /// The body has a transfer coding other than `chunked`.
    #[error("unsupported transfer coding, expected chunked")]
    UnsupportedCoding,
}

/// The maximum length of a message head or of trailers.
pub const HEAD_BYTES_MAX: usize = 64 * 1024;
/// The maximum number of headers in a response. The usual form of a head in a tunnel has room for 256, including those that nodes add.
pub(crate) const RESPONSE_HEADERS_MAX: usize = 250;

#[cfg(test)]
mod tests;
