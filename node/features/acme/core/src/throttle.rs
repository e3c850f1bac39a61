//! Tracks the rate limits and outages of one CA, so that the orders for other hosts pause, or try the other CAs first.

use std::collections::BTreeMap;

use graticule_node_policy::policy::TenantId;

use crate::cause::Cause;

#[derive(Debug, Default)]
pub struct Throttle {
    /// Until when the CA has asked for no requests at all, and how.
    pause: Option<(u64, Cause)>,
    /// Until when the other CAs are asked first.
    avoided_until: u64,
    /// For each tenant that has met a rate limit, until when the other CAs are asked first. The limit may apply to its domains
    /// alone.
    limited: BTreeMap<TenantId, u64>,
    /// The last of them, unless the CA has accepted an order since.
    last_limited: Option<TenantId>,
}

impl Throttle {
    /// Returns for how many more seconds the CA wants no requests, and why.
    pub fn pause(&self, now: u64) -> Option<(u64, Cause)> {
        self.pause.filter(|(until, _)| now < *until).map(|(until, cause)| (until - now, cause))
    }

    /// Returns whether the other CAs are asked first for the hosts of a tenant.
    pub fn is_avoided(&self, tenant: &TenantId, now: u64) -> bool {
        now < self.avoided_until || self.limited.get(tenant).is_some_and(|until| now < *until)
    }

    /// Notes a `Retry-After` that does not depend on the name.
    pub fn handle_pause(&mut self, retry_after_s: u64, cause: Cause, now: u64) {
        self.pause = Some((now + retry_after_s.min(PAUSE_MAX_S) + 1, cause));
    }

    pub fn handle_outage(&mut self, now: u64) {
        self.avoided_until = self.avoided_until.max(now + OUTAGE_S);
    }

    /// Notes that an order was refused with 429. A limit that two tenants meet in a row is probably that of the account.
    pub fn handle_rate_limit(&mut self, tenant: &TenantId, retry_after_s: u64, now: u64) {
        self.limited.retain(|_, until| now < *until);
        let is_shared =
            self.last_limited.as_ref().is_some_and(|last| last != tenant && self.limited.contains_key(last));
        let until = now + retry_after_s.min(AVOIDANCE_MAX_S) + 1;
        if is_shared || self.limited.len() >= LIMITED_MAX {
            self.avoided_until = self.avoided_until.max(until);
        } else {
            self.limited.insert(tenant.clone(), until);
        }
        self.last_limited = Some(tenant.clone());
    }

    pub fn handle_accepted_order(&mut self) {
        self.last_limited = None;
    }
}

const PAUSE_MAX_S: u64 = 86_400;
const AVOIDANCE_MAX_S: u64 = 3_600;
const OUTAGE_S: u64 = 30;
const LIMITED_MAX: usize = 1_024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rate_limit_diverts_its_tenant_and_all_only_if_the_next_one_meets_it_too() {
        let [a, b, c, d] = ["a", "b", "c", "d"].map(|id| id.parse::<TenantId>().unwrap());
        let mut throttle = Throttle::default();
        throttle.handle_rate_limit(&a, 100, 0);
        throttle.handle_accepted_order();
        throttle.handle_rate_limit(&b, 100, 0);
        assert_eq!([&a, &b, &d].map(|tenant| throttle.is_avoided(tenant, 100)), [true, true, false]);
        throttle.handle_rate_limit(&c, 100, 0);
        assert_eq!([100, 101].map(|now| throttle.is_avoided(&d, now)), [true, false]);
    }
}
