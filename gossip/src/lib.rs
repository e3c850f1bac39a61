//! Runs chitchat over the mesh and publishes the view.
//!
//! The view is not verified. It is used to find nodes, compare versions and display the fleet, never for
//! routing. The mesh provides a [`Carrier`], which transfers messages through authenticated tunnels and
//! reports the certificate of each sender. This only proves that a member of the mesh sent the message:
//! chitchat's messages contain data of many nodes and have no signatures, so a member can forge the data
//! of others. Detectable forgeries are rejected: messages of another mesh, and announced addresses from
//! which only other certificates send (see [`GossipConfig`] for further limits).
//!
//! Remote data can make chitchat's task panic. It is then restarted with a newer generation, and the
//! last view remains available.
//!
//! In production, [`LoopbackCodec`] encodes messages. In simulations, messages have the same size, and
//! are subject to the delays and losses of the simulated network, but contain only a ticket:
//! [`EnvelopeStore`] passes the envelopes in memory.

mod carrier;
mod codec;
mod config;
mod detection_pause;
mod driver;
mod gossip;
mod gossip_interval;
mod handover_codec;
mod heartbeats;
mod loopback_codec;
mod message_counters;
mod panics;
mod pump;
mod senders;
mod session;
mod transport;
mod view_builder;

pub use carrier::{Carrier, Inbound, MESSAGE_BYTES_MAX, Outbound};
pub use codec::{Codec, CodecError};
pub use config::{GossipConfig, Timing};
pub use gossip::{Gossip, GossipError};
pub use handover_codec::{EnvelopeStore, EnvelopeStoreCodec, MessageTotals};
pub use loopback_codec::LoopbackCodec;
pub use message_counters::Counters;
