//! Remembers verified tokens, so that only the first request with a token pays for its signature.

use std::rc::Rc;

use super::token::{TokenError, VerifiedToken};
use crate::policy::{Digest, Gate};

/// A set-associative cache of one worker. It takes no memory until the first token is verified.
///
/// Tokens are compared whole, because hashing one would cost more than all other request policies together.
#[derive(Debug, Default)]
pub struct TokenCache {
    /// The entries of each set, the most recently used first.
    sets: Vec<Vec<Entry>>,
}

#[derive(Debug)]
struct Entry {
    token: Box<[u8]>,
    gate: Digest,
    keys_version: u64,
    verified: Rc<VerifiedToken>,
}

impl TokenCache {
    /// The maximum number of tokens.
    pub const TOKENS_MAX: usize = SETS * WAYS;

    /// Returns the token if it has been verified for an equal gate and the same version of the fetched keys.
    /// Otherwise calls `verify`, and remembers a success.
    pub fn get_or_verify(
        &mut self,
        gate: &Gate,
        keys_version: u64,
        token: &[u8],
        verify: impl FnOnce() -> Result<VerifiedToken, TokenError>,
    ) -> Result<Rc<VerifiedToken>, TokenError> {
        let is_wanted = |entry: &Entry| entry.gate == gate.digest && is_equal(&entry.token, token);
        if let Some(set) = self.sets.get_mut(set_of(token))
            && let Some(at) = set.iter().position(is_wanted)
        {
            if set[at].keys_version == keys_version {
                set[..=at].rotate_right(1);
                return Ok(Rc::clone(&set[0].verified));
            }
            set.remove(at);
        }
        let verified = Rc::new(verify()?);
        self.sets.resize_with(SETS, Vec::new);
        let set = &mut self.sets[set_of(token)];
        set.truncate(WAYS - 1);
        set.insert(
            0,
            Entry { token: token.into(), gate: gate.digest, keys_version, verified: Rc::clone(&verified) },
        );
        Ok(verified)
    }
}

/// Selects a set by the end of the signature, which is as good as random in every token that is stored.
fn set_of(token: &[u8]) -> usize {
    let end = token.last_chunk().copied().map_or(0, u64::from_le_bytes);
    (end.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) as usize % SETS
}

/// Compares all bytes, so that the time does not tell how much of a guessed token is right.
fn is_equal(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len()
        && std::hint::black_box(one.iter().zip(other).fold(0, |bits, (a, b)| bits | (a ^ b))) == 0
}

const SETS: usize = 1_024;
const WAYS: usize = 4;
