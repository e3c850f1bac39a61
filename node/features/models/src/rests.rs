//! The targets that requests avoid for a while.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use arc_swap::ArcSwap;
use graticule_node_policy::policy::TenantId;
use graticule_node_routing::providers::PermittedTarget;
use graticule_node_shared::Moment;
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
    /// It has responded with 429 and `Retry-After`, and gets no requests of that tenant. Providers also respond so to a
    /// single request that exceeds their limit, with which one tenant could switch a model off for all.
    RateLimited,
    /// It has responded with another status and `Retry-After`, and gets no requests.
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

    /// Returns the id for the requests of one tenant.
    fn of_tenant(self, tenant: &TenantId) -> Self {
        let mut hasher = DefaultHasher::new();
        (self.0, tenant).hash(&mut hasher);
        Self(hasher.finish())
    }
}

impl Rests {
    /// Returns the rest that applies to a request of `tenant`.
    pub fn get(&self, id: RestId, tenant: &TenantId, now: Moment) -> Option<Rest> {
        let rests = self.0.load();
        let current = |id| rests.get(&id).copied().filter(|rest| rest.until > now);
        if rests.is_empty() { None } else { current(id.of_tenant(tenant)).or_else(|| current(id)) }
    }

    /// Begins a rest that a request of `tenant` has caused.
    pub fn begin(&self, id: RestId, tenant: &TenantId, rest: Rest, now: Moment) {
        let id = if rest.cause == RestCause::RateLimited { id.of_tenant(tenant) } else { id };
        self.0.rcu(|rests| {
            let current = rests.iter().filter(|(_, other)| other.until > now).take(RESTS_MAX - 1);
            current.map(|(id, other)| (*id, *other)).chain([(id, rest)]).collect::<BTreeMap<_, _>>()
        });
    }
}

const RESTS_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_rests_a_target_for_one_tenant_and_an_outage_for_all() {
        let [causing, other] = ["a", "b"].map(|id| id.parse::<TenantId>().unwrap());
        let [now, until] = [1_000, 2_000].map(Moment::from_millis);
        for (cause, is_shared) in [(RestCause::RateLimited, false), (RestCause::Unavailable, true)] {
            let rests = Rests::default();
            let rest = Rest { until, cause };
            rests.begin(RestId(7), &causing, rest, now);
            assert_eq!(rests.get(RestId(7), &causing, now), Some(rest));
            assert_eq!(rests.get(RestId(7), &other, now).is_some(), is_shared);
            assert_eq!(rests.get(RestId(7), &causing, until), None);
        }
    }
}
