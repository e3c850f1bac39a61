//! Pings and pongs, which measure one path to a peer, whichever path its tunnels take.

use std::time::Duration;

use super::{DetourCause, NodeId};

/// A ping or its pong. On the direct path, it is not authenticated, because it must work without a tunnel. A pong is no
/// longer than its ping, and counts only with the token.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Echo {
    pub kind: EchoKind,
    pub token: u64,
    /// The node that is pinged. Another one at its address does not respond.
    pub target: NodeId,
    /// If the sender's tunnels take the detour that this ping takes: why, and its round trip.
    pub in_use: Option<(DetourCause, Duration)>,
    /// The length to which a ping and its pong are padded to test what a path carries, or 0.
    pub tested_bytes: u16,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum EchoKind {
    Ping = 3,
    Pong = 4,
    /// Tests whether a node can be dialled. It gets no response, and only its token counts.
    Knock = 7,
}

impl Echo {
    pub fn knock(token: u64) -> Self {
        Self { kind: EchoKind::Knock, token, target: NodeId::default(), in_use: None, tested_bytes: 0 }
    }

    pub fn encode(&self) -> Vec<u8> {
        let (cause, rtt) = self.in_use.map_or((0, Duration::ZERO), |(cause, rtt)| (cause as u8, rtt));
        let rtt_ms = rtt.min(RTT_MAX).as_millis() as u16;
        let mut datagram = vec![self.kind as u8, cause];
        datagram.extend(rtt_ms.to_be_bytes());
        datagram.extend(self.tested_bytes.to_be_bytes());
        datagram.extend(self.target.0.to_be_bytes());
        datagram.extend(self.token.to_be_bytes());
        datagram.resize(datagram.len().max(self.tested_bytes.into()), 0);
        datagram
    }

    /// Ignores bytes after the last field, which later releases may add.
    pub(super) fn decode(datagram: &[u8]) -> Option<Self> {
        let (&[kind, cause], rest) = datagram.split_first_chunk::<2>()?;
        let (rtt_ms, rest) = rest.split_first_chunk()?;
        let (tested_bytes, rest) = rest.split_first_chunk()?;
        let tested_bytes = u16::from_be_bytes(*tested_bytes);
        if datagram.len() < tested_bytes.into() {
            return None;
        }
        let (target, rest) = rest.split_first_chunk()?;
        let rtt = Duration::from_millis(u16::from_be_bytes(*rtt_ms).into()).min(RTT_MAX);
        let cause = DetourCause::ALL.into_iter().find(|known| *known as u8 == cause);
        Some(Self {
            kind: [EchoKind::Ping, EchoKind::Pong, EchoKind::Knock]
                .into_iter()
                .find(|known| *known as u8 == kind)?,
            token: u64::from_be_bytes(*rest.first_chunk()?),
            target: NodeId(u32::from_be_bytes(*target)),
            in_use: cause.map(|cause| (cause, rtt)),
            tested_bytes,
        })
    }

    /// Returns the response to this ping.
    pub fn pong(&self) -> Self {
        Self { kind: EchoKind::Pong, in_use: None, ..*self }
    }
}

/// A peer cannot claim a longer round trip, from which the receiver derives timeouts.
const RTT_MAX: Duration = Duration::from_secs(2);
