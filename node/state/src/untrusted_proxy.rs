//! Remembers the last request that a tenant's `networks` refused because it came through an untrusted proxy, which hid the
//! client's address. `graticule status` reports this as a problem.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use graticule_node_atomics::Moment;
use graticule_node_policy::policy::TenantId;

/// The latest such refusal. Workers write it, and the admin API reads it for 15 minutes.
#[derive(Debug, Default)]
pub struct UntrustedProxy(ArcSwapOption<ProxyRefusal>);

#[derive(Debug)]
pub struct ProxyRefusal {
    pub proxy: IpAddr,
    pub tenant: TenantId,
    at: Moment,
}

impl UntrustedProxy {
    /// Keeps at most one refusal a second, so that a flood of them does not make workers contend.
    #[cold]
    pub fn record(&self, proxy: IpAddr, tenant: &TenantId, now: Moment) {
        if self.0.load().as_deref().is_none_or(|last| now.since(last.at) >= Duration::from_secs(1)) {
            self.0.store(Some(Arc::new(ProxyRefusal { proxy, tenant: tenant.clone(), at: now })));
        }
    }

    /// Returns the last refusal, unless the problem counts as ended.
    pub fn recent(&self, now: Moment) -> Option<Arc<ProxyRefusal>> {
        self.0.load_full().filter(|last| now.since(last.at) < PROBLEM_TIME)
    }
}

const PROBLEM_TIME: Duration = Duration::from_mins(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problem_ends_some_time_after_the_last_refusal() {
        let refusals = UntrustedProxy::default();
        let last = Moment::from_millis(60_000);
        for now in [Moment::default(), last] {
            refusals.record([10, 0, 0, 1].into(), &"shop".parse().unwrap(), now);
        }
        assert!(refusals.recent(Moment::default() + PROBLEM_TIME).is_some());
        assert!(refusals.recent(last + PROBLEM_TIME).is_none());
    }
}
