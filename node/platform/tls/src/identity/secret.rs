//! Keys for QUIC endpoints that only this node can derive, and that stay the same across restarts.

use aws_lc_rs::hmac;

/// A secret derived from a node's private key. The key cannot be computed from it.
#[derive(Clone)]
pub struct TunnelSecret(hmac::Key);

impl TunnelSecret {
    /// Derives the secret from a private key in DER format.
    pub(super) fn of(private_key: &[u8]) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA256, private_key);
        Self(hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&key, PURPOSE).as_ref()))
    }

    /// Returns the key for stateless reset tokens of the endpoint on this UDP port. With it, a restarted
    /// node can reset the connections from before the restart.
    pub fn reset_key(&self, port: u16) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.derived(b"stateless reset", port).as_ref())
    }

    /// Like [`reset_key`](Self::reset_key), for the clients of a worker. With a common key, one worker could be made to
    /// reveal the token that resets a connection of another.
    pub fn client_reset_key(&self, worker: u8) -> hmac::Key {
        hmac::Key::new(hmac::HMAC_SHA256, self.derived(b"client reset", worker.into()).as_ref())
    }

    /// Returns the key for connection ids of the endpoint on this UDP port. With it, a restarted node
    /// recognises the connections from before the restart.
    pub fn connection_id_key(&self, port: u16) -> u64 {
        let derived = self.derived(b"connection id", port);
        derived.as_ref().iter().take(8).fold(0, |key, byte| key << 8 | u64::from(*byte))
    }

    fn derived(&self, purpose: &[u8], port: u16) -> hmac::Tag {
        hmac::sign(&self.0, &[purpose, &port.to_be_bytes()].concat())
    }
}

impl std::fmt::Debug for TunnelSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TunnelSecret")
    }
}

const PURPOSE: &[u8] = b"graticule tunnel secret 1";

#[cfg(test)]
mod tests {
    use super::*;

    fn token(secret: &TunnelSecret, port: u16) -> Vec<u8> {
        hmac::sign(&secret.reset_key(port), b"a connection").as_ref().to_vec()
    }

    #[test]
    fn derived_keys_depend_on_private_key_and_port() {
        let node = TunnelSecret::of(b"key");
        let again = TunnelSecret::of(b"key");
        let other = TunnelSecret::of(b"other");
        assert_eq!(token(&node, 7_400), token(&again, 7_400));
        assert_eq!(node.connection_id_key(7_400), again.connection_id_key(7_400));
        for (secret, port) in [(&node, 7_401), (&other, 7_400)] {
            assert_ne!(token(secret, port), token(&node, 7_400));
            assert_ne!(secret.connection_id_key(port), node.connection_id_key(7_400));
        }
    }

    #[test]
    fn debug_output_does_not_contain_secret() {
        assert_eq!(format!("{:?}", TunnelSecret::of(b"key")), "TunnelSecret");
    }
}
