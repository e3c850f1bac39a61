//! Checks that nodes store the private keys of hosts only where their own documents allow it.

use std::collections::BTreeSet;
use std::time::Duration;

use super::residency::DOCUMENT_READ_WITHIN;
use crate::run::RunContext;
use crate::run::truth::receiving;

/// Observes the keys on the disk of one node.
#[derive(Default)]
pub(in crate::run) struct KeyObserver {
    next_look: Duration,
    /// The earliest time at which the node can have loaded the documents that it applies.
    since: Duration,
    /// When it was last seen down or stalled, and thus unable to delete a key.
    interrupted: Duration,
    /// The hosts whose keys were reported.
    reported: BTreeSet<String>,
}

impl KeyObserver {
    pub(in crate::run) fn check(&mut self, context: &RunContext, node: &str) {
        let now = context.now();
        if now < self.next_look {
            return;
        }
        self.next_look = now + LOOK_INTERVAL;
        let truth = context.truth.borrow();
        if !truth.can_respond(node) {
            self.interrupted = now;
        } else if now > self.interrupted + DOCUMENT_READ_WITHIN {
            self.since = truth.had(node, DOCUMENT_READ_WITHIN, now);
        }
        let fleet = &context.scenario.fleet;
        for host in context.driver.stored_keys(node) {
            context.count_check();
            let Some(region) = fleet.region_of(node) else { return };
            let tenants = fleet.tenants.iter().filter(|tenant| tenant.host() == host);
            let is_allowed = tenants
                .flat_map(|tenant| truth.rules_since(node, &tenant.id, self.since))
                .any(|rules| receiving(rules, fleet, None).contains(&region.name));
            if !is_allowed && self.reported.insert(host.clone()) {
                let what = format!("{node} stores the key of {host}; none of its documents allows that");
                context.violation("keys-in-place", Some(node), what);
            }
        }
    }
}

const LOOK_INTERVAL: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::testing::{TestRun, ms};

    const EU_RECEIVES: &str = "tenants.shop.residency = { allow = ['set:EU'], receive = 'allowed' }";
    const NARROWED: &str = "{ kind = 'document', at = '10500ms', nodes = ['us-1'], tenant = 'shop', \
                            residency = { allow = ['set:EU'], receive = 'allowed' } }";

    /// Returns the first second at which a node that never deletes the tenant's key violates the invariant.
    fn violated_at(change: &str, node: &'static str) -> Option<u64> {
        let run = TestRun::new(&[change]);
        run.fleet().keys.insert(node, vec!["shop.example".to_owned()]);
        let mut observer = KeyObserver::default();
        (0..40).find(|second| {
            run.advance_to(ms(second * 1_000)).check(|context| observer.check(context, node))
                == ["keys-in-place"]
        })
    }

    #[test]
    fn key_outside_the_receiving_regions_is_a_violation() {
        assert_eq!(violated_at(EU_RECEIVES, "us-1"), Some(0));
        assert_eq!(violated_at(EU_RECEIVES, "eu-1"), None);
        assert_eq!(violated_at("tenants.shop.residency = { allow = ['set:EU'] }", "us-1"), None);
    }

    #[test]
    fn node_must_delete_a_key_after_running_five_seconds_with_a_stricter_document() {
        assert_eq!(violated_at(&format!("fault = [{NARROWED}]"), "us-1"), Some(16));
        let crash = "{ kind = 'crash', at = '9500ms', for = '11s', nodes = ['us-1'] }";
        assert_eq!(violated_at(&format!("fault = [{NARROWED}, {crash}]"), "us-1"), Some(26));
    }
}
