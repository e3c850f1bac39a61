//! The interface of codecs for chitchat's messages.

use std::io;

use async_trait::async_trait;
use bytes::Bytes;
use chitchat::ChitchatEnvelope;

/// Encodes and decodes envelopes. Chitchat's own codec is private.
///
/// Either call may be cancelled at any point, and the next call must still work.
#[async_trait]
pub trait Codec: Send {
    /// Encodes `envelope` as at most [`MESSAGE_BYTES_MAX`](crate::MESSAGE_BYTES_MAX) bytes.
    async fn encode(&mut self, envelope: ChitchatEnvelope) -> Result<Bytes, CodecError>;

    /// Decodes `message`, which is untrusted.
    async fn decode(&mut self, message: Bytes) -> Result<ChitchatEnvelope, CodecError>;
}

/// An error for one message. Later messages are not affected.
#[derive(Debug, thiserror::Error)]
pub enum CodecError {
    /// The bytes are not a valid message, or the envelope has no valid encoding. A retry fails too.
    #[error("malformed gossip message")]
    Malformed,
    /// The codec failed because of a local I/O error. A retry may succeed.
    #[error("the gossip codec failed: {0}")]
    Failed(#[from] io::Error),
}
