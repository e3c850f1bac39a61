//! Short digests, by which nodes compare parts of their documents.

use crate::policy::Digest;

/// The first 128 bits of a digest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(pub(super) u128);

impl Fingerprint {
    /// Returns the fingerprint of a digest.
    pub fn of(digest: Digest) -> Self {
        Self(digest.0.first_chunk().copied().map_or(0, u128::from_be_bytes))
    }
}
