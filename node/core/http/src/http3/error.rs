//! The errors of HTTP/3 and QPACK, with their codes and with what they end.

/// A client's violation of the protocol or of a limit. The reader that returned it must not be used again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{reason} ({code})")]
pub struct Error {
    pub scope: Scope,
    pub code: Code,
    /// The text for logs and for the client. It contains nothing that the client sent.
    pub reason: &'static str,
}

/// What an error ends (RFC 9114, section 8).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    Stream,
    Connection,
}

impl Error {
    pub(super) const TOO_LARGE: Self =
        Self::stream(Code::EXCESSIVE_LOAD, "head or trailers exceed the limit");

    pub(super) const fn stream(code: Code, reason: &'static str) -> Self {
        Self { scope: Scope::Stream, code, reason }
    }

    pub(super) const fn connection(code: Code, reason: &'static str) -> Self {
        Self { scope: Scope::Connection, code, reason }
    }

    /// Returns the error for a malformed request (RFC 9114, section 4.1.2).
    pub(super) const fn malformed(reason: &'static str) -> Self {
        Self::stream(Code::MESSAGE_ERROR, reason)
    }

    /// Returns whether the head or the trailers of a request exceed their limit.
    pub fn is_too_large(&self) -> bool {
        self.scope == Scope::Stream && self.code == Code::EXCESSIVE_LOAD
    }
}

/// The code with which a stream is reset or a connection is closed (RFC 9114, section 8.1, and RFC 9204, section 6).
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
#[display("HTTP/3 error {_0:#x}")]
pub struct Code(pub u32);

impl Code {
    pub const NO_ERROR: Self = Self(0x100);
    pub const GENERAL_PROTOCOL_ERROR: Self = Self(0x101);
    pub const INTERNAL_ERROR: Self = Self(0x102);
    pub const STREAM_CREATION_ERROR: Self = Self(0x103);
    pub const CLOSED_CRITICAL_STREAM: Self = Self(0x104);
    pub const FRAME_UNEXPECTED: Self = Self(0x105);
    pub const FRAME_ERROR: Self = Self(0x106);
    pub const EXCESSIVE_LOAD: Self = Self(0x107);
    pub const ID_ERROR: Self = Self(0x108);
    pub const SETTINGS_ERROR: Self = Self(0x109);
    pub const MISSING_SETTINGS: Self = Self(0x10a);
    pub const REQUEST_REJECTED: Self = Self(0x10b);
    pub const REQUEST_CANCELLED: Self = Self(0x10c);
    pub const REQUEST_INCOMPLETE: Self = Self(0x10d);
    pub const MESSAGE_ERROR: Self = Self(0x10e);
    pub const VERSION_FALLBACK: Self = Self(0x110);
    pub const QPACK_DECOMPRESSION_FAILED: Self = Self(0x200);
    pub const QPACK_ENCODER_STREAM_ERROR: Self = Self(0x201);
    pub const QPACK_DECODER_STREAM_ERROR: Self = Self(0x202);
}
