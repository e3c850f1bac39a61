//! The codec for simulations: messages contain a ticket number, and envelopes are passed in memory.
//!
//! Messages are padded to the size of chitchat's own encoding, so that simulated links transfer the
//! right number of bytes. A ticket that is repeated, truncated or altered is malformed. The codec never
//! waits for anything outside this process, and uses neither clocks nor random numbers.
//!
//! Chitchat only reveals the size of an encoding by encoding and decoding it, which costs more than the
//! rest of gossip together. So this is done only if the size cannot be determined otherwise.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

use async_trait::async_trait;
use bytes::{Bytes, BytesMut};
use chitchat::transport::{ChannelTransport, Socket, Transport};
use chitchat::{ChitchatEnvelope, ChitchatMessage, ProtocolVersion, Serializable};
use parking_lot::Mutex;

use crate::carrier::MESSAGE_BYTES_MAX;
use crate::codec::{Codec, CodecError};

/// A store for the envelopes of all nodes in one process. Clones share the same store.
#[derive(Debug, Clone, Default)]
pub struct EnvelopeStore {
    table: Arc<Mutex<Table>>,
}

impl EnvelopeStore {
    /// Returns a codec for one node.
    pub fn codec(&self) -> EnvelopeStoreCodec {
        EnvelopeStoreCodec { handover: self.clone(), scale: None, last: None }
    }

    /// Returns the totals of all envelopes that were ever stored.
    pub fn carried(&self) -> MessageTotals {
        self.table.lock().carried
    }

    fn leave(&self, envelope: ChitchatEnvelope, bytes: usize) -> u64 {
        self.table.lock().leave(envelope, bytes)
    }

    fn fetch(&self, ticket: u64, bytes: usize) -> Option<ChitchatEnvelope> {
        self.table.lock().fetch(ticket, bytes)
    }
}

/// Totals of the gossip of all nodes in one process, with the sizes of chitchat's own encoding.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MessageTotals {
    /// The number of messages.
    pub messages: u64,
    /// Their total size.
    pub bytes: u64,
}

/// A codec that stores envelopes in a [`EnvelopeStore`] and fetches them from there. Works only within
/// one process.
pub struct EnvelopeStoreCodec {
    handover: EnvelopeStore,
    scale: Option<EncodingMeter>,
    /// The last encoded envelope.
    last: Option<StoredEnvelope>,
}

/// The ticket and the size of a stored envelope.
#[derive(Debug, Clone, Copy)]
struct StoredEnvelope {
    ticket: u64,
    bytes: usize,
}

#[async_trait]
impl Codec for EnvelopeStoreCodec {
    async fn encode(&mut self, envelope: ChitchatEnvelope) -> Result<Bytes, CodecError> {
        let (envelope, bytes) = match self.repeated_message_size(&envelope) {
            Some(bytes) => (envelope, bytes),
            None => self.weigh(envelope).await?,
        };
        let bytes = bytes.max(TICKET_BYTES);
        let ticket = self.handover.leave(envelope, bytes);
        self.last = Some(StoredEnvelope { ticket, bytes });
        let mut message = BytesMut::zeroed(bytes);
        message[..TICKET_BYTES].copy_from_slice(&ticket.to_be_bytes());
        Ok(message.freeze())
    }

    async fn decode(&mut self, message: Bytes) -> Result<ChitchatEnvelope, CodecError> {
        let (ticket, padding) = message.split_first_chunk::<TICKET_BYTES>().ok_or(CodecError::Malformed)?;
        if padding.iter().any(|byte| *byte != 0) {
            return Err(CodecError::Malformed);
        }
        self.handover.fetch(u64::from_be_bytes(*ticket), message.len()).ok_or(CodecError::Malformed)
    }
}

impl EnvelopeStoreCodec {
    /// Returns the size of the encoding if `envelope` equals the last one: in one round, chitchat sends
    /// the same request to several peers.
    fn repeated_message_size(&self, envelope: &ChitchatEnvelope) -> Option<usize> {
        let StoredEnvelope { ticket, bytes } = self.last?;
        self.handover.table.lock().holds(ticket, envelope).then_some(bytes)
    }

    async fn weigh(&mut self, envelope: ChitchatEnvelope) -> Result<(ChitchatEnvelope, usize), CodecError> {
        // The scale is taken out while in use, so that a cancelled call does not leave messages in its
        // sockets.
        let mut scale = match self.scale.take() {
            Some(scale) => scale,
            None => EncodingMeter::new().await.ok_or(CodecError::Malformed)?,
        };
        let weighed = scale.weigh(envelope).await.ok_or(CodecError::Malformed)?;
        self.scale = Some(scale);
        Ok(weighed)
    }
}

#[derive(Debug, Default)]
struct Table {
    next: u64,
    carried: MessageTotals,
    envelopes: BTreeMap<u64, (usize, ChitchatEnvelope)>,
}

impl Table {
    fn leave(&mut self, envelope: ChitchatEnvelope, bytes: usize) -> u64 {
        let ticket = self.next;
        self.next += 1;
        self.carried.messages += 1;
        self.carried.bytes += bytes as u64;
        self.envelopes.insert(ticket, (bytes, envelope));
        if self.envelopes.len() > ENVELOPES_HELD_MAX {
            self.envelopes.pop_first();
        }
        ticket
    }

    fn holds(&self, ticket: u64, envelope: &ChitchatEnvelope) -> bool {
        self.envelopes.get(&ticket).is_some_and(|(_, held)| held == envelope)
    }

    fn fetch(&mut self, ticket: u64, bytes: usize) -> Option<ChitchatEnvelope> {
        if self.envelopes.get(&ticket)?.0 != bytes {
            return None;
        }
        self.envelopes.remove(&ticket).map(|(_, envelope)| envelope)
    }
}

/// Measures the size of an envelope's encoding with chitchat's transport for tests, which encodes,
/// decodes and counts.
struct EncodingMeter {
    from: Box<dyn Socket>,
    to: Box<dyn Socket>,
    address: SocketAddr,
    /// The size of the header of every message.
    head_bytes: usize,
}

impl EncodingMeter {
    async fn new() -> Option<Self> {
        let transport = ChannelTransport::with_mtu(MESSAGE_BYTES_MAX);
        let any = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let from = transport.open(any).await.ok()?;
        let to = transport.open(any).await.ok()?;
        let address = to.local_addr().ok()?;
        let mut scale = Self { from, to, address, head_bytes: 0 };
        let bodiless =
            ChitchatEnvelope { version: ProtocolVersion::V1, message: ChitchatMessage::BadCluster };
        scale.head_bytes = scale.encoded(bodiless).await?.1;
        Some(scale)
    }

    async fn weigh(&mut self, envelope: ChitchatEnvelope) -> Option<(ChitchatEnvelope, usize)> {
        match &envelope.message {
            // A delta provides its encoded size.
            ChitchatMessage::Ack { delta } => {
                let bytes = self.head_bytes + delta.serialized_len();
                (bytes <= MESSAGE_BYTES_MAX).then_some((envelope, bytes))
            }
            _ => self.encoded(envelope).await,
        }
    }

    async fn encoded(&mut self, envelope: ChitchatEnvelope) -> Option<(ChitchatEnvelope, usize)> {
        self.from.send(self.address, envelope).await.ok()?;
        let outcome = self.to.recv().await.ok()?;
        Some((outcome.envelope, outcome.num_bytes_received))
    }
}

const TICKET_BYTES: usize = size_of::<u64>();
/// Enough for every node of the largest simulation to have an exchange in progress. Above it, the oldest
/// are dropped.
const ENVELOPES_HELD_MAX: usize = 16 * 1024;

#[cfg(test)]
mod tests;
