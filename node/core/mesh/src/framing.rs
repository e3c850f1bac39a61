//! The protocol between nodes: kinds of streams and the frames on them, versioned and with size limits.
//!
//! Probes are sent as datagrams, see [`Probe`](crate::mesh::Probe). Everything else is sent on streams.
//!
//! Every stream begins with two bytes: its [`StreamKind`] and [`FRAMING_VERSION`]. Frames follow, each
//! with its kind (one byte), the length of its payload (four bytes, big-endian like every number here)
//! and the payload. Gossip streams have no frames: they carry one message, which ends with the stream.
//!
//! ```text
//! request, edge -> serving     head  data*  end?
//!          serving -> edge     refused
//!                              accepted  informational*  head  data*  end?        (a head in either form)
//! connection                   head  data*  end  <->  refused | accepted  data*  end
//! seal                         seal   ->  sealed
//! exceptions                   ->  exceptions
//! admin                        call   ->  answer
//! ```
//!
//! **Messages end explicitly.** If a QUIC library drops a stream in the middle of a message, it finishes the stream as
//! if everything had been written, so the end of a stream does not prove that a message is complete. A
//! body of known length is complete with its last byte; a body of unknown length, and each direction of
//! an upgraded connection, only with an `end` frame, which may carry trailers. `Decoder::finish`
//! distinguishes complete messages from truncated ones.
//!
//! Data is forwarded as it arrives: the payload of a data frame is never collected or copied.

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use strum::VariantArray;

mod admin;
mod body;
mod connection;
mod credit;
mod decoder;
mod error;
mod exceptions;
mod fields;
mod frame;
mod payload;
mod probe;
mod refusal;
mod request;
pub mod reset;
mod response;
mod seal;
#[cfg(test)]
mod tests;

pub use admin::{AdminAnswer, AdminAnswerDecoder, AdminCall, AdminCallDecoder};
pub use body::{BodyLength, encode_data, encode_data_header, encode_end, encode_trailers};
pub use connection::{
    ConnectionDecoder, ConnectionFrame, ConnectionHead, ConnectionProtocol, encode_closing,
};
pub use credit::Credit;
pub use decoder::{Decoder, Protocol};
pub use error::FramingError;
pub use exceptions::{ExceptionsDecoder, encode_exceptions};
pub use probe::PROBE_BYTES;
pub use refusal::encode_refused;
pub use request::{RequestDecoder, RequestFrame, RequestHead, RequestHeadRef, RequestProtocol};
pub use response::{
    ACCEPTED, ResponseDecoder, ResponseFrame, ResponseHead, ResponseHeadRef, ResponseProtocol,
    encode_accepted, encode_informational,
};
pub use seal::{SealDecoder, SealFrame, SealProtocol, TunnelId};

/// The purpose of a stream, encoded in its first byte.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, strum::VariantArray)]
#[repr(u8)]
pub enum StreamKind {
    /// One request and its response; bidirectional, opened by the edge.
    Request = 1,
    /// One gossip message; unidirectional.
    Gossip = 2,
    /// The history of documents: one notice if the stream is unidirectional, else one request and its
    /// response.
    History = 3,
    /// Leases of budgets; bidirectional.
    Lease = 4,
    /// The tenants for which the accepting node has no healthy backend; bidirectional. Opening the
    /// stream is the request.
    Exceptions = 5,
    /// One admin call; bidirectional.
    Admin = 6,
    /// All [`Credit`] that one end of a request tunnel grants, without frames; unidirectional.
    Credit = 7,
    /// One call about quotas; bidirectional.
    Quota = 8,
    /// The bytes of one client's connection; bidirectional, opened by the node that the client has reached.
    Connection = 9,
    /// One call about certificates; bidirectional.
    Certificates = 10,
    /// One call about public addresses or DNS-01; bidirectional.
    Dns = 11,
    /// One [`SealFrame`] in each direction; bidirectional, opened by the edge.
    Seal = 12,
    /// The table of cordons in each direction, without frames; bidirectional.
    Cordons = 13,
    /// The digest of a roster, and the other roster if it differs, without frames; bidirectional.
    Roster = 16,
    /// Reports about the buckets of rate limits, without these frames: what the opener has spent if the stream is
    /// unidirectional, else the levels at the accepting node. Opening the stream is the request for those.
    Buckets = 17,
}

impl StreamKind {
    /// Returns the two bytes that the opener of a stream of this kind sends first.
    #[inline]
    pub const fn preface(self) -> [u8; PREFACE_BYTES] {
        [self as u8, FRAMING_VERSION]
    }

    /// Returns the kind of a stream that begins with `preface`, or an error if the kind or the version
    /// is unknown.
    #[inline]
    pub fn from_preface(preface: [u8; PREFACE_BYTES]) -> Result<Self, FramingError> {
        let [kind, version] = preface;
        let known = Self::VARIANTS.iter().copied().find(|known| *known as u8 == kind);
        let known = known.ok_or(FramingError::UnknownStreamKind(kind))?;
        if version == FRAMING_VERSION { Ok(known) } else { Err(FramingError::UnknownVersion(version)) }
    }
}

/// The encoding of the headers in a head.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum HeadForm {
    /// Each name and value is preceded by its length. Nodes send only informational heads and trailers in it.
    #[default]
    Texts,
    /// The lengths of all names and values, followed by the headers as lines of HTTP/1.1, which can be
    /// copied at once.
    Lines,
    /// Like [`Texts`](Self::Texts), with room for everything that a node accepts, and with the spellings of names.
    Wide,
}

impl HeadForm {
    /// Calls `encode` with the fastest form that can carry a frame with these headers.
    #[inline]
    pub fn encode_fastest(
        headers: &Headers,
        mut encode: impl FnMut(Self) -> Result<(), FramingError>,
    ) -> Result<(), FramingError> {
        let mut form = if headers.has_spellings() { Self::Wide } else { Self::Lines };
        loop {
            match encode(form) {
                Err(FramingError::TooLarge(_)) if form != Self::Wide => form = Self::Wide,
                encoded => return encoded,
            }
        }
    }

    /// Returns the form of informational heads and trailers, which are never sent as lines.
    const fn without_lines(self) -> Self {
        if matches!(self, Self::Lines) { Self::Texts } else { self }
    }

    /// Returns the maximum payload of a frame with headers in this form.
    const fn bytes_max(self) -> usize {
        if matches!(self, Self::Wide) { WIDE_HEAD_BYTES_MAX } else { HEAD_BYTES_MAX }
    }
}

/// Returns the message of a gossip stream, given everything after the preface. A message has 1 to
/// [`GOSSIP_BYTES_MAX`] bytes.
pub fn decode_gossip(stream: Bytes) -> Result<Bytes, FramingError> {
    match stream.len() {
        0 => Err(FramingError::Truncated),
        1..=GOSSIP_BYTES_MAX => Ok(stream),
        _ => Err(FramingError::TooLarge("gossip message")),
    }
}

/// The name of this protocol in ALPN.
pub const ALPN: &[u8] = b"graticule/6";
/// The version of the framing protocol, which is the second byte of every stream.
pub const FRAMING_VERSION: u8 = 1;
/// The length of a stream's preface.
pub const PREFACE_BYTES: usize = 2;
/// The length of a frame's header: kind and payload length.
pub const FRAME_HEADER_BYTES: usize = 5;
/// The maximum payload of a head, an informational head, or an end with trailers.
pub(crate) const HEAD_BYTES_MAX: usize = 128 * 1024;
/// The maximum number of header lines in a head or in trailers.
pub(crate) const HEADERS_MAX: usize = 256;
/// The same two limits in the form [`HeadForm::Wide`]. A client's head has at most 1 MiB and 1,000 lines.
pub(crate) const WIDE_HEAD_BYTES_MAX: usize = 3 * 1024 * 1024;
pub(crate) const WIDE_HEADERS_MAX: usize = 4_096;
/// The maximum length of a header's name.
pub const HEADER_NAME_BYTES_MAX: usize = 255;
/// The maximum length of a header's value.
pub const HEADER_VALUE_BYTES_MAX: usize = 65_535;
/// The maximum payload of a data frame.
pub const DATA_BYTES_MAX: usize = 16 * 1024 * 1024;
/// The maximum number of informational heads before a response.
pub const INFORMATIONAL_MAX: usize = 16;
/// The maximum length of a gossip message.
pub const GOSSIP_BYTES_MAX: usize = 65_507;
/// The maximum length of the path of an admin call.
pub const ADMIN_PATH_BYTES_MAX: usize = 32 * 1024;
/// The maximum length of the body of an admin response.
pub const ADMIN_BODY_BYTES_MAX: usize = 4 * 1024 * 1024;
