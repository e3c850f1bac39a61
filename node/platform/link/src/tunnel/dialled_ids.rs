//! Tells the handshakes that an endpoint has begun with dial-only peers from those that these peers have begun.
//!
//! QUIC drops the packets of a handshake that come from another address than before. The first kind uses the peer's alias.
//! The second may have begun before its mapping was known, so it keeps the real address, and moves to the alias afterwards.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quinn_proto::ConnectionId;

/// The connection ids with which an endpoint has last sent handshakes to a mapping. Other packets never take the lock.
#[derive(Debug, Default)]
pub(super) struct DialledIds(Mutex<VecDeque<ConnectionId>>);

impl DialledIds {
    /// Records a datagram that is sent to a mapping.
    pub(super) fn record(&self, datagram: &[u8]) {
        let Some((_, source)) = ids_of_long_header(datagram) else { return };
        let mut ids = self.0.lock();
        if !ids.contains(&source) {
            ids.truncate(IDS_MAX - 1);
            ids.push_front(source);
        }
    }

    /// Returns whether a datagram from a mapping belongs to a handshake that the peer has begun.
    pub(super) fn is_inbound_handshake(&self, datagram: &[u8]) -> bool {
        ids_of_long_header(datagram).is_some_and(|(destination, _)| !self.0.lock().contains(&destination))
    }
}

/// Returns the destination and source ids of a packet with a long header (RFC 8999, section 5.1).
fn ids_of_long_header(datagram: &[u8]) -> Option<(ConnectionId, ConnectionId)> {
    let [0x80..=0xff, _, _, _, _, rest @ ..] = datagram else { return None };
    let (destination, rest) = split_id(rest)?;
    Some((destination, split_id(rest)?.0))
}

fn split_id(bytes: &[u8]) -> Option<(ConnectionId, &[u8])> {
    let (length, rest) = bytes.split_first().filter(|(length, _)| **length <= ID_BYTES_MAX)?;
    let (id, rest) = rest.split_at_checked(usize::from(*length))?;
    Some((ConnectionId::new(id), rest))
}

/// An endpoint dials each member at most once at a time.
const IDS_MAX: usize = graticule_gossip_core::NODES_MAX;
const ID_BYTES_MAX: u8 = 20;

#[cfg(test)]
mod tests {
    use super::*;

    fn handshake(destination: &[u8], source: &[u8]) -> Vec<u8> {
        [&[0xc0, 0, 0, 0, 1, destination.len() as u8], destination, &[source.len() as u8], source, b".."]
            .concat()
    }

    #[test]
    fn only_responses_to_own_handshakes_and_short_packets_get_the_alias() {
        let ids = DialledIds::default();
        ids.record(&handshake(b"random", b"own"));
        assert!(!ids.is_inbound_handshake(&handshake(b"own", b"peer")));
        assert!(ids.is_inbound_handshake(&handshake(b"another", b"peer")));
        assert!(!ids.is_inbound_handshake(b"\x40 a packet of an open tunnel"));
    }

    #[test]
    fn truncated_and_overlong_ids_are_no_handshake() {
        let whole = handshake(b"random", b"own");
        assert!((0..whole.len() - 2).all(|length| ids_of_long_header(&whole[..length]).is_none()));
        assert!(ids_of_long_header(&handshake(&[1; 21], b"own")).is_none());
    }
}
