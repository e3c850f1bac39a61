//! SHA-256, for the digests of keys and the fingerprints of bodies.

use aws_lc_rs::digest::{Context, SHA256};

/// The hash of bytes that arrive in pieces.
pub struct Sha256(Context);

impl Sha256 {
    pub fn digest(bytes: impl AsRef<[u8]>) -> [u8; 32] {
        let mut hash = Self::default();
        hash.update(bytes.as_ref());
        hash.finish()
    }

    /// Returns the hash in hexadecimal digits, as documents list keys.
    pub fn hex(bytes: impl AsRef<[u8]>) -> String {
        Self::digest(bytes).map(|byte| format!("{byte:02x}")).concat()
    }

    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    pub fn finish(self) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("32 bytes")
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}
