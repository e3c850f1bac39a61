//! Keyed hashes, which stand for the parts of requests that select a response.

use siphasher::sip128::SipHasher13;
use smallvec::SmallVec;

/// A random key that never leaves the process, so that no client can construct two requests with one hash.
#[derive(Debug, Clone, Copy)]
pub struct Secret(pub [u64; 2]);

pub(crate) type Digest = [u64; 2];

/// The input of a hash. Each part ends with a line feed, which no URL or header can contain.
#[derive(Default)]
pub(crate) struct Parts(SmallVec<[u8; 256]>);

impl Parts {
    pub(crate) fn push(&mut self, part: &[u8]) {
        self.0.extend_from_slice(part);
        self.0.push(b'\n');
    }

    /// Adds a part that needs no end, because its length is fixed.
    pub(crate) fn push_digest(&mut self, digest: Digest) {
        self.0.extend_from_slice(digest.map(u64::to_le_bytes).as_flattened());
    }

    pub(crate) fn digest(&self, Secret([first, second]): Secret) -> Digest {
        let hash = SipHasher13::new_with_keys(first, second).hash(&self.0);
        [hash.h1, hash.h2]
    }
}
