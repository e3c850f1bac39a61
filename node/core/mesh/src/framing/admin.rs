//! Encodes and decodes admin calls that are forwarded to another node, and their responses.

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use graticule_gossip_core::NodeName;

use super::decoder::{Decoder, Protocol};
use super::frame::{self, FrameKind};
use super::payload::Payload;
use super::{ADMIN_BODY_BYTES_MAX, ADMIN_PATH_BYTES_MAX, FramingError};

/// A call to the admin API of another node.
#[derive(Clone, PartialEq, Eq)]
pub struct AdminCall {
    /// The path and query, without NUL. Together with the token, at most [`ADMIN_PATH_BYTES_MAX`] bytes.
    pub path: String,
    /// The token of the original caller, which the called node verifies.
    pub token: Option<String>,
}

impl fmt::Debug for AdminCall {
    /// Omits the token, because secrets must not appear in logs.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminCall").field("path", &self.path).finish_non_exhaustive()
    }
}

/// The response to an [`AdminCall`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdminAnswer {
    /// The HTTP status, 100 to 999.
    pub status: u16,
    /// The body, at most [`ADMIN_BODY_BYTES_MAX`] bytes.
    pub body: Bytes,
}

/// Decodes an [`AdminCall`] from the bytes of an admin stream after the preface.
pub type AdminCallDecoder = Decoder<AdminCallProtocol>;

/// Decodes an [`AdminAnswer`] from the bytes that are received on an admin stream.
pub type AdminAnswerDecoder = Decoder<AdminAnswerProtocol>;

impl AdminCallDecoder {
    /// Creates a decoder at the beginning of a stream.
    pub fn new() -> Self {
        Self::default()
    }
}

impl AdminAnswerDecoder {
    /// Creates a decoder at the beginning of a response.
    pub fn new() -> Self {
        Self::default()
    }
}

impl AdminCall {
    /// Appends the call's frame, without the stream's preface. On an error nothing is appended.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), FramingError> {
        frame::encode(FrameKind::AdminCall, ADMIN_PATH_BYTES_MAX, out, |out| {
            if self.path.contains('\0') {
                return Err(FramingError::Malformed("admin call"));
            }
            out.extend_from_slice(self.path.as_bytes());
            if let Some(token) = &self.token {
                out.put_u8(0);
                out.extend_from_slice(token.as_bytes());
            }
            Ok(())
        })
    }
}

impl AdminCall {
    /// Returns the call that makes another node forward this one to `node`.
    pub fn forwarded_to(&self, node: &NodeName) -> Self {
        Self { path: format!("{FORWARD_PREFIX}{node}{}", self.path), token: self.token.clone() }
    }

    /// Returns the node to which this call has to be forwarded, and the call to send there. Returns
    /// `None` for any other call.
    pub fn forward_target(&self) -> Option<(NodeName, Self)> {
        let rest = self.path.strip_prefix(FORWARD_PREFIX)?;
        let (node, path) = rest.split_at(rest.find('/')?);
        Some((node.parse().ok()?, Self { path: path.to_owned(), token: self.token.clone() }))
    }
}

impl AdminAnswer {
    /// Appends the response's frame. On an error nothing is appended.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), FramingError> {
        frame::encode(FrameKind::AdminAnswer, ANSWER_BYTES_MAX, out, |out| {
            check_status(self.status)?;
            out.put_u16(self.status);
            out.extend_from_slice(&self.body);
            Ok(())
        })
    }
}

/// The protocol for one call on a stream.
#[derive(Debug, Default)]
pub struct AdminCallProtocol(SingleFrame);

impl Protocol for AdminCallProtocol {
    type Frame = AdminCall;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        self.0.admit(kind, FrameKind::AdminCall)?;
        kind.limit(length, ADMIN_PATH_BYTES_MAX)
    }

    fn decode(&mut self, _: FrameKind, payload: Bytes) -> Result<AdminCall, FramingError> {
        let text = String::from_utf8(payload.into()).map_err(|_| FramingError::Malformed("admin call"))?;
        Ok(match text.split_once('\0') {
            Some((path, token)) => AdminCall { path: path.to_owned(), token: Some(token.to_owned()) },
            None => AdminCall { path: text, token: None },
        })
    }

    fn is_complete(&self) -> bool {
        self.0.came
    }
}

/// The protocol for one response on a stream.
#[derive(Debug, Default)]
pub struct AdminAnswerProtocol(SingleFrame);

impl Protocol for AdminAnswerProtocol {
    type Frame = AdminAnswer;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        self.0.admit(kind, FrameKind::AdminAnswer)?;
        kind.limit(length, ANSWER_BYTES_MAX)
    }

    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<AdminAnswer, FramingError> {
        let mut payload = Payload::new(payload, kind.into_str());
        let status = payload.u16()?;
        check_status(status)?;
        Ok(AdminAnswer { status, body: payload.rest() })
    }

    fn is_complete(&self) -> bool {
        self.0.came
    }
}

/// Accepts exactly one frame on a stream.
#[derive(Debug, Default)]
struct SingleFrame {
    came: bool,
}

impl SingleFrame {
    fn admit(&mut self, kind: FrameKind, expected: FrameKind) -> Result<(), FramingError> {
        if self.came || kind != expected {
            return Err(FramingError::OutOfOrder(kind.into_str()));
        }
        self.came = true;
        Ok(())
    }
}

fn check_status(status: u16) -> Result<(), FramingError> {
    if (100..=999).contains(&status) { Ok(()) } else { Err(FramingError::Malformed("status")) }
}

/// The path prefix of a call to forward. The name of the target node and the path at that node follow.
const FORWARD_PREFIX: &str = "/v1/pass-on/";
/// The maximum length of a status and a body.
const ANSWER_BYTES_MAX: usize = 2 + ADMIN_BODY_BYTES_MAX;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn limits_are_exact() {
        let mut out = BytesMut::new();
        let call = |length| AdminCall { path: "p".repeat(length), token: None };
        assert_eq!(
            call(ADMIN_PATH_BYTES_MAX + 1).encode(&mut out),
            Err(FramingError::TooLarge("admin call"))
        );
        assert!(out.is_empty());
        assert_eq!(call(ADMIN_PATH_BYTES_MAX).encode(&mut out), Ok(()));
        let mut decoder = AdminCallDecoder::new();
        decoder.push(out.freeze());
        assert_eq!(decoder.next(), Ok(Some(call(ADMIN_PATH_BYTES_MAX))));
        assert_eq!(decoder.finish(), Ok(()));

        let mut out = BytesMut::new();
        let answer = |length| AdminAnswer { status: 200, body: vec![b'b'; length].into() };
        let over = answer(ADMIN_BODY_BYTES_MAX + 1).encode(&mut out);
        assert_eq!(over, Err(FramingError::TooLarge("admin answer")));
        assert_eq!(answer(ADMIN_BODY_BYTES_MAX).encode(&mut out), Ok(()));
        let mut decoder = AdminAnswerDecoder::new();
        decoder.push(out.freeze());
        assert_eq!(decoder.next(), Ok(Some(answer(ADMIN_BODY_BYTES_MAX))));
    }

    #[test]
    fn stream_carries_exactly_one_call() {
        let mut out = BytesMut::new();
        let call = AdminCall { path: "/v1/nodes".into(), token: Some("secret".into()) };
        call.encode(&mut out).unwrap();
        call.encode(&mut out).unwrap();
        let mut decoder = AdminCallDecoder::new();
        assert_eq!(decoder.finish(), Err(FramingError::Truncated));
        decoder.push(out.freeze());
        assert_eq!(decoder.next(), Ok(Some(call)));
        assert_eq!(decoder.next(), Err(FramingError::OutOfOrder("admin call")));
        assert_eq!(decoder.next(), Err(FramingError::OutOfOrder("admin call")));
    }

    #[test]
    fn forwarded_call_is_unchanged() {
        let call = AdminCall { path: "/v1/why?path=/x".into(), token: Some("secret".into()) };
        let node: NodeName = "eu-1".parse().unwrap();
        assert_eq!(call.forwarded_to(&node).forward_target(), Some((node, call.clone())));
        assert_eq!(call.forward_target(), None);
        for path in ["/v1/pass-on/", "/v1/pass-on/eu-1", "/v1/pass-on//v1/why"] {
            assert_eq!(AdminCall { path: path.into(), token: None }.forward_target(), None, "{path}");
        }
    }

    #[test]
    fn debug_output_omits_the_token() {
        let call = AdminCall { path: "/v1/drain".into(), token: Some("secret".into()) };
        let shown = format!("{call:?}");
        assert!(shown.contains("/v1/drain") && !shown.contains("secret"), "{shown}");
    }

    #[test]
    fn status_must_have_three_digits() {
        for (status, legal) in [(99, false), (100, true), (999, true), (1_000, false)] {
            let encoded = AdminAnswer { status, body: Bytes::new() }.encode(&mut BytesMut::new());
            assert_eq!(encoded.is_ok(), legal, "{status}");
        }
    }
}
