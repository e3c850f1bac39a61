//! Tracks when a node has last confirmed that its documents are current. A tenant with `unconfirmed_max` may be served only
//! for that long afterwards; this module calls that duration the tenant's limit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_policy::policy::{Tenant, TenantId};

/// The times at which a node that uses the history has last confirmed its documents. They do not outlast a restart.
#[derive(Debug, Clone, Default)]
pub struct Confirmations {
    /// When the node had all that a majority of the voters had committed.
    by_leader: Option<Moment>,
    /// When the limits of tenants begin.
    latest: Option<Moment>,
    /// The earlier times of tenants whose current documents the node refuses.
    refused: BTreeMap<TenantId, Option<Moment>>,
}

impl Confirmations {
    /// Returns the state after a confirmation that the node uses all that was committed before `at`, except for the
    /// documents of the `refused` tenants.
    pub fn confirmed(&self, at: Moment, refused: impl IntoIterator<Item = TenantId>) -> Self {
        let with_time = |id: TenantId| {
            let confirmed_at = self.confirmed_at(&id);
            (id, confirmed_at)
        };
        Self {
            by_leader: self.by_leader.max(Some(at)),
            latest: self.latest.max(Some(at)),
            refused: refused.into_iter().map(with_time).collect(),
        }
    }

    /// Returns the state of a node that asks for no confirmations, because no tenant has a limit `now`. The first limit
    /// counts from then, so that a healthy node refuses nothing while it asks for the first time.
    pub fn without_limits(&self, now: Moment) -> Self {
        Self { by_leader: self.by_leader, latest: Some(now), refused: BTreeMap::new() }
    }

    /// Returns the time of the last confirmation, which other nodes may rely on.
    pub fn by_leader(&self) -> Option<Moment> {
        self.by_leader
    }

    /// Returns when a tenant's limit has begun; `None` if nothing was confirmed since the start.
    pub fn confirmed_at(&self, tenant: &TenantId) -> Option<Moment> {
        self.refused.get(tenant).copied().unwrap_or(self.latest)
    }

    /// Returns the time from which a tenant may no longer be served; `None` if it has no limit.
    pub fn expiry(&self, tenant: &Tenant) -> Option<Moment> {
        let limit = tenant.unconfirmed_max?;
        Some(self.confirmed_at(&tenant.id).map_or(Moment::from_micros(0), |at| at + limit))
    }

    /// Returns the longest limit among the `tenants` that may not be served `now`. It does not look at them while the
    /// last confirmation is recent, and covers all.
    pub fn longest_expired_limit(&self, tenants: &[Arc<Tenant>], now: Moment) -> Option<Duration> {
        if self.refused.is_empty() && self.latest.is_some_and(|at| now < at + Tenant::UNCONFIRMED_MIN) {
            return None;
        }
        let expired = tenants.iter().filter(|tenant| self.expiry(tenant).is_some_and(|expiry| now >= expiry));
        expired.filter_map(|tenant| tenant.unconfirmed_max).max()
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::document;

    use super::*;

    fn limited(id: &str) -> Tenant {
        let mut tenant = document(id, &[&[0]]);
        tenant.unconfirmed_max = Some(Duration::from_secs(5));
        tenant
    }

    fn at(seconds: u64) -> Moment {
        Moment::from_millis(seconds * 1_000)
    }

    #[test]
    fn limit_counts_from_the_latest_confirmation_and_has_expired_after_a_start() {
        let started = Confirmations::default();
        assert_eq!(started.expiry(&document("free", &[&[0]])), None);
        assert_eq!(started.expiry(&limited("a")), Some(at(0)));
        assert_eq!(started.confirmed(at(10), []).confirmed(at(8), []).expiry(&limited("a")), Some(at(15)));
    }

    #[test]
    fn refused_document_is_not_confirmed_and_affects_no_other_tenant() {
        let tenants = [limited("a"), limited("b")];
        let refused = || [tenants[0].id.clone()];
        let known = Confirmations::default().confirmed(at(10), []).confirmed(at(12), refused());
        let known = known.confirmed(at(14), refused());
        assert_eq!(tenants.each_ref().map(|tenant| known.expiry(tenant)), [Some(at(15)), Some(at(19))]);
        assert_eq!(known.confirmed(at(16), []).expiry(&tenants[0]), Some(at(21)));
    }

    #[test]
    fn longest_expired_limit_grows_with_the_age_of_the_confirmation() {
        let mut patient = limited("b");
        patient.unconfirmed_max = Some(Duration::from_secs(20));
        let tenants = [limited("a"), patient, document("free", &[&[0]])].map(Arc::new);
        let longest = |known: &Confirmations, now| {
            known.longest_expired_limit(&tenants, at(now)).map(|limit| limit.as_secs())
        };
        let known = Confirmations::default().confirmed(at(10), []);
        assert_eq!([14, 15, 29, 30].map(|now| longest(&known, now)), [None, Some(5), Some(5), Some(20)]);
        assert_eq!(longest(&known.confirmed(at(40), [tenants[0].id.clone()]), 40), Some(5));
        assert_eq!(longest(&Confirmations::default(), 1), Some(20));
    }

    #[test]
    fn time_without_limits_is_no_confirmation_for_other_nodes() {
        let known = Confirmations::default().without_limits(at(10));
        assert_eq!((known.expiry(&limited("a")), known.by_leader()), (Some(at(15)), None));
    }
}
