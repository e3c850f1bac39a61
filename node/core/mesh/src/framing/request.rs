//! The frames that an edge node sends on a request stream: the head of a request, and its body.

use bytes::{BufMut, Bytes, BytesMut};
use graticule_geo::Country;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{ClientCountry, TenantId};
use http::Method;
use http::uri::{Authority, PathAndQuery};

use super::body::{BodyLength, BodyProgress};
use super::decoder::{Decoder, Protocol};
use super::fields::{self, Section};
use super::frame::{self, FrameKind};
use super::payload::{Payload, put_long, put_short, put_wide};
use super::{FramingError, HeadForm, WIDE_HEAD_BYTES_MAX};

/// Decodes [`RequestFrame`]s from the bytes of a request stream after the preface.
pub type RequestDecoder = Decoder<RequestProtocol>;

impl RequestDecoder {
    /// Creates a decoder at the beginning of a request.
    #[inline]
    pub fn new() -> Self {
        Self::with_protocol(RequestProtocol::default())
    }
}

/// A frame from the edge node. The order is one head, data, and an end where one is required.
#[derive(Debug, Clone, PartialEq)]
pub enum RequestFrame {
    Head(RequestHead),
    /// A piece of the body, or of the data on an upgraded connection.
    Data(Bytes),
    /// The end of the body, with trailers.
    Trailers(Headers),
    /// The end of the body.
    End,
}

/// The head of a request that an edge node forwards to a serving node.
#[derive(Debug, Clone, PartialEq)]
pub struct RequestHead {
    /// The tenant, which the edge node has determined from the tenants' claims.
    pub tenant: TenantId,
    /// The version of the tenant's document that the edge node's decision is based on.
    pub tenant_version: u64,
    /// The version of the fleet document that the edge node's decision is based on.
    pub fleet_version: u64,
    /// The client's country, if the rules at the edge node depend on it.
    pub client: ClientCountry,
    pub method: Method,
    /// The host and port that the client requested, without user information. Replaces `host`.
    pub authority: Authority,
    /// The path and query, or `*`.
    pub target: PathAndQuery,
    /// All headers except `host` and those that apply to a single connection.
    pub headers: Headers,
    pub body: BodyLength,
    /// Whether the client asks for an upgrade, in which case no body follows. `headers` contains
    /// `upgrade`, and the serving node has to add `connection`. Data after the head belongs to the
    /// upgraded connection, and must only be sent after the 101 response.
    pub upgrade: bool,
    /// The whole body of a request for an upgrade; usually empty.
    pub upgrade_body: Bytes,
}

/// A [`RequestHead`] to encode, with borrowed fields.
#[derive(Debug, Clone, Copy)]
pub struct RequestHeadRef<'a> {
    /// The tenant that the edge node has determined.
    pub tenant: &'a TenantId,
    /// The version of the tenant's document at the edge node.
    pub tenant_version: u64,
    /// The version of the fleet document at the edge node.
    pub fleet_version: u64,
    /// The client's country, if the rules at the edge node depend on it.
    pub client: ClientCountry,
    pub method: &'a Method,
    /// The host and port that the client requested, without user information.
    pub authority: &'a Authority,
    /// The path and query, or `*`.
    pub target: &'a PathAndQuery,
    /// `host` is omitted. Headers that apply to a single connection are an error.
    pub headers: &'a Headers,
    /// The length of the body, which `content-length` must not contradict.
    pub body: BodyLength,
    /// Whether the client asks for an upgrade, in which case no body may follow.
    pub upgrade: bool,
    /// The whole body of a request for an upgrade. Only the form [`HeadForm::Wide`] has room for one.
    pub upgrade_body: &'a Bytes,
}

impl RequestHeadRef<'_> {
    /// Appends the head's frame, without the stream's preface. On an error nothing is appended.
    pub fn encode(&self, form: HeadForm, out: &mut BytesMut) -> Result<(), FramingError> {
        out.reserve(HEAD_BYTES_EXPECTED);
        frame::encode(FrameKind::head(form), form.bytes_max(), out, |out| {
            self.body.encode(out);
            self.encode_upgrade(form, out)?;
            encode_client(self.client, out);
            out.put_u64(self.tenant_version);
            out.put_u64(self.fleet_version);
            put_short(self.tenant.as_str().as_bytes(), "tenant", out)?;
            put_short(self.method.as_str().as_bytes(), "method", out)?;
            put_long(self.authority.as_str().as_bytes(), "authority", out)?;
            put_long(self.target.as_str().as_bytes(), "target", out)?;
            check_form(self.authority, self.target)?;
            let section = Section::Request { upgrade: self.upgrade };
            let declared = fields::encode_as(form, self.headers, section, out)?;
            check_body(self.body, self.upgrade)?;
            declared.check_request(whole_length(self.body, self.upgrade_body))
        })
    }

    fn encode_upgrade(&self, form: HeadForm, out: &mut BytesMut) -> Result<(), FramingError> {
        if self.upgrade_body.is_empty() {
            out.put_u8(u8::from(self.upgrade));
        } else if form == HeadForm::Wide {
            out.put_u8(2);
            put_wide(self.upgrade_body, out);
        } else {
            return Err(FramingError::TooLarge("body of an upgrade"));
        }
        Ok(())
    }
}

impl RequestHead {
    /// Returns the head with borrowed fields, for encoding.
    pub fn as_ref(&self) -> RequestHeadRef<'_> {
        RequestHeadRef {
            tenant: &self.tenant,
            tenant_version: self.tenant_version,
            fleet_version: self.fleet_version,
            client: self.client,
            method: &self.method,
            authority: &self.authority,
            target: &self.target,
            headers: &self.headers,
            body: self.body,
            upgrade: self.upgrade,
            upgrade_body: &self.upgrade_body,
        }
    }

    fn decode(payload: Bytes, form: HeadForm) -> Result<Self, FramingError> {
        let mut payload = Payload::new(payload, FrameKind::Head.into_str());
        let body = BodyLength::decode(&mut payload)?;
        let (upgrade, upgrade_body) = decode_upgrade(&mut payload)?;
        let client = decode_client(&mut payload)?;
        let tenant_version = payload.u64()?;
        let fleet_version = payload.u64()?;
        let tenant = decode_tenant(&mut payload)?;
        let method = decode_method(&mut payload)?;
        let (authority, target) = decode_address(&mut payload)?;
        let (headers, declared) = fields::decode_as(form, &mut payload, Section::Request { upgrade })?;
        check_body(body, upgrade)?;
        declared.check_request(whole_length(body, &upgrade_body))?;
        Ok(Self {
            tenant,
            tenant_version,
            fleet_version,
            client,
            method,
            authority,
            target,
            headers,
            body,
            upgrade,
            upgrade_body,
        })
    }
}

/// The order of the frames of a request.
#[derive(Debug, Default)]
pub struct RequestProtocol {
    /// `None` before the head.
    body: Option<BodyProgress>,
}

impl Protocol for RequestProtocol {
    type Frame = RequestFrame;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        match &mut self.body {
            None if matches!(kind, FrameKind::Head | FrameKind::HeadOfLines) => {
                kind.limit(length, WIDE_HEAD_BYTES_MAX)
            }
            None => Err(FramingError::OutOfOrder(kind.into_str())),
            Some(body) => body.admit(kind, length),
        }
    }

    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<RequestFrame, FramingError> {
        match kind {
            FrameKind::Head | FrameKind::HeadOfLines => {
                let head = RequestHead::decode(payload, kind.head_form())?;
                let length = if head.upgrade { BodyLength::Unknown } else { head.body };
                self.body = Some(BodyProgress::new(length));
                Ok(RequestFrame::Head(head))
            }
            FrameKind::Data => Ok(RequestFrame::Data(payload)),
            _ if payload.is_empty() => Ok(RequestFrame::End),
            _ => decode_trailers(payload).map(RequestFrame::Trailers),
        }
    }

    fn is_complete(&self) -> bool {
        self.body.is_some_and(|body| body.is_complete())
    }
}

/// Decodes the payload of an end frame with trailers.
pub(super) fn decode_trailers(payload: Bytes) -> Result<Headers, FramingError> {
    fields::decode(&mut Payload::new(payload, "trailers"), Section::Trailers).map(|(trailers, _)| trailers)
}

pub(super) fn encode_client(client: ClientCountry, out: &mut BytesMut) {
    match client {
        ClientCountry::NotAsked => out.put_u8(0),
        ClientCountry::Unknown => out.put_u8(1),
        ClientCountry::Known(country) => {
            out.put_u8(2);
            out.extend_from_slice(country.as_str().as_bytes());
        }
    }
}

pub(super) fn decode_client(payload: &mut Payload) -> Result<ClientCountry, FramingError> {
    match payload.u8()? {
        0 => Ok(ClientCountry::NotAsked),
        1 => Ok(ClientCountry::Unknown),
        2 => {
            let country = text::<Country>(payload.slice(COUNTRY_BYTES)?);
            country.map(ClientCountry::Known).ok_or(FramingError::Malformed("client country"))
        }
        _ => Err(payload.malformed()),
    }
}

fn decode_upgrade(payload: &mut Payload) -> Result<(bool, Bytes), FramingError> {
    match payload.u8()? {
        0 => Ok((false, Bytes::new())),
        1 => Ok((true, Bytes::new())),
        2 => Ok((true, payload.wide()?)),
        _ => Err(payload.malformed()),
    }
}

/// Returns the length that `content-length` must match.
fn whole_length(body: BodyLength, upgrade_body: &Bytes) -> BodyLength {
    if upgrade_body.is_empty() { body } else { BodyLength::Known(upgrade_body.len() as u64) }
}

pub(super) fn decode_tenant(payload: &mut Payload) -> Result<TenantId, FramingError> {
    let length = usize::from(payload.u8()?);
    text(payload.slice(length)?).ok_or(FramingError::Malformed("tenant"))
}

fn decode_method(payload: &mut Payload) -> Result<Method, FramingError> {
    let length = usize::from(payload.u8()?);
    Method::from_bytes(payload.slice(length)?).map_err(|_| FramingError::Malformed("method"))
}

fn decode_address(payload: &mut Payload) -> Result<(Authority, PathAndQuery), FramingError> {
    let length = usize::from(payload.u16()?);
    let authority = Authority::from_maybe_shared(payload.shared(length)?);
    let authority = authority.map_err(|_| FramingError::Malformed("authority"))?;
    let length = usize::from(payload.u16()?);
    let target = PathAndQuery::from_maybe_shared(payload.shared(length)?);
    let target = target.map_err(|_| FramingError::Malformed("target"))?;
    // Parsing removes a fragment and replaces an empty target by `/`. Neither is a valid target.
    if target.as_str().len() != length {
        return Err(FramingError::Malformed("target"));
    }
    check_form(&authority, &target).map(|()| (authority, target))
}

fn check_form(authority: &Authority, target: &PathAndQuery) -> Result<(), FramingError> {
    if authority.as_str().is_empty() || memchr::memchr(b'@', authority.as_str().as_bytes()).is_some() {
        return Err(FramingError::Malformed("authority"));
    }
    if !target.as_str().starts_with('/') && target.as_str() != "*" {
        return Err(FramingError::Malformed("target"));
    }
    Ok(())
}

fn check_body(body: BodyLength, upgrade: bool) -> Result<(), FramingError> {
    if upgrade && body != BodyLength::None { Err(FramingError::Malformed("upgrade")) } else { Ok(()) }
}

fn text<T: std::str::FromStr>(bytes: &[u8]) -> Option<T> {
    std::str::from_utf8(bytes).ok()?.parse().ok()
}

const COUNTRY_BYTES: usize = 2;
/// The capacity to reserve: enough for most heads, so that a new buffer grows only once.
const HEAD_BYTES_EXPECTED: usize = 1_024;
