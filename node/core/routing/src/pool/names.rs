//! The addresses of backend host names, and when to look up each name again.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::backoff::Backoff;
use graticule_node_base::resolved::{Family, Resolved};
use graticule_node_base::shares::{Lane, ShareLimits, payers};
use graticule_node_base::turns::Turns;
use graticule_node_policy::policy::{BackendHost, Policy};

use super::PoolId;
use super::owner::{Owner, Payer};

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
///
/// Tenants take turns at the [lookups](Self::LOOKUPS), so that the unanswered names of one delay no other.
#[derive(Debug, Clone)]
pub struct Names {
    by_name: BTreeMap<Box<str>, Name>,
    /// Every name that is not being looked up.
    turns: Turns<Payer, Box<str>>,
    /// The names that are being looked up, including removed ones.
    running: BTreeMap<Box<str>, Lane<Payer>>,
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
    payer: Payer,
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

impl Default for Names {
    fn default() -> Self {
        Self { by_name: BTreeMap::new(), turns: Turns::new(Self::LOOKUPS), running: BTreeMap::new() }
    }
}

impl Names {
    /// The lookups in progress. One tenant alone gets 64.
    pub const LOOKUPS: ShareLimits = ShareLimits { permits: 256, reserved: 128 };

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
        let mut needs = Vec::new();
        for (owner, pool) in region.into_iter().flat_map(|region| Owner::pools(policy, region)) {
            for backend in &pool.backends {
                if let BackendHost::Name(name) = &backend.host {
                    let known = self.by_name.remove(name);
                    let fresh =
                        || Name { asker: owner.id(policy), ..known.unwrap_or_else(|| Name::new(now)) };
                    required.entry(name.clone()).or_insert_with(fresh);
                    needs.push((owner.payer(policy), name));
                }
            }
        }
        for ((name, state), payer) in required.iter_mut().zip(payers(needs).into_values()) {
            state.payer = payer;
            if self.running.contains_key(name) {
                state.due = None;
            }
        }
        self.by_name = required;
        self.index();
    }

    /// Makes all names due for a lookup `now`, except those that are being looked up. Called when the
    /// name servers have changed.
    pub fn refresh(&mut self, now: Moment) {
        for state in self.by_name.values_mut() {
            state.due = state.due.map(|due| due.min(now));
        }
        self.index();
    }

    fn index(&mut self) {
        self.turns.clear();
        for (name, state) in &self.by_name {
            if let Some(due) = state.due {
                self.turns.push(&state.lane(), due, name.clone());
            }
        }
    }

    /// Returns the last known addresses of `name`.
    pub fn addresses(&self, name: &str) -> &[IpAddr] {
        self.by_name.get(name).map_or(&[], |name| &name.addresses)
    }

    /// Returns when the next name is to be looked up; `None` if none can be before a lookup has ended.
    pub fn poll_timeout(&self) -> Option<Moment> {
        self.turns.poll_timeout()
    }

    /// Returns the next name to look up now. Pass the result to [`handle_answer`](Self::handle_answer).
    pub fn poll_lookup(&mut self, now: Moment) -> Option<Box<str>> {
        let (lane, name) = self.turns.pop(now)?;
        self.running.insert(name.clone(), lane);
        self.by_name.get_mut(&name)?.due = None;
        Some(name)
    }

    /// Handles the result of a lookup; `None` if it failed. Returns the effect, if any. Removed names
    /// are ignored.
    pub fn handle_answer(&mut self, name: &str, found: Option<Resolved>, now: Moment) -> Option<NameEvent> {
        if let Some(lane) = self.running.remove(name) {
            self.turns.finish(&lane);
        }
        let (key, mut state) = self.by_name.remove_entry(name)?;
        if let Some(due) = state.due {
            self.turns.remove(&state.lane(), due, key.clone());
        }
        let before = state.addresses.clone();
        let failures = state.failures;
        let pause = match found.filter(|found| !found.addresses.is_empty()) {
            Some(found) => state.resolved(found),
            None => state.failed(),
        };
        state.due = Some(now + pause);
        self.turns.push(&state.lane(), now + pause, key.clone());
        let event = match (state.failures, failures) {
            (0, _) if state.addresses != before => Some(NameEvent::Moved),
            (0, 1..) => Some(NameEvent::Recovered),
            (0, 0) => None,
            _ => Some(NameEvent::Failed { has_addresses: !state.addresses.is_empty() }),
        };
        self.by_name.insert(key, state);
        event
    }

    /// Returns one of the pools that have a backend of this name.
    pub fn asker(&self, name: &str) -> Option<&PoolId> {
        self.by_name.get(name)?.asker.as_ref()
    }
}

impl Name {
    fn new(now: Moment) -> Self {
        Self { due: Some(now), ..Self::default() }
    }

    fn lane(&self) -> Lane<Payer> {
        Lane { tenant: self.payer.clone(), is_failing: self.failures > 0 }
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
    let pause = Backoff::new(Names::TTL_MIN, Names::PAUSE_MAX).delay(*failures);
    *failures = failures.saturating_add(1);
    pause
}

#[cfg(test)]
mod tests;
