//! Transfers messages between chitchat and the carrier, and encodes and decodes them.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use chitchat::transport::RecvOutcome;
use chitchat::{ChitchatEnvelope, ChitchatMessage};
use graticule_gossip_core::MeshName;
use tokio::time::Instant;

use crate::carrier::{Carrier, Inbound, MESSAGE_BYTES_MAX, Outbound};
use crate::codec::{Codec, CodecError};
use crate::message_counters::GossipCounters;
use crate::panics::catch_panic_in_future;
use crate::senders::VerifiedSenders;
use crate::transport::TransportQueues;

/// The task that transfers messages. It outlives restarts of chitchat.
pub(crate) struct Pump {
    pub(crate) mesh: MeshName,
    pub(crate) codec: Box<dyn Codec>,
    pub(crate) carrier: Carrier,
    pub(crate) transport: TransportQueues,
    pub(crate) senders: Rc<RefCell<VerifiedSenders>>,
    pub(crate) counters: Arc<GossipCounters>,
}

impl Pump {
    /// Runs until it is dropped.
    pub(crate) async fn run(mut self) {
        loop {
            tokio::select! {
                biased;
                Some((to, envelope)) = self.transport.outbound.recv() => {
                    let is_opening = matches!(envelope.message, ChitchatMessage::Syn { .. });
                    if let Some(message) = self.encode(envelope).await {
                        self.post(Outbound { to, is_opening, message });
                    }
                }
                Some(inbound) = self.carrier.inbound.recv() => {
                    if self.is_welcome(&inbound) && let Some(envelope) = self.decode(&inbound).await {
                        self.deliver(&inbound, envelope);
                    }
                }
                else => std::future::pending().await,
            }
        }
    }

    fn post(&self, outbound: Outbound) {
        let bytes = outbound.message.len();
        if self.carrier.outbound.try_send(outbound).is_ok() {
            self.counters.sent.one();
            self.counters.sent_bytes.add(bytes);
        } else {
            self.counters.dropped.one();
        }
    }

    fn is_welcome(&self, inbound: &Inbound) -> bool {
        self.counters.received.one();
        self.counters.received_bytes.add(inbound.message.len());
        let welcome = self.senders.borrow_mut().record_message(inbound.from, &inbound.node, Instant::now());
        if !welcome {
            self.counters.refused.one();
        }
        welcome
    }

    fn deliver(&self, inbound: &Inbound, envelope: ChitchatEnvelope) {
        if !is_of_mesh(&envelope.message, &self.mesh) {
            tracing::debug!(node = %inbound.node, "rejected a gossip message of another mesh");
            return self.counters.refused.one();
        }
        let num_bytes_received = inbound.message.len();
        let outcome = RecvOutcome { from_addr: inbound.from, envelope, num_bytes_received };
        if self.transport.inbound.try_send(outcome).is_err() {
            self.counters.dropped.one();
        }
    }

    async fn encode(&mut self, envelope: ChitchatEnvelope) -> Option<Bytes> {
        let encoded = catch_panic_in_future(self.codec.encode(envelope)).await;
        let encoded = encoded.unwrap_or(Err(CodecError::Malformed));
        let encoded = encoded.inspect_err(|error| tracing::warn!(%error, "cannot encode gossip")).ok();
        self.counted(encoded.filter(|message| message.len() <= MESSAGE_BYTES_MAX))
    }

    async fn decode(&mut self, inbound: &Inbound) -> Option<ChitchatEnvelope> {
        if inbound.message.len() > MESSAGE_BYTES_MAX {
            return self.counted(None);
        }
        let decoded = catch_panic_in_future(self.codec.decode(inbound.message.clone())).await;
        let decoded = decoded.unwrap_or(Err(CodecError::Malformed));
        let node = &inbound.node;
        let decoded =
            decoded.inspect_err(|error| tracing::debug!(%error, %node, "cannot decode gossip")).ok();
        self.counted(decoded)
    }

    fn counted<T>(&self, converted: Option<T>) -> Option<T> {
        if converted.is_none() {
            self.counters.malformed.one();
        }
        converted
    }
}

/// Returns whether a message may belong to `mesh`. Only the first message of an exchange names the mesh.
fn is_of_mesh(message: &ChitchatMessage, mesh: &MeshName) -> bool {
    match message {
        ChitchatMessage::Syn { cluster_id, .. } => cluster_id == mesh.as_str(),
        _ => true,
    }
}
