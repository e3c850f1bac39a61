//! Remembers verified credentials, so that only the first request with one pays for its signature or digest.

use aws_lc_rs::digest::{SHA256, digest};

use crate::policy::{Digest, Gate};

/// A set-associative cache of one worker. It takes no memory until the first credential is verified.
///
/// Credentials are compared whole, because hashing one would cost more than all other request policies together.
/// Only those above 8 KiB are kept as digests, which bounds the memory.
#[derive(Debug)]
pub struct CredentialCache<T> {
    /// The entries of each set, the most recently used first.
    sets: Vec<Vec<Entry<T>>>,
}

#[derive(Debug)]
struct Entry<T> {
    credential: Box<[u8]>,
    is_digest: bool,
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
        let is_digest = credential.len() > WHOLE_BYTES_MAX;
        let hashed;
        let credential = if is_digest {
            hashed = digest(&SHA256, credential);
            hashed.as_ref()
        } else {
            credential
        };
        let is_match = |entry: &Entry<T>| {
            entry.gate == gate.digest
                && entry.is_digest == is_digest
                && is_equal(&entry.credential, credential)
        };
        if let Some(set) = self.sets.get_mut(set_of(credential))
            && let Some(at) = set.iter().position(is_match)
        {
            if set[at].keys_version != keys_version {
                let verified = verify().inspect_err(|_| drop(set.remove(at)))?;
                set[at].verified = verified;
                set[at].keys_version = keys_version;
            }
            if at > 0 {
                set[..=at].rotate_right(1);
            }
            return Ok(set[0].verified.clone());
        }
        let verified = verify()?;
        self.insert(Entry {
            credential: credential.into(),
            is_digest,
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
const WHOLE_BYTES_MAX: usize = 8 * 1024;
/// A client that knows this much of the end of a credential has nothing left to guess.
const SECRET_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::document::testing::gate;

    /// Returns a credential that differs from the others only at its beginning, so that all are in one set.
    fn colliding(number: u8) -> Vec<u8> {
        [&[number][..], &[b'x'; 100]].concat()
    }

    #[test]
    fn invalid_credentials_take_no_memory() {
        let gate = gate("compression = true");
        let mut cache = CredentialCache::<()>::default();
        assert_eq!(cache.get_or_verify(&gate, 0, b"guess", || Err("invalid")), Err("invalid"));
        assert_eq!(cache.sets.capacity(), 0);
    }

    #[test]
    fn large_credential_is_remembered_by_a_digest_that_is_no_credential_itself() {
        let gate = gate("compression = true");
        let mut cache = CredentialCache::default();
        let large = vec![b'x'; 4 * WHOLE_BYTES_MAX];
        assert_eq!(cache.get_or_verify(&gate, 0, &large, || Ok::<_, ()>(7)), Ok(7));
        assert_eq!(cache.get_or_verify(&gate, 0, &large, || Err(())), Ok(7));
        let stored = cache.sets.iter().flatten().next().unwrap().credential.clone();
        assert_eq!(stored.len(), 32);
        assert_eq!(cache.get_or_verify(&gate, 0, &stored, || Err(())), Err(()));
    }

    #[test]
    fn credential_that_new_keys_reject_is_forgotten() {
        let gate = gate("compression = true");
        let mut cache = CredentialCache::default();
        assert_eq!(cache.get_or_verify(&gate, 1, b"token", || Ok::<_, &str>(7)), Ok(7));
        for keys_version in [2, 1] {
            assert_eq!(
                cache.get_or_verify(&gate, keys_version, b"token", || Err("withdrawn")),
                Err("withdrawn")
            );
        }
    }

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn set_behaves_like_a_list_of_the_most_recently_used(
            requests in prop::collection::vec((0..7_u8, any::<bool>()), 0..60),
        ) {
            let gate = gate("compression = true");
            let mut cache = CredentialCache::default();
            let mut recent = Vec::new();
            for (number, is_valid) in requests {
                let result = cache.get_or_verify(&gate, 0, &colliding(number), || is_valid.then_some(number).ok_or(()));
                prop_assert_eq!(result.ok(), (is_valid || recent.contains(&number)).then_some(number));
                if result.is_ok() {
                    recent.retain(|other| *other != number);
                    recent.insert(0, number);
                    recent.truncate(WAYS);
                }
            }
        }

        #[test]
        fn comparison_notices_every_changed_bit_and_length(
            credential in prop::collection::vec(any::<u8>(), 1..200),
            at: prop::sample::Index,
            bit in 0..8_u8,
        ) {
            let at = at.index(credential.len());
            let mut other = credential.clone();
            prop_assert!(is_equal(&credential, &other));
            prop_assert!(!is_equal(&credential, &other[..at]) && !is_equal(&other[..at], &credential));
            other[at] ^= 1 << bit;
            prop_assert!(!is_equal(&credential, &other));
        }
    }
}
