//! The targets that requests avoid for a while.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use arc_swap::ArcSwap;
use graticule_node_base::Moment;
use graticule_node_routing::providers::PermittedTarget;
use http::HeaderValue;

#[derive(Debug, Default)]
pub struct Rests(ArcSwap<BTreeMap<RestId, Rest>>);

/// One model of one provider with one key, which is what providers limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RestId(u64);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rest {
    pub until: Moment,
    pub cause: RestCause,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestCause {
    /// It has responded with 429 and `Retry-After`, and gets no requests.
    RateLimited,
    /// The same with another status.
    Unavailable,
    /// A connection has timed out, so it is tried last.
    Silent,
}

impl RestId {
    pub fn of(permitted: PermittedTarget<'_>, key: Option<&HeaderValue>) -> Self {
        let mut hasher = DefaultHasher::new();
        (permitted.provider.tag, &permitted.target.model, key).hash(&mut hasher);
        Self(hasher.finish())
    }
}

impl Rests {
    pub fn get(&self, id: RestId, now: Moment) -> Option<Rest> {
        self.0.load().get(&id).copied().filter(|rest| rest.until > now)
    }

    pub fn begin(&self, id: RestId, rest: Rest, now: Moment) {
        self.0.rcu(|rests| {
            let current = rests.iter().filter(|(_, other)| other.until > now).take(RESTS_MAX - 1);
            current.map(|(id, other)| (*id, *other)).chain([(id, rest)]).collect::<BTreeMap<_, _>>()
        });
    }
}

const RESTS_MAX: usize = 1_024;
