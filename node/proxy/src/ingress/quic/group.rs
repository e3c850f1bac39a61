//! The workers that share a UDP port, and how a datagram reaches the one that has its connection.
//!
//! The kernel selects a socket by the client's address, which can change. So the first byte of a connection id is the
//! index of its worker.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use quinn_proto::{ConnectionId, ConnectionIdGenerator};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use tokio::sync::{mpsc, watch};

use super::port::Datagram;

/// One worker's place among those that share a UDP port.
#[derive(Debug)]
pub struct GroupMember {
    index: u8,
    inbox: mpsc::Receiver<Datagram>,
    inboxes: Arc<[mpsc::Sender<Datagram>]>,
    /// The number of members that have no socket yet.
    unbound: watch::Sender<u8>,
}

/// Generates the connection ids of one worker.
struct ConnectionIds {
    worker: u8,
    random: StdRng,
}

impl GroupMember {
    /// Returns all members of a new group, by index.
    pub fn group(workers: u8) -> Vec<Self> {
        let (senders, receivers): (Vec<_>, Vec<_>) =
            (0..workers).map(|_| mpsc::channel(INBOX_DATAGRAMS_MAX)).unzip();
        let inboxes: Arc<[_]> = senders.into();
        let unbound = watch::Sender::new(workers);
        let member =
            |(index, inbox)| Self { index, inbox, inboxes: Arc::clone(&inboxes), unbound: unbound.clone() };
        (0..workers).zip(receivers).map(member).collect()
    }

    pub(in crate::ingress) fn index(&self) -> u8 {
        self.index
    }

    /// Records that this member has its socket.
    pub(in crate::ingress) fn record_bound(&self) {
        self.unbound.send_modify(|unbound| *unbound -= 1);
    }

    /// Completes when all members have their sockets. Until then, each new one moves clients between the others.
    pub(in crate::ingress) async fn all_bound(&self) {
        // Cannot fail, because `self` holds a sender.
        let _ = self.unbound.subscribe().wait_for(|unbound| *unbound == 0).await;
    }

    pub(in crate::ingress) fn connection_ids(
        &self,
        seed: [u8; 32],
    ) -> impl Fn() -> Box<dyn ConnectionIdGenerator> + Send + Sync + use<> {
        let worker = self.index;
        move || Box::new(ConnectionIds { worker, random: StdRng::from_seed(seed) })
    }

    /// Returns a datagram of this member's socket, unless it was handed over to another member.
    #[inline]
    pub(in crate::ingress) fn keep(&self, datagram: Datagram) -> Option<Datagram> {
        let inbox = match worker_of(&datagram.bytes) {
            Some(worker) if worker != self.index => self.inboxes.get(usize::from(worker)),
            _ => None,
        };
        let Some(inbox) = inbox else { return Some(datagram) };
        if datagram.bytes.len() <= DATAGRAM_BYTES_MAX {
            // A full queue loses the datagram, like a full socket.
            let _ = inbox.try_send(datagram);
        }
        None
    }

    /// Returns the next datagram that another member has handed over.
    pub(in crate::ingress) fn poll_handed_over(&mut self, cx: &mut Context<'_>) -> Poll<Option<Datagram>> {
        self.inbox.poll_recv(cx)
    }
}

/// Returns the worker that the connection id of a packet with a short header names (RFC 9000, section 17.3). Long
/// headers belong to the handshake, during which a client must keep its address.
fn worker_of(packet: &[u8]) -> Option<u8> {
    match packet {
        [flags, worker, ..] if flags & LONG_HEADER == 0 => Some(*worker),
        _ => None,
    }
}

impl ConnectionIdGenerator for ConnectionIds {
    fn generate_cid(&mut self) -> ConnectionId {
        let mut id = [self.worker; ID_BYTES];
        self.random.fill_bytes(&mut id[1..]);
        ConnectionId::new(&id)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

const LONG_HEADER: u8 = 0x80;
const ID_BYTES: usize = 9;
const INBOX_DATAGRAMS_MAX: usize = 1_024;
/// More than the size that an endpoint announces to its clients.
const DATAGRAM_BYTES_MAX: usize = 2_048;

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;

    fn datagram(flags: u8, id: &[u8]) -> Datagram {
        let bytes = BytesMut::from(&[&[flags], id].concat()[..]);
        Datagram { source: ([192, 0, 2, 1], 1).into(), destination: None, ecn: None, bytes }
    }

    #[test]
    fn short_header_reaches_the_worker_that_issued_its_id() {
        let mut group = GroupMember::group(3);
        let id = group[2].connection_ids([7; 32])().generate_cid();
        assert!(group[2].keep(datagram(0x40, &id)).is_some());
        assert!(group[0].keep(datagram(0x40, &id)).is_none());
        assert_eq!(group[2].inbox.try_recv().unwrap().bytes[1..], id[..]);
        assert!(group[1].inbox.is_empty());
    }

    #[test]
    fn handshakes_and_ids_of_no_worker_stay_where_they_arrive() {
        let group = GroupMember::group(2);
        for datagram in [datagram(0xc0, &[1; 9]), datagram(0x40, &[2; 9]), datagram(0x40, &[])] {
            assert!(group[0].keep(datagram).is_some());
        }
    }

    #[test]
    fn queue_of_a_busy_worker_is_bounded() {
        let group = GroupMember::group(2);
        group[0].keep(datagram(0x40, &[1; DATAGRAM_BYTES_MAX]));
        assert!(group[1].inbox.is_empty());
        for _ in 0..2 * INBOX_DATAGRAMS_MAX {
            group[0].keep(datagram(0x40, &[1; 9]));
        }
        assert_eq!(group[1].inbox.len(), INBOX_DATAGRAMS_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn members_wait_for_the_last_socket() {
        let group = GroupMember::group(2);
        group[0].record_bound();
        assert!(tokio::time::timeout(Duration::from_secs(1), group[0].all_bound()).await.is_err());
        group[1].record_bound();
        group[0].all_bound().await;
    }
}
