//! The interface to the transport of gossip: two bounded queues, whose other ends the mesh serves.

use std::net::SocketAddr;

use bytes::Bytes;
use graticule_gossip_core::NodeName;
use tokio::sync::mpsc;

/// Gossip's ends of the queues to and from peers.
///
/// Gossip never waits for the carrier: if `outbound` is full, a message is dropped and counted, and
/// chitchat sends its contents again within an interval or two. The carrier, in turn, should drop
/// messages rather than wait when `inbound` is full. If a queue is closed, gossip continues without
/// sending or receiving.
#[derive(Debug)]
pub struct Carrier {
    /// To peers.
    pub outbound: mpsc::Sender<Outbound>,
    /// From peers.
    pub inbound: mpsc::Receiver<Inbound>,
}

/// A message to a peer.
#[derive(Debug, Clone)]
pub struct Outbound {
    /// The peer's advertised base address, as
    /// [`MeshAddress::base`](graticule_gossip_core::MeshAddress::base). It is not verified: a hostile
    /// member can announce any address, and the carrier decides whether to dial it.
    pub to: SocketAddr,
    /// Whether the message begins an exchange, so that any other peer can take it as well.
    pub is_opening: bool,
    /// At most [`MESSAGE_BYTES_MAX`] bytes.
    pub message: Bytes,
}

/// A message from a peer.
#[derive(Debug, Clone)]
pub struct Inbound {
    /// The peer's advertised base address: the one at which it was dialled, or which it reported in its
    /// tunnel. Replies are sent to it.
    pub from: SocketAddr,
    /// The name in the peer's certificate.
    pub node: NodeName,
    /// At most [`MESSAGE_BYTES_MAX`] bytes; a longer one is dropped.
    pub message: Bytes,
}

/// The maximum length of a message: chitchat's own limit, the largest payload of an IPv4 datagram.
pub const MESSAGE_BYTES_MAX: usize = 65_507;
