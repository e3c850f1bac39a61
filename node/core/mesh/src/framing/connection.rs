//! The frames of a forwarded connection, in both directions.

use std::net::{IpAddr, SocketAddr};

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_base::Reason;
use graticule_node_http::proxy_protocol::ConnectionAddresses;
use graticule_node_policy::policy::{ClientCountry, ListenerName, Mode, TenantId};

use super::FramingError;
use super::body::{BodyLength, BodyProgress};
use super::decoder::{Decoder, Protocol};
use super::frame::{self, FrameKind};
use super::payload::{Payload, put_short};
use super::refusal::{REASON_BYTES_MAX, decode_reason};
use super::request::{decode_client, decode_tenant, encode_client};

/// Decodes one direction of a connection's stream.
pub type ConnectionDecoder = Decoder<ConnectionProtocol>;

impl ConnectionDecoder {
    /// Creates a decoder for what the forwarding node sends after the preface.
    pub fn of_opener() -> Self {
        Self::with_protocol(ConnectionProtocol(Phase::Head))
    }

    /// Creates a decoder for what the receiving node sends.
    pub fn of_receiver() -> Self {
        Self::with_protocol(ConnectionProtocol(Phase::Verdict))
    }
}

/// A head or an acceptance is followed by data and an end. Nothing is read after a refusal.
#[derive(Debug, Clone, PartialEq)]
pub enum ConnectionFrame {
    Head(Box<ConnectionHead>),
    Accepted,
    Refused(Reason),
    Data(Bytes),
    /// The forwarding node drains. It cannot tell the client, so the node that terminates TLS does.
    Closing,
    /// The sender has closed its direction in an orderly way.
    End,
}

/// Appends [`ConnectionFrame::Closing`].
pub fn encode_closing(out: &mut BytesMut) {
    frame::encode_header(FrameKind::Closing, 0, out);
}

/// What the forwarding node knows about a connection.
#[derive(Debug, Clone, PartialEq)]
pub struct ConnectionHead {
    pub tenant: TenantId,
    /// With [`Mode::Http`], the receiving node terminates TLS. Otherwise, it connects to a backend.
    pub mode: Mode,
    /// The version of the tenant's document at the forwarding node.
    pub tenant_version: u64,
    /// The version of the fleet document at the forwarding node.
    pub fleet_version: u64,
    /// The client's country, if the choice of a pool depends on it.
    pub client: ClientCountry,
    pub addresses: ConnectionAddresses,
    /// In lower case; empty with [`Mode::Tcp`].
    pub server_name: String,
    /// The listener to which the client has connected. The default one is not written.
    pub listener: Option<ListenerName>,
}

impl ConnectionHead {
    /// Appends the head's frame, without the stream's preface. On an error nothing is appended.
    pub fn encode(&self, out: &mut BytesMut) -> Result<(), FramingError> {
        frame::encode(FrameKind::Head, HEAD_BYTES_MAX, out, |out| {
            out.put_u8(mode_code(self.mode));
            encode_client(self.client, out);
            out.put_u64(self.tenant_version);
            out.put_u64(self.fleet_version);
            encode_address(self.addresses.source, out);
            encode_address(self.addresses.destination, out);
            put_short(self.tenant.as_str().as_bytes(), "tenant", out)?;
            put_short(self.server_name.as_bytes(), "server name", out)?;
            self.listener.map_or(Ok(()), |name| put_short(name.as_str().as_bytes(), "listener", out))
        })
    }

    /// Ignores further bytes, which later releases may add.
    fn decode(payload: Bytes) -> Result<Self, FramingError> {
        let mut payload = Payload::new(payload, FrameKind::Head.into_str());
        let code = payload.u8()?;
        Ok(Self {
            mode: Mode::ALL
                .into_iter()
                .find(|mode| mode_code(*mode) == code)
                .ok_or(FramingError::Malformed("mode"))?,
            client: decode_client(&mut payload)?,
            tenant_version: payload.u64()?,
            fleet_version: payload.u64()?,
            addresses: ConnectionAddresses::new(decode_address(&mut payload)?, decode_address(&mut payload)?),
            tenant: decode_tenant(&mut payload)?,
            server_name: decode_server_name(&mut payload)?,
            listener: decode_listener(&mut payload)?,
        })
    }
}

/// The order of the frames in one direction.
#[derive(Debug)]
pub struct ConnectionProtocol(Phase);

#[derive(Debug)]
enum Phase {
    Head,
    Verdict,
    Refused,
    Open(BodyProgress),
}

impl Protocol for ConnectionProtocol {
    type Frame = ConnectionFrame;

    fn admit(&mut self, kind: FrameKind, length: usize) -> Result<(), FramingError> {
        let open = Phase::Open(BodyProgress::new(BodyLength::Unknown));
        let (next, bytes_max) = match (&mut self.0, kind) {
            (Phase::Head, FrameKind::Head) => (open, HEAD_BYTES_MAX),
            (Phase::Verdict, FrameKind::Accepted) => (open, 0),
            (Phase::Verdict, FrameKind::Refused) => (Phase::Refused, REASON_BYTES_MAX),
            (Phase::Open(_), FrameKind::End) if length > 0 => return Err(FramingError::Malformed("end")),
            (Phase::Open(_), FrameKind::Closing) => return kind.limit(length, 0),
            (Phase::Open(progress), _) => return progress.admit(kind, length),
            _ => return Err(FramingError::OutOfOrder(kind.into_str())),
        };
        self.0 = next;
        kind.limit(length, bytes_max)
    }

    fn decode(&mut self, kind: FrameKind, payload: Bytes) -> Result<ConnectionFrame, FramingError> {
        Ok(match kind {
            FrameKind::Head => ConnectionFrame::Head(Box::new(ConnectionHead::decode(payload)?)),
            FrameKind::Accepted => ConnectionFrame::Accepted,
            FrameKind::Refused => {
                ConnectionFrame::Refused(decode_reason(&payload)?.unwrap_or(Reason::NoCompliantRegion))
            }
            FrameKind::Closing => ConnectionFrame::Closing,
            FrameKind::Data => ConnectionFrame::Data(payload),
            _ => ConnectionFrame::End,
        })
    }

    fn is_complete(&self) -> bool {
        match self.0 {
            Phase::Head | Phase::Verdict => false,
            Phase::Refused => true,
            Phase::Open(progress) => progress.is_complete(),
        }
    }
}

fn mode_code(mode: Mode) -> u8 {
    match mode {
        Mode::Http => 0,
        Mode::Tls => 1,
        Mode::Tcp => 2,
    }
}

fn encode_address(address: SocketAddr, out: &mut BytesMut) {
    let ip = match address.ip() {
        IpAddr::V4(ip) => ip.to_ipv6_mapped(),
        IpAddr::V6(ip) => ip,
    };
    out.put_u128(ip.to_bits());
    out.put_u16(address.port());
}

fn decode_address(payload: &mut Payload) -> Result<SocketAddr, FramingError> {
    Ok(SocketAddr::new(payload.array::<16>()?.into(), payload.u16()?))
}

fn decode_server_name(payload: &mut Payload) -> Result<String, FramingError> {
    let length = usize::from(payload.u8()?);
    let is_name =
        |name: &&str| name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_'));
    let name = str::from_utf8(payload.slice(length)?).ok().filter(is_name);
    name.map(str::to_owned).ok_or(FramingError::Malformed("server name"))
}

fn decode_listener(payload: &mut Payload) -> Result<Option<ListenerName>, FramingError> {
    let length = if payload.left() == 0 { 0 } else { usize::from(payload.u8()?) };
    if length == 0 {
        return Ok(None);
    }
    let name = str::from_utf8(payload.slice(length)?).ok().and_then(|name| name.parse().ok());
    name.map(Some).ok_or(FramingError::Malformed("listener"))
}

const HEAD_BYTES_MAX: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framing::{ACCEPTED, encode_data, encode_end};

    fn stream() -> (ConnectionHead, BytesMut) {
        let head = ConnectionHead {
            tenant: "shop".parse().unwrap(),
            mode: Mode::Tls,
            tenant_version: 3,
            fleet_version: 4,
            client: ClientCountry::Known("DE".parse().unwrap()),
            addresses: ConnectionAddresses::new(
                ([192, 0, 2, 1], 5),
                ([0x2001, 0xdb8, 0, 0, 0, 0, 0, 1], 443),
            ),
            server_name: "shop.example".to_owned(),
            listener: None,
        };
        let mut bytes = BytesMut::new();
        head.encode(&mut bytes).unwrap();
        encode_data(b"x", &mut bytes);
        encode_end(&mut bytes);
        (head, bytes)
    }

    fn decode(mut decoder: ConnectionDecoder, bytes: &[u8]) -> Result<Vec<ConnectionFrame>, FramingError> {
        let mut frames = Vec::new();
        for byte in bytes {
            decoder.push(Bytes::from(vec![*byte]));
            frames.extend(decoder.next()?);
        }
        decoder.finish().map(|()| frames)
    }

    #[test]
    fn stream_is_complete_only_with_its_end() {
        let (head, bytes) = stream();
        let frames = vec![
            ConnectionFrame::Head(Box::new(head)),
            ConnectionFrame::Data("x".into()),
            ConnectionFrame::End,
        ];
        assert_eq!(decode(ConnectionDecoder::of_opener(), &bytes), Ok(frames));
        for length in 0..bytes.len() {
            assert_eq!(
                decode(ConnectionDecoder::of_opener(), &bytes[..length]),
                Err(FramingError::Truncated)
            );
        }
    }

    #[test]
    fn named_listener_follows_the_released_fields() {
        let head = ConnectionHead { listener: "office".parse().ok(), ..stream().0 };
        let mut bytes = BytesMut::new();
        head.encode(&mut bytes).unwrap();
        assert!(bytes.ends_with(b"shop.example\x06office"));
        encode_end(&mut bytes);
        let frames = decode(ConnectionDecoder::of_opener(), &bytes).unwrap();
        assert_eq!(frames[0], ConnectionFrame::Head(Box::new(head)));
    }

    #[test]
    fn frames_of_the_other_direction_are_rejected() {
        assert!(matches!(
            decode(ConnectionDecoder::of_opener(), &ACCEPTED),
            Err(FramingError::OutOfOrder(_))
        ));
        assert!(matches!(
            decode(ConnectionDecoder::of_receiver(), &stream().1),
            Err(FramingError::OutOfOrder(_))
        ));
    }

    #[test]
    fn every_changed_byte_is_noticed_without_a_panic() {
        let (_, bytes) = stream();
        let original = decode(ConnectionDecoder::of_opener(), &bytes);
        for (at, mask) in (0..bytes.len()).flat_map(|at| [1, 0x80, 0xff].map(|mask| (at, mask))) {
            let mut changed = bytes.clone();
            changed[at] ^= mask;
            assert_ne!(decode(ConnectionDecoder::of_opener(), &changed), original, "{at}");
        }
    }
}
