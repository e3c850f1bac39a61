//! Remembers verified credentials, so that only the first request with one pays for its signature or digest.

use crate::policy::{Digest, Gate};

/// A set-associative cache of one worker. It takes no memory until the first credential is verified.
///
/// Credentials are compared whole, because hashing one would cost more than all other request policies together.
#[derive(Debug)]
pub struct CredentialCache<T> {
    /// The entries of each set, the most recently used first.
    sets: Vec<Vec<Entry<T>>>,
}

#[derive(Debug)]
struct Entry<T> {
    credential: Box<[u8]>,
    gate: Digest,
    keys_version: u64,
    verified: T,
}

impl<T> Default for CredentialCache<T> {
    fn default() -> Self {
        Self { sets: Vec::new() }
    }
}

impl<T: Clone> CredentialCache<T> {
    /// The maximum number of credentials.
    pub const CREDENTIALS_MAX: usize = SETS * WAYS;

    /// Returns the result for a credential that has been verified for an equal gate and the same version of the
    /// fetched keys. Otherwise calls `verify`, and remembers a success.
    pub fn get_or_verify<E>(
        &mut self,
        gate: &Gate,
        keys_version: u64,
        credential: &[u8],
        verify: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        let is_wanted =
            |entry: &Entry<T>| entry.gate == gate.digest && is_equal(&entry.credential, credential);
        if let Some(set) = self.sets.get_mut(set_of(credential))
            && let Some(at) = set.iter().position(is_wanted)
        {
            if set[at].keys_version == keys_version {
                if at > 0 {
                    set[..=at].rotate_right(1);
                }
                return Ok(set[0].verified.clone());
            }
            set.remove(at);
        }
        let verified = verify()?;
        self.insert(Entry {
            credential: credential.into(),
            gate: gate.digest,
            keys_version,
            verified: verified.clone(),
        });
        Ok(verified)
    }

    /// Adds an entry, and evicts the least recently used one if its set is full.
    fn insert(&mut self, entry: Entry<T>) {
        self.sets.resize_with(SETS, Vec::new);
        let set = &mut self.sets[set_of(&entry.credential)];
        set.truncate(WAYS - 1);
        set.insert(0, entry);
    }
}

/// Selects a set by the end of a key or signature, which is as good as random.
fn set_of(credential: &[u8]) -> usize {
    let end = credential.last_chunk().copied().map_or(0, u64::from_le_bytes);
    (end.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % SETS
}

/// Compares the secret ends in constant time, so that the time does not tell how much of a guess is right.
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    let start = one.len().saturating_sub(SECRET_BYTES);
    let differences = || one[start..].iter().zip(&other[start..]).fold(0, |bits, (a, b)| bits | (a ^ b));
    one.len() == other.len() && std::hint::black_box(differences()) == 0 && one[..start] == other[..start]
}

const SETS: usize = 1_024;
const WAYS: usize = 4;
/// A client that knows this much of the end of a credential has nothing left to guess.
const SECRET_BYTES: usize = 64;
