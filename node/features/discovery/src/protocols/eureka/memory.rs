//! Keeps the instances that Eureka has lost in a restart until they have had the time to register again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::resolved::Instance;
use graticule_node_policy::policy::Pool;

/// What one server lists for an application.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    pub(crate) up: Vec<Instance>,
    /// The instances with another status.
    pub(crate) others: Vec<Instance>,
}

/// The instances of one application that are in use.
#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// Each with the time since which it is missing, if it is.
    known: Vec<(Instance, Option<Moment>)>,
    /// Whether servers may have restarted since the last listing.
    had_outage: bool,
}

impl Listing {
    /// Returns the number of instances of any status.
    pub(crate) fn count(&self) -> usize {
        self.up.len() + self.others.len()
    }

    fn addresses(&self) -> BTreeSet<(&str, u16)> {
        self.up.iter().chain(&self.others).map(address).collect()
    }
}

impl Memory {
    pub(crate) fn handle_outage(&mut self) {
        self.had_outage = true;
    }

    /// Returns whether `listing` lacks an instance that is in use.
    pub(crate) fn misses_any(&self, listing: &Listing) -> bool {
        let listed = listing.addresses();
        self.known.iter().any(|(instance, _)| !listed.contains(&address(instance)))
    }

    /// Returns the instances to use. `removals` are those that the server has recently removed, if it tells.
    ///
    /// A missing instance stays if the server does not remember removing it, or does not tell and may have restarted.
    pub(crate) fn handle_listing(
        &mut self,
        listing: &Listing,
        removals: Option<&[Instance]>,
        now: Moment,
    ) -> Vec<Instance> {
        let may_be_lost = std::mem::take(&mut self.had_outage) || removals.is_some();
        let mut accounted = listing.addresses();
        accounted.extend(removals.into_iter().flatten().map(address));
        let mut lost = BTreeMap::new();
        for (instance, missing_since) in &self.known {
            let since = missing_since.or(may_be_lost.then_some(now));
            let is_recent = since.is_some_and(|since| now.since(since) < Self::GRACE);
            if is_recent && !accounted.contains(&address(instance)) {
                lost.insert(address(instance), (instance.clone(), since));
            }
        }
        let listed = listing.up.iter().map(|instance| (instance.clone(), None));
        self.known = listed.chain(lost.into_values()).take(Pool::BACKENDS_MAX).collect();
        self.known.iter().map(|(instance, _)| instance.clone()).collect()
    }

    /// Returns whether instances are in use that no server lists.
    pub(crate) fn keeps_lost(&self) -> bool {
        self.known.iter().any(|(_, missing_since)| missing_since.is_some())
    }

    /// Eureka's default lease: time for the next heartbeat, and for the server's cache to expire.
    pub(crate) const GRACE: Duration = Duration::from_secs(90);
}

fn address(instance: &Instance) -> (&str, u16) {
    (&instance.host, instance.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn instances(ports: &[u16]) -> Vec<Instance> {
        ports
            .iter()
            .map(|port| Instance { host: "a".to_owned(), port: *port, weight: 1, priority: 0 })
            .collect()
    }

    fn used(memory: &mut Memory, up: &[u16], removals: Option<&[u16]>, second: u64) -> Vec<u16> {
        let listing = Listing { up: instances(up), others: instances(&[9]) };
        let removals = removals.map(instances);
        let used = memory.handle_listing(&listing, removals.as_deref(), Moment::from_millis(second * 1_000));
        used.iter().map(|instance| instance.port).collect()
    }

    #[test]
    fn instances_outlast_an_outage_until_their_time_is_over() {
        let mut memory = Memory::default();
        used(&mut memory, &[1, 2, 3], None, 0);
        memory.handle_outage();
        assert_eq!(used(&mut memory, &[], None, 500), [1, 2, 3]);
        assert_eq!(used(&mut memory, &[2, 3], None, 530), [2, 3, 1]);
        assert_eq!(used(&mut memory, &[2], None, 589), [2, 1], "3 has left after the restart");
        assert!(memory.keeps_lost());
        assert_eq!(used(&mut memory, &[2], None, 590), [2]);
        assert!(!memory.keeps_lost());
    }

    #[test]
    fn instance_leaves_at_once_if_the_server_accounts_for_it() {
        let mut memory = Memory::default();
        used(&mut memory, &[1, 2, 9], None, 0);
        assert_eq!(
            used(&mut memory, &[], Some(&[1]), 1),
            [2],
            "9 has another status, and 2 was lost unnoticed"
        );
    }
}
