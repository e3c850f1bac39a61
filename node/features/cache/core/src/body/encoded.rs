//! The compressed copies of a stored body, and when each is worth making.
//!
//! A copy belongs to the body and has no headers. So it survives a revalidation, and goes with the body in a purge.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use arc_swap::ArcSwapOption;

use super::Body;

/// A stored body in one encoding.
#[derive(Debug, Default)]
pub struct Encoded {
    copy: ArcSwapOption<Body>,
    /// It stops at [`THOROUGH_HITS_MIN`], so that workers do not contend for it.
    hits: AtomicU8,
    /// The highest [`Effort`] that has been claimed, or 0.
    claimed: AtomicU8,
}

/// How much CPU time is spent on compressing a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effort {
    /// As much as for a response that is sent once.
    Quick = 1,
    /// About five times as much.
    Thorough,
}

impl Encoded {
    /// Longer bodies get no copies, because each would occupy a thread for seconds.
    pub const BODY_BYTES_MAX: usize = 8 << 20;

    pub fn copy(&self) -> Option<Arc<Body>> {
        self.copy.load_full()
    }

    /// Counts a response in this encoding. Returns the effort for a new copy, if one is due that no one has claimed.
    pub fn count_hit(&self) -> Option<Effort> {
        let next = |hits: u8| (hits < THOROUGH_HITS_MIN).then(|| hits + 1);
        let is_popular = self.hits.try_update(Ordering::Relaxed, Ordering::Relaxed, next).is_err();
        let effort = if is_popular { Effort::Thorough } else { Effort::Quick };
        (self.claimed.load(Ordering::Relaxed) < effort as u8).then_some(effort)
    }

    /// Returns whether the caller is the one that makes the copy with this effort.
    pub fn claim(&self, effort: Effort) -> bool {
        self.claimed.fetch_max(effort as u8, Ordering::Relaxed) < effort as u8
    }

    /// Only the store may call this, because the weight of its entries changes.
    pub(crate) fn replace(&self, copy: Arc<Body>) {
        self.copy.store(Some(copy));
    }
}

/// After so many responses in one encoding, a body is likely to be sent often enough to repay a better level.
const THOROUGH_HITS_MIN: u8 = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_copy_is_due_until_one_request_claims_it() {
        let encoded = Encoded::default();
        assert_eq!([encoded.count_hit(), encoded.count_hit()], [Some(Effort::Quick); 2]);
        assert_eq!([encoded.claim(Effort::Quick), encoded.claim(Effort::Quick)], [true, false]);
        assert!((2..THOROUGH_HITS_MIN).all(|_| encoded.count_hit().is_none()));
        assert_eq!(encoded.count_hit(), Some(Effort::Thorough));
        assert_eq!([encoded.claim(Effort::Thorough), encoded.claim(Effort::Quick)], [true, false]);
        assert!((0..1_000).all(|_| encoded.count_hit().is_none()));
    }
}
