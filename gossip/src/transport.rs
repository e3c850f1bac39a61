//! The transport that chitchat uses: two bounded queues of envelopes, which never return errors and
//! never block `send`.
//!
//! An error from `recv` would stop chitchat's loop permanently, and `send` is awaited inside that loop.
//! The queues outlive a restart of chitchat.

use std::net::SocketAddr;
use std::sync::Arc;

use async_trait::async_trait;
use chitchat::transport::{RecvOutcome, SendOutcome, Socket, Transport};
use chitchat::{ChitchatEnvelope, ChitchatMessage};
use tokio::sync::{Mutex, mpsc};
use tokio::time::Instant;

use crate::gossip_interval::RoundFilter;
use crate::message_counters::GossipCounters;

/// Chitchat's end of the queues.
#[derive(Clone)]
pub(crate) struct GossipTransport {
    base: SocketAddr,
    outbound: mpsc::Sender<(SocketAddr, ChitchatEnvelope)>,
    inbound: Arc<Mutex<mpsc::Receiver<RecvOutcome>>>,
    counters: Arc<GossipCounters>,
    rounds: RoundFilter,
}

/// The other end of the queues.
pub(crate) struct TransportQueues {
    /// Messages from chitchat with their destinations.
    pub(crate) outbound: mpsc::Receiver<(SocketAddr, ChitchatEnvelope)>,
    /// Messages for chitchat.
    pub(crate) inbound: mpsc::Sender<RecvOutcome>,
}

/// Creates the queues for the node that advertises `base`. `rounds` decides which rounds of gossip are
/// sent.
pub(crate) fn transport(
    base: SocketAddr,
    counters: &Arc<GossipCounters>,
    rounds: RoundFilter,
) -> (GossipTransport, TransportQueues) {
    let (outbound_sender, outbound_receiver) = mpsc::channel(ENVELOPES_QUEUED_MAX);
    let (inbound_sender, inbound_receiver) = mpsc::channel(ENVELOPES_QUEUED_MAX);
    let inbound = Arc::new(Mutex::new(inbound_receiver));
    let counters = Arc::clone(counters);
    let transport = GossipTransport { base, outbound: outbound_sender, inbound, counters, rounds };
    (transport, TransportQueues { outbound: outbound_receiver, inbound: inbound_sender })
}

#[async_trait]
impl Transport for GossipTransport {
    async fn open(&self, _listen_addr: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        Ok(Box::new(self.clone()))
    }
}

#[async_trait]
impl Socket for GossipTransport {
    fn local_addr(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.base)
    }

    async fn send(&mut self, to: SocketAddr, envelope: ChitchatEnvelope) -> anyhow::Result<SendOutcome> {
        // Only requests that start an exchange are skipped, because peers wait for responses.
        let is_question = matches!(envelope.message, ChitchatMessage::Syn { .. });
        let is_due = !is_question || self.rounds.should_send(Instant::now());
        if is_due && self.outbound.try_send((to, envelope)).is_err() {
            self.counters.dropped.one();
        }
        // The size is only known after encoding, and chitchat does not use it.
        Ok(SendOutcome { num_bytes_sent: 0 })
    }

    /// Cancel safe: no message is lost if the future is dropped.
    async fn recv(&mut self) -> anyhow::Result<RecvOutcome> {
        match self.inbound.lock().await.recv().await {
            Some(outcome) => Ok(outcome),
            None => std::future::pending().await,
        }
    }
}

/// The capacity of the queue in each direction.
const ENVELOPES_QUEUED_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use chitchat::ProtocolVersion;

    use super::*;
    use crate::config::Timing;
    use crate::gossip_interval::GossipInterval;

    fn rounds() -> RoundFilter {
        let timing = Timing::default();
        RoundFilter::new(&GossipInterval::new(&timing), timing.interval)
    }

    fn envelope() -> ChitchatEnvelope {
        ChitchatEnvelope { version: ProtocolVersion::V1, message: ChitchatMessage::BadCluster }
    }

    fn address() -> SocketAddr {
        ([203, 0, 113, 7], 4400).into()
    }

    #[tokio::test(start_paused = true)]
    async fn full_queue_drops_messages_without_waiting() {
        let counters = Arc::default();
        let (mut transport, end) = transport(address(), &counters, rounds());
        for _ in 0..ENVELOPES_QUEUED_MAX + 3 {
            transport.send(address(), envelope()).await.unwrap();
        }
        assert_eq!(counters.counters().dropped, 3);
        assert_eq!(end.outbound.len(), ENVELOPES_QUEUED_MAX);
    }

    #[tokio::test(start_paused = true)]
    async fn closed_queue_is_not_an_error() {
        let (mut transport, end) = transport(address(), &Arc::default(), rounds());
        drop(end);
        transport.send(address(), envelope()).await.unwrap();
        let received = tokio::time::timeout(std::time::Duration::from_mins(1), transport.recv()).await;
        assert!(received.is_err());
    }
}
