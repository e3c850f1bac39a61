//! The addresses of backend host names, and when to look up each name again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use super::PoolId;
use super::owner::Owner;
pub use graticule_node_base::resolved::{Family, Resolved};
use graticule_node_base::{Moment, RegionIndex};
use graticule_node_policy::policy::{BackendHost, Policy};

/// The host names of one region's backends, with their last known addresses.
///
/// A name is looked up again when the TTL of its last response expires. While lookups fail, the last
/// known addresses stay in use without a time limit, and the lookup is retried with increasing delays. A
/// response that the name does not exist counts as a failed lookup, too. Backends that are really gone
/// fail their health checks and requests, whereas dropping addresses whenever a lookup fails would turn
/// a DNS outage into a service outage.
///
/// If only the lookup of IPv4 or of IPv6 addresses fails, the last known addresses of that family are
/// kept. A name that has never been resolved has no addresses.
#[derive(Debug, Clone, Default)]
pub struct Names {
    names: BTreeMap<Box<str>, Name>,
    /// Every name that is not being looked up, ordered by time.
    due: BTreeSet<(Moment, Box<str>)>,
}

#[derive(Debug, Clone, Default)]
struct Name {
    /// Sorted.
    addresses: Vec<IpAddr>,
    /// When to look up the name; `None` during a lookup.
    due: Option<Moment>,
    /// Consecutive failed lookups.
    failures: u32,
    /// Consecutive lookups that failed for one address family only.
    partial_failures: u32,
    /// One of the pools that use the name.
    asker: Option<PoolId>,
}

/// The effect of a lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameEvent {
    /// The addresses of the name have changed.
    Moved,
    /// After failed lookups, the name has the same addresses as before.
    Recovered,
    /// The name cannot be resolved.
    Failed {
        /// Whether there are addresses from an earlier lookup, which stay in use.
        has_addresses: bool,
    },
}

impl Names {
    /// Maximum number of addresses used per name. They are the first ones in sort order.
    pub const ADDRESSES_MAX: usize = 256;

    /// Minimum time until a name is looked up again, regardless of the TTL in the response.
    pub(crate) const TTL_MIN: Duration = Duration::from_secs(1);

    /// Maximum time until a name is looked up again, regardless of the TTL in the response.
    pub(crate) const TTL_MAX: Duration = Duration::from_hours(1);

    /// Maximum delay after failed lookups.
    pub const PAUSE_MAX: Duration = Resolved::RETRY_MAX;

    /// Replaces the names by those of `region`'s backends under `policy`. Names that remain keep their
    /// state.
    pub fn adopt(&mut self, policy: &Policy, region: Option<RegionIndex>, now: Moment) {
        let mut required = BTreeMap::new();
        for (owner, pool) in region.into_iter().flat_map(|region| Owner::pools(policy, region)) {
            for backend in &pool.backends {
                if let BackendHost::Name(name) = &backend.host {
                    let known = self.names.remove(name);
                    let fresh =
                        || Name { asker: owner.id(policy), ..known.unwrap_or_else(|| Name::new(now)) };
                    required.entry(name.clone()).or_insert_with(fresh);
                }
            }
        }
        self.names = required;
        self.index();
    }

    /// Makes all names due for a lookup `now`, except those that are being looked up. Called when the
    /// name servers have changed.
    pub fn refresh(&mut self, now: Moment) {
        for state in self.names.values_mut() {
            state.due = state.due.map(|due| due.min(now));
        }
        self.index();
    }

    fn index(&mut self) {
        self.due = self.names.iter().filter_map(|(name, state)| Some((state.due?, name.clone()))).collect();
    }

    /// Returns the last known addresses of `name`.
    pub fn addresses(&self, name: &str) -> &[IpAddr] {
        self.names.get(name).map_or(&[], |name| &name.addresses)
    }

    /// Returns when the next name is to be looked up; `None` if there is none.
    pub fn poll_timeout(&self) -> Option<Moment> {
        self.due.first().map(|(due, _)| *due)
    }

    /// Returns the next name to look up now. Pass the result to [`handle_answer`](Self::handle_answer).
    pub fn poll_lookup(&mut self, now: Moment) -> Option<Box<str>> {
        self.poll_timeout().filter(|due| *due <= now)?;
        let (_, name) = self.due.pop_first()?;
        self.names.get_mut(&name)?.due = None;
        Some(name)
    }

    /// Handles the result of a lookup; `None` if it failed. Returns the effect, if any. Removed names
    /// are ignored.
    pub fn handle_answer(&mut self, name: &str, found: Option<Resolved>, now: Moment) -> Option<NameEvent> {
        let (key, mut state) = self.names.remove_entry(name)?;
        let before = state.addresses.clone();
        let failures = state.failures;
        let pause = match found.filter(|found| !found.addresses.is_empty()) {
            Some(found) => state.resolved(found),
            None => state.failed(),
        };
        if let Some(due) = state.due.replace(now + pause) {
            self.due.remove(&(due, key.clone()));
        }
        self.due.insert((now + pause, key.clone()));
        let event = match (state.failures, failures) {
            (0, _) if state.addresses != before => Some(NameEvent::Moved),
            (0, 1..) => Some(NameEvent::Recovered),
            (0, 0) => None,
            _ => Some(NameEvent::Failed { has_addresses: !state.addresses.is_empty() }),
        };
        self.names.insert(key, state);
        event
    }

    /// Returns one of the pools that have a backend of this name.
    pub fn asker(&self, name: &str) -> Option<&PoolId> {
        self.names.get(name)?.asker.as_ref()
    }
}

impl Name {
    fn new(now: Moment) -> Self {
        Self { due: Some(now), ..Self::default() }
    }

    fn resolved(&mut self, found: Resolved) -> Duration {
        self.failures = 0;
        self.addresses.retain(|address| found.failed == Some(Family::of(*address)));
        self.addresses.extend(found.addresses);
        self.addresses.sort_unstable();
        self.addresses.dedup();
        self.addresses.truncate(Names::ADDRESSES_MAX);
        let ttl = found.ttl.clamp(Names::TTL_MIN, Names::TTL_MAX);
        if found.failed.is_none() {
            self.partial_failures = 0;
            return ttl;
        }
        ttl.min(pause(&mut self.partial_failures))
    }

    fn failed(&mut self) -> Duration {
        pause(&mut self.failures)
    }
}

/// Counts one more failure and returns the delay before the next lookup.
fn pause(failures: &mut u32) -> Duration {
    let pause = Names::TTL_MIN.saturating_mul(1 << (*failures).min(10));
    *failures = failures.saturating_add(1);
    pause.min(Names::PAUSE_MAX)
}

#[cfg(test)]
mod tests;
