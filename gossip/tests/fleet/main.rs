//! Gossip in a fleet whose nodes fail, restart, or are hostile.

#![expect(clippy::unwrap_used, reason = "a panic fails the test")]

mod cluster;
mod hostile;
mod mesh;
