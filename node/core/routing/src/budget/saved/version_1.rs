//! Reads version 1 of the saved buckets, in which each node had its own hashes of clients, and a share of a tenant's bucket.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use graticule_node_atomics::{Moment, Quota};
use graticule_node_policy::document::Canonical;
use graticule_node_policy::policy::Budget;

use crate::budget::Budgets;
use crate::budget::clients::ClientId;
use crate::budget::levels::lower;
use crate::budget::limiter::Limiter;

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Version1 {
    /// The time until each bucket is full. From the highest bit, a key has 23 bits of the budget's hash, one that is set for
    /// an address, and 40 bits of the client's hash.
    clients: BTreeMap<u64, Duration>,
    /// By the hash of the budget's key.
    shares: BTreeMap<u64, Share>,
}

/// A node's share of a tenant's bucket.
#[derive(Debug, Clone, Copy, PartialEq)]
struct Share {
    tokens: f64,
    per_second: f64,
}

impl Version1 {
    /// Decodes what follows the header, and refills the buckets for `elapsed`.
    pub(super) fn decode(body: &[u8], elapsed: Duration) -> Option<Self> {
        let words: Vec<_> = body.as_chunks().0.iter().copied().map(u64::from_be_bytes).collect();
        let ([clients, shares], entries) = words.split_first_chunk()?;
        if clients.saturating_mul(2).saturating_add(shares.saturating_mul(3)) != entries.len() as u64 {
            return None;
        }
        let (clients, shares) = entries.split_at(2 * *clients as usize);
        let clients =
            clients.as_chunks().0.iter().filter_map(|[key, full_in]| {
                Some((*key, Duration::from_micros(*full_in).checked_sub(elapsed)?))
            });
        let shares = shares.as_chunks().0.iter().map(|[name, tokens, per_second]| {
            let per_second = f64::from_bits(*per_second);
            let tokens = f64::from_bits(*tokens) + per_second * elapsed.as_secs_f64();
            (*name, Share { tokens, per_second })
        });
        Some(Self { clients: clients.collect(), shares: shares.collect() })
    }

    pub(super) fn restore(&self, budgets: &Budgets, now: Moment) {
        for limiter in budgets.all() {
            if let Some(hasher) = hasher_of(limiter) {
                let first = hasher.finish() & !(ADDRESS_BIT | CLIENT_MASK);
                for (key, full_in) in self.clients.range(first..=first | ADDRESS_BIT | CLIENT_MASK) {
                    lower(limiter, ClientId::of_version_1(*key, key & ADDRESS_BIT != 0), *full_in, now);
                    look_for_clients(limiter);
                }
            } else if let Some(quota) = former_quota(&limiter.budget)
                && let Some(share) = self.shares.get(&hash_of_name(limiter.key.as_str()))
            {
                // The node had the same part of the burst as of the rate. What other nodes had spent is unknown.
                let per_second = quota.rate.per_second();
                let spent = f64::from(quota.burst) * (share.per_second / per_second).min(1.0) - share.tokens;
                let full_in = Duration::try_from_secs_f64(spent / per_second).unwrap_or_default();
                lower(limiter, ClientId::TENANT, full_in, now);
            }
        }
    }
}

/// Makes the requests of a limiter look for a bucket of version 1.
pub(super) fn look_for_clients(limiter: &Limiter) {
    if let Some((buckets, hasher)) = limiter.buckets().zip(hasher_of(limiter)) {
        buckets.version_1.get_or_init(|| Box::new(hasher));
    }
}

pub(super) fn hash_of_name(name: &str) -> u64 {
    let sum = Canonical::default().bytes(name.as_bytes()).digest().0;
    u64::from_be_bytes(std::array::from_fn(|at| sum[at]))
}

/// Returns a hasher that has hashed all about a client's bucket except the client; `None` if clients have no buckets.
fn hasher_of(limiter: &Limiter) -> Option<DefaultHasher> {
    let mut hasher = DefaultHasher::new();
    let quota = limiter.budget.limit.per_client().and(former_quota(&limiter.budget))?;
    (limiter.node.seed, &limiter.key, quota).hash(&mut hasher);
    if limiter.budget.is_for_models() {
        limiter.budget.unit.hash(&mut hasher);
    }
    Some(hasher)
}

/// Returns the rate and burst that a budget had in the releases with version 1.
fn former_quota(budget: &Budget) -> Option<Quota> {
    budget.limit.bucket().map(|quota| Quota { burst: budget.former_burst.unwrap_or(quota.burst), ..quota })
}

const ADDRESS_BIT: u64 = 1 << 40;
const CLIENT_MASK: u64 = ADDRESS_BIT - 1;
