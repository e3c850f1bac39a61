//! The frames that a serving node sends on a request stream: a refusal, or acceptance and a response.

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use http::StatusCode;

use super::body::{BodyLength, BodyProgress};
use super::decoder::{Decoder, Protocol};
use super::fields::{self, Section};
use super::frame::{self, FrameKind};
use super::payload::Payload;
use super::refusal::{REASON_BYTES_MAX, decode_reason};
use super::request::decode_trailers;
use super::{FramingError, HeadForm, INFORMATIONAL_MAX, WIDE_HEAD_BYTES_MAX};

/// Decodes [`ResponseFrame`]s from the bytes that are received on a request stream.
pub type ResponseDecoder = Decoder<ResponseProtocol>;

impl ResponseDecoder {
    /// Creates a decoder for a response. `upgrade` is whether the request asked for an upgrade; only
    /// then may the status be 101.
    #[inline]
    pub fn new(upgrade: bool) -> Self {
        Self::with_protocol(ResponseProtocol { upgrade, phase: Phase::Opening })
    }
}

/// A frame from the serving node. The order is a refusal, or acceptance, informational heads, one head,
/// data, and an end where one is required.
#[derive(Debug, Clone, PartialEq)]
pub enum ResponseFrame {
    /// The request is refused. Before acceptance no backend has received it. After acceptance, the
    /// reason determines whether a backend may have received it, as with `backend-failed` and
    /// `backend-timeout`.
    ///
    /// An unknown label is decoded as `no-compliant-region` before acceptance and as `backend-failed`
    /// after it, so that the request is retried elsewhere under the rules for these reasons.
    Refused(Reason),
    /// The exact reason of the preceding [`Refused`](Self::Refused); `None` if this release does not
    /// know it. Only nodes of 0.5.0 send it.
    ExactReason(Option<Reason>),
    /// The request is accepted. From here on, a backend may receive it.
    Accepted,
    /// A 1xx response other than 101; its body is [`BodyLength::None`].
    Informational(ResponseHead),
    Head(ResponseHead),
    /// A piece of the body, or of the data on an upgraded connection.
    Data(Bytes),
    /// The end of the body, with trailers.
    Trailers(Headers),
    /// The end of the body.
    End,
}

/// The head of a backend's response.
#[derive(Debug, Clone, PartialEq)]
pub struct ResponseHead {
    pub status: StatusCode,
    /// All headers except those that apply to a single connection.
    pub headers: Headers,
    /// The length of the body. It is [`BodyLength::None`] with status 101, after which data belongs to
    /// the upgraded connection.
    pub body: BodyLength,
}

/// A [`ResponseHead`] to encode, with borrowed fields.
#[derive(Debug, Clone, Copy)]
pub struct ResponseHeadRef<'a> {
    /// The status: 101, or 200 and above.
    pub status: StatusCode,
    /// The headers. Those that apply to a single connection are an error.
    pub headers: &'a Headers,
    /// The length of the body. It must be [`BodyLength::None`] with status 101.
    pub body: BodyLength,
}

/// The encoded acceptance, which must be sent before a backend is contacted.
pub const ACCEPTED: [u8; 5] = [FrameKind::Accepted as u8, 0, 0, 0, 0];

/// Appends [`ACCEPTED`].
#[inline]
pub fn encode_accepted(out: &mut BytesMut) {
    out.extend_from_slice(&ACCEPTED);
}

/// Appends an informational head: 1xx except 101. On an error nothing is appended.
pub fn encode_informational(
    status: StatusCode,
    headers: &Headers,
    form: HeadForm,
    out: &mut BytesMut,
) -> Result<(), FramingError> {
    ResponseHeadRef { status, headers, body: BodyLength::None }.encode_as(
        FrameKind::Informational,
        form.without_lines(),
        out,
    )
}

impl ResponseHeadRef<'_> {
    /// Appends the head of a response with status 101, or 200 and above. On an error nothing is
    /// appended.
    pub fn encode(&self, form: HeadForm, out: &mut BytesMut) -> Result<(), FramingError> {
        self.encode_as(FrameKind::head(form), form, out)
    }

    fn encode_as(&self, kind: FrameKind, form: HeadForm, out: &mut BytesMut) -> Result<(), FramingError> {
        out.reserve(HEAD_BYTES_EXPECTED);
        frame::encode(kind, form.bytes_max(), out, |out| {
            check_status(self.status, kind)?;
            out.put_u16(self.status.as_u16());
            self.body.encode(out);
            let declared = fields::encode_as(form, self.headers, section(self.status), out)?;
            check_body(self.status, self.body).and_then(|()| declared.check_response(self.body))
        })
    }
}

impl ResponseHead {
    /// Returns the head with borrowed fields, for encoding.
    pub fn as_ref(&self) -> ResponseHeadRef<'_> {
        ResponseHeadRef { status: self.status, headers: &self.headers, body: self.body }
    }

    fn decode(payload: Bytes, kind: FrameKind) -> Result<Self, FramingError> {
        let mut payload = Payload::new(payload, kind.into_str());
        let status = StatusCode::from_u16(payload.u16()?).map_err(|_| FramingError::Malformed("status"))?;
        check_status(status, kind)?;
        let body = BodyLength::decode(&mut payload)?;
        let (headers, declared) = fields::decode_as(kind.head_form(), &mut payload, section(status))?;
        check_body(status, body).and_then(|()| declared.check_response(body))?;
        Ok(Self { status, headers, body })
    }
}

/// The order of the frames of a response.
#[derive(Debug)]
pub struct ResponseProtocol {
    upgrade: bool,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Opening,
    Refused { has_exact_reason: bool },
    Accepted { informational: usize },
    Answered(BodyProgress),
}

impl Protocol for ResponseProtocol {
    type Frame = ResponseFrame;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        match (&mut self.phase, kind) {
            (Phase::Opening, FrameKind::Accepted) => kind.limit(length, 0),
            (Phase::Opening | Phase::Accepted { .. }, FrameKind::Refused)
            | (Phase::Refused { has_exact_reason: false }, FrameKind::ExactReason) => {
                kind.limit(length, REASON_BYTES_MAX)
            }
            (Phase::Accepted { informational: INFORMATIONAL_MAX }, FrameKind::Informational) => {
                Err(FramingError::TooLarge("number of informational heads"))
            }
            (Phase::Accepted { .. }, FrameKind::Head | FrameKind::HeadOfLines | FrameKind::Informational) => {
                kind.limit(length, WIDE_HEAD_BYTES_MAX)
            }
            (Phase::Answered(body), kind) => body.admit(kind, length),
            _ => Err(FramingError::OutOfOrder(kind.into_str())),
        }
    }

    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<ResponseFrame, FramingError> {
        match kind {
            FrameKind::Refused => self.decode_refusal(&payload),
            FrameKind::ExactReason => {
                self.phase = Phase::Refused { has_exact_reason: true };
                decode_reason(&payload).map(ResponseFrame::ExactReason)
            }
            FrameKind::Accepted => {
                self.phase = Phase::Accepted { informational: 0 };
                Ok(ResponseFrame::Accepted)
            }
            FrameKind::Informational => self.decode_informational(payload),
            FrameKind::Head | FrameKind::HeadOfLines => self.decode_head(payload, kind),
            FrameKind::Data => Ok(ResponseFrame::Data(payload)),
            _ if payload.is_empty() => Ok(ResponseFrame::End),
            _ => decode_trailers(payload).map(ResponseFrame::Trailers),
        }
    }

    fn is_complete(&self) -> bool {
        match &self.phase {
            Phase::Refused { .. } => true,
            Phase::Answered(body) => body.is_complete(),
            Phase::Opening | Phase::Accepted { .. } => false,
        }
    }
}

impl ResponseProtocol {
    fn decode_refusal(&mut self, label: &[u8]) -> Result<ResponseFrame, FramingError> {
        let unknown = match self.phase {
            Phase::Accepted { .. } => Reason::BackendFailed,
            _ => Reason::NoCompliantRegion,
        };
        self.phase = Phase::Refused { has_exact_reason: false };
        Ok(ResponseFrame::Refused(decode_reason(label)?.unwrap_or(unknown)))
    }

    fn decode_informational(&mut self, payload: Bytes) -> Result<ResponseFrame, FramingError> {
        let head = ResponseHead::decode(payload, FrameKind::Informational)?;
        if let Phase::Accepted { informational } = &mut self.phase {
            *informational += 1;
        }
        Ok(ResponseFrame::Informational(head))
    }

    fn decode_head(&mut self, payload: Bytes, kind: FrameKind) -> Result<ResponseFrame, FramingError> {
        let head = ResponseHead::decode(payload, kind)?;
        let length = match head.status {
            StatusCode::SWITCHING_PROTOCOLS if !self.upgrade => {
                return Err(FramingError::OutOfOrder("upgrade"));
            }
            StatusCode::SWITCHING_PROTOCOLS => BodyLength::Unknown,
            _ => head.body,
        };
        self.phase = Phase::Answered(BodyProgress::new(length));
        Ok(ResponseFrame::Head(head))
    }
}

fn section(status: StatusCode) -> Section {
    Section::Response {
        upgrade: matches!(status, StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED),
    }
}

fn check_status(status: StatusCode, kind: FrameKind) -> Result<(), FramingError> {
    let informational = status.is_informational() && status != StatusCode::SWITCHING_PROTOCOLS;
    if informational == (kind == FrameKind::Informational) {
        Ok(())
    } else {
        Err(FramingError::Malformed("status"))
    }
}

fn check_body(status: StatusCode, body: BodyLength) -> Result<(), FramingError> {
    if status.is_informational() && body != BodyLength::None {
        return Err(FramingError::LengthMismatch);
    }
    Ok(())
}

/// The capacity to reserve: enough for most heads, so that a new buffer grows only once.
const HEAD_BYTES_EXPECTED: usize = 512;
