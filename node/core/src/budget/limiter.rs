//! One budget with its state at this node.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::mem::discriminant;
use std::sync::Arc;

use super::key::BudgetKey;
use super::meter::Meter;
use crate::policy::{Budget, BudgetLimit, ConsumerName};
use crate::slots::ClientKey;

/// Enforces one version of a budget.
#[derive(Debug)]
pub struct Limiter {
    /// The names of tenant and budget.
    pub key: BudgetKey,
    /// The budget.
    pub budget: Budget,
    /// The value of the header `RateLimit-Policy`.
    pub policy_header: Box<str>,
    /// Tokens and counters, which outlast changes of the limit.
    pub meter: Arc<Meter>,
    /// Has hashed everything about a client's bucket except the client.
    hasher: DefaultHasher,
}

impl Limiter {
    pub(super) fn new(key: BudgetKey, budget: &Budget, previous: Option<&Self>, seed: u64) -> Self {
        let previous =
            previous.filter(|previous| discriminant(&previous.budget.limit) == discriminant(&budget.limit));
        let meter = previous
            .map_or_else(|| Arc::new(Meter::new(budget.limit)), |previous| Arc::clone(&previous.meter));
        let mut hasher = DefaultHasher::new();
        // A client's bucket is stored as a time, which has another meaning under another quota.
        if let Some(quota) = budget.limit.per_client() {
            (seed, &key, quota).hash(&mut hasher);
        }
        Self { key, budget: budget.clone(), policy_header: policy_header(budget).into(), meter, hasher }
    }

    /// Returns the key of a client's bucket.
    pub(super) fn bucket_of(&self, client: ClientKey, consumer: Option<&ConsumerName>) -> u64 {
        let mut hasher = self.hasher.clone();
        match consumer.filter(|_| matches!(self.budget.limit, BudgetLimit::PerConsumer(_))) {
            Some(consumer) => consumer.hash(&mut hasher),
            None => client.hash(&mut hasher),
        }
        hasher.finish()
    }
}

/// Describes a budget as in draft-ietf-httpapi-ratelimit-headers.
fn policy_header(Budget { name, limit, .. }: &Budget) -> String {
    match limit {
        BudgetLimit::Fleet { quota, .. }
        | BudgetLimit::PerAddress(quota)
        | BudgetLimit::PerConsumer(quota) => {
            format!("\"{name}\";q={};w={}", quota.rate.requests(), quota.rate.seconds())
        }
        BudgetLimit::InFlight(requests) => format!("\"{name}\";q={requests};qu=\"concurrent-requests\""),
    }
}
