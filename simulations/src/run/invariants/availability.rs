//! Checks that retryable requests are answered if a healthy region was available all the time.

use std::time::Duration;

use super::{FinishedRequest, SETTLED, SLACK};
use crate::fleet::RegionPlan;
use crate::judge::Fate;
use crate::run::truth::Component;
use crate::scenario::Fault;

impl FinishedRequest<'_> {
    /// Checks that a retryable request is answered if a healthy region was available all the time.
    pub(super) fn check_answered_if_possible(&self) {
        let replayable = self.load.method.is_idempotent() && self.load.body_bytes <= REPLAYED_BYTES_MAX;
        if !replayable || !self.has_failed() || self.gave_up_early() {
            return;
        }
        if let Some(region) = self.alternative() {
            let what =
                format!("failed with {}, but {} could have served it", self.sample.fate.word(), region.name);
            self.violation("answered-if-possible", &what);
        }
    }

    /// Returns whether the request has failed in a way that another region could have prevented.
    fn has_failed(&self) -> bool {
        match &self.sample.fate {
            // A client that gives up early proves nothing, unlike one whose connection breaks.
            Fate::NoAnswer => self.sample.took < self.load.timeout || self.sample.at_edge >= PATIENCE_MIN,
            Fate::Refused { reason, .. } => FAILURES.contains(&&**reason),
            Fate::Answered { .. } => false,
        }
    }

    /// Returns whether the client's timeout is shorter than the total time that all regions the request can
    /// be sent to may take. No node knows how long a client will wait.
    fn gave_up_early(&self) -> bool {
        if self.sample.fate != Fate::NoAnswer || self.sample.took < self.load.timeout {
            return false;
        }
        let places = self.known_places(self.last_edge());
        let regions =
            self.pool_regions().filter(|region| places.iter().any(|places| places.contains(&region.name)));
        regions.map(|region| self.attempt_time_max(region)).sum::<Duration>() + SLACK >= self.load.timeout
    }

    /// Returns how long an attempt in a region may take, with all faults of its backends.
    fn attempt_time_max(&self, region: &RegionPlan) -> Duration {
        let slower = self.stage.scenario.faults.iter().map(|timed| match &timed.fault {
            Fault::Backends { regions, tenant, how }
                if regions.contains(&region.name)
                    && tenant.as_ref().is_none_or(|tenant| *tenant == self.load.tenant) =>
            {
                how.latency
            }
            _ => Duration::ZERO,
        });
        self.round_trip(region)
            + self.response_timeout().min(region.backend_latency + slower.sum::<Duration>())
    }

    /// Returns a region that had been healthy since well before the request, together with the links to it.
    fn alternative(&self) -> Option<&RegionPlan> {
        if !self.can_edge_route() {
            return None;
        }
        self.pool_regions().find(|region| {
            self.is_permitted_by(self.last_edge(), region)
                && self.has_sound_backends(region)
                && self.is_reachable(region)
        })
    }

    fn can_edge_route(&self) -> bool {
        let fleet = &self.stage.scenario.fleet;
        self.is_node_sound(self.last_edge())
            && self.is_sound(&Component::Geo(self.last_edge().to_owned()))
            && self.has_sound_document(self.last_edge())
            // During a rollout, the tenant's requests may meet a node with a document that does not work.
            && (fleet.history_voters == 0 || fleet.node_names().all(|node| self.has_sound_document(&node)))
    }

    fn has_sound_backends(&self, region: &RegionPlan) -> bool {
        let is_sound = |tenant| self.is_sound(&Component::Backends(region.name.clone(), tenant));
        is_sound(None)
            && is_sound(Some(self.load.tenant.clone()))
            && region.backend_latency < self.response_timeout()
    }

    fn is_reachable(&self, region: &RegionPlan) -> bool {
        // In its own region, the edge sends requests to the backends directly.
        region.name == self.edge_region.name
            // A node refuses what its own document forbids, even if that of the edge is older.
            || region.node_names().any(|node| self.can_relay_to(&node) && self.is_permitted_by(&node, region))
    }

    fn can_relay_to(&self, node: &str) -> bool {
        self.is_node_sound(node)
            && self.has_sound_document(node)
            && self.is_sound(&Component::way(self.last_edge(), node))
            && self.is_sound(&Component::way(node, self.last_edge()))
    }

    /// Returns whether all documents that a node may have applied allow a region.
    fn is_permitted_by(&self, node: &str, region: &RegionPlan) -> bool {
        self.known_places(node).iter().all(|places| places.contains(&region.name))
    }

    fn has_sound_document(&self, node: &str) -> bool {
        self.is_sound(&Component::Document(node.to_owned(), self.load.tenant.clone()))
    }

    fn is_sound(&self, component: &Component) -> bool {
        self.stage.truth.borrow().is_sound(component, self.sample.sent.checked_sub(SETTLED))
    }

    fn is_node_sound(&self, node: &str) -> bool {
        self.stage.truth.borrow().is_node_sound(node, self.sample.sent.checked_sub(SETTLED))
    }

    /// Returns the regions where the tenant has a pool, in the order of the fleet.
    fn pool_regions(&self) -> impl Iterator<Item = &RegionPlan> {
        let fleet = &self.stage.scenario.fleet;
        let tenant = fleet.tenant(&self.load.tenant);
        fleet
            .regions
            .iter()
            .filter(move |region| tenant.is_some_and(|tenant| tenant.pools.contains(&region.name)))
    }

    /// Returns the tenant's response timeout.
    fn response_timeout(&self) -> Duration {
        let tenant = self.stage.scenario.fleet.tenant(&self.load.tenant);
        tenant.and_then(|tenant| tenant.response_timeout).unwrap_or(RESPONSE_TIMEOUT)
    }
}

/// Refusal reasons that another region could have prevented. `overloaded` is not included, because
/// limits are intended.
const FAILURES: [&str; 7] = [
    "no-compliant-region",
    "policy-skew",
    "backend-unreachable",
    "backend-failed",
    "backend-timeout",
    "tunnel-lost",
    "tunnel-timeout",
];
/// Time within which a healthy edge has a response, regardless of how many peers it has to try.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
/// The default of a pool's `response_timeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// The largest body that an edge can replay.
const REPLAYED_BYTES_MAX: u32 = 64 << 10;
