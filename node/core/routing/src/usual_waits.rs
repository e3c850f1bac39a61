//! Learns how long each endpoint keeps its clients waiting, to tell a backend that hangs from a long poll.
//!
//! A client may leave at any time. That is a failure only if the same endpoint is known to succeed much sooner.

use std::hash::{BuildHasher, Hash, Hasher};
use std::time::Duration;

use foldhash::quality::FixedState;
use graticule_node_atomics::Moment;
use graticule_node_base::outcome::Role;
use graticule_node_policy::policy::Tenant;
use http::Method;
use http::uri::PathAndQuery;

use crate::spill::Source;

/// What one worker has learned. An endpoint displaces another one with the same position, which is then unknown.
#[derive(Debug)]
pub struct UsualWaits(Box<[Entry]>);

/// A hash of a method, a path without ids and the names in a query, at the backends of one tenant or shared pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct EndpointKey(u64);

#[derive(Debug, Clone, Copy, Default)]
struct Entry {
    key: EndpointKey,
    longest_ms: u32,
    /// The second in which `longest_ms` has last changed.
    changed_s: u32,
}

impl EndpointKey {
    /// The roles are kept apart, because only the edge knows that nobody has waited for a late response.
    pub fn new(tenant: &Tenant, role: Role, method: &Method, target: &PathAndQuery) -> Self {
        let mut hasher = FixedState::default().build_hasher();
        match &tenant.shared_pool {
            Some(pool) => pool.as_str().hash(&mut hasher),
            None => (tenant.id.as_str(), &tenant.life).hash(&mut hasher),
        }
        (role, method, Source::new(0, method, target.path()).endpoint).hash(&mut hasher);
        for parameter in target.query().into_iter().flat_map(|query| query.split('&').take(PARAMETERS_MAX)) {
            parameter.split('=').next().hash(&mut hasher);
        }
        Self(hasher.finish())
    }

    fn position(self) -> usize {
        self.0 as usize % ENTRIES
    }
}

impl Default for UsualWaits {
    fn default() -> Self {
        Self(vec![Entry::default(); ENTRIES].into())
    }
}

impl UsualWaits {
    /// Records the longest time for which a successful request has waited for its backend. A long wait counts at once,
    /// and fades by seconds with traffic, so that a flood of quick requests does not erase it.
    pub fn learn(&mut self, key: EndpointKey, wait: Duration, now: Moment) {
        let entry = &mut self.0[key.position()];
        let wait_ms = u32::try_from(wait.as_millis()).unwrap_or(u32::MAX);
        let now_s = (now.as_micros() / 1_000_000) as u32;
        if entry.key != key || wait_ms >= entry.longest_ms {
            *entry = Entry { key, longest_ms: wait_ms, changed_s: now_s };
        } else if std::mem::replace(&mut entry.changed_s, now_s) != now_s {
            entry.longest_ms -= (entry.longest_ms - wait_ms) / FADE_STEPS;
        }
    }

    /// Returns after how much silence a response is overdue; `None` if the endpoint has not been seen to succeed.
    pub fn overdue_after(&self, key: EndpointKey) -> Option<Duration> {
        let entry = &self.0[key.position()];
        (entry.key == key).then(|| MARGIN + Duration::from_millis(2 * u64::from(entry.longest_ms)))
    }
}

const ENTRIES: usize = 4_096;
const PARAMETERS_MAX: usize = 8;
/// Each second with quicker responses takes this fraction off a long wait.
const FADE_STEPS: u32 = 64;
/// Nobody blames a backend for less.
const MARGIN: Duration = Duration::from_millis(400);

#[cfg(test)]
mod tests {
    use graticule_node_policy::policy::testing::document;

    use super::*;

    fn key(tenant: &Tenant, target: &'static str) -> EndpointKey {
        EndpointKey::new(tenant, Role::Edge, &Method::GET, &PathAndQuery::from_static(target))
    }

    #[test]
    fn endpoints_differ_by_tenant_path_and_names_in_the_query() {
        let [mut one, mut other] = ["a", "b"].map(|id| document(id, &[&[0]]));
        assert_eq!(key(&one, "/pods/17?limit=1"), key(&one, "/pods/18?limit=2"));
        assert_ne!(key(&one, "/pods?limit=1"), key(&one, "/pods?watch=1"));
        assert_ne!(key(&one, "/pods"), key(&one, "/poll"));
        assert_ne!(key(&one, "/pods"), key(&other, "/pods"));
        for tenant in [&mut one, &mut other] {
            tenant.shared_pool = Some("app".parse().unwrap());
        }
        assert_eq!(key(&one, "/pods"), key(&other, "/pods"));
    }

    #[test]
    fn long_wait_outlasts_a_flood_of_quick_responses_and_fades_within_minutes() {
        let (mut waits, key) = (UsualWaits::default(), EndpointKey(7));
        let quick = Duration::from_millis(20);
        assert_eq!(waits.overdue_after(key), None);
        waits.learn(key, quick, Moment::default());
        assert_eq!(waits.overdue_after(key), Some(Duration::from_millis(440)));
        waits.learn(key, Duration::from_secs(30), Moment::default());
        (0..10_000).for_each(|ms| waits.learn(key, quick, Moment::from_millis(ms)));
        assert!(waits.overdue_after(key) > Some(Duration::from_secs(30)));
        (10..400).for_each(|second| waits.learn(key, quick, Moment::from_millis(second * 1_000)));
        assert!(waits.overdue_after(key) < Some(Duration::from_secs(1)));
    }
}
