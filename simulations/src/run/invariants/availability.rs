//! Checks that retryable requests are answered if a healthy region was available all the time.

use std::time::Duration;

use super::{FinishedRequest, SETTLED, SLACK, primary};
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
                format!("failed with {}, but {} could have served it", self.sample.fate.label(), region.name);
            self.violation("answered-if-possible", &what);
        }
    }

    /// Returns whether the request has failed in a way that another region could have prevented.
    fn has_failed(&self) -> bool {
        match &self.sample.fate {
            // A forwarded connection ends with the node that decrypts it, which the client does not know.
            Fate::NoAnswer if self.context.scenario.may_forward(self.load) => false,
            // The client may have found no name server.
            Fate::NoAnswer if self.load.resolves => false,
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
        let slower = self.context.scenario.faults.iter().map(|timed| match &timed.fault {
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
                && self.context.scenario.is_within_pin(self.load, region)
                && self.suits_primary(region)
                && self.has_sound_backends(region)
                && self.is_reachable(region)
        })
    }

    /// Returns whether the request needs no primary, or that was in `region` and not held all the time. After a forced
    /// move, any other region may be retired.
    fn suits_primary(&self, region: &RegionPlan) -> bool {
        let Self { context, load, sample, .. } = *self;
        context.scenario.primary_use(load).is_none()
            && !primary::is_forced(context, &load.tenant, sample.sent + sample.took)
            || primary::known_region(context, &load.tenant, sample.sent, sample.sent + sample.took)
                .is_some_and(|known| known == region.name)
    }

    fn can_edge_route(&self) -> bool {
        let fleet = &self.context.scenario.fleet;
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
            && region.backend_concurrency.is_none()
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
            && self.context.scenario.fleet.has_link(self.last_edge(), node)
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
        self.context.truth.borrow().is_sound(component, self.sample.sent.checked_sub(SETTLED))
    }

    fn is_node_sound(&self, node: &str) -> bool {
        self.context.truth.borrow().is_node_sound(node, self.sample.sent.checked_sub(SETTLED))
    }

    /// Returns the regions where the tenant has a pool, in the order of the fleet.
    fn pool_regions(&self) -> impl Iterator<Item = &RegionPlan> {
        let fleet = &self.context.scenario.fleet;
        let imported = self.context.scenario.imported_loads.get(&self.load.name).map(|load| &load.pools);
        let pools = imported.or_else(|| Some(&fleet.tenant(&self.load.tenant)?.pools));
        fleet.regions.iter().filter(move |region| pools.is_some_and(|pools| pools.contains(&region.name)))
    }

    /// Returns the tenant's response timeout.
    fn response_timeout(&self) -> Duration {
        let tenant = self.context.scenario.fleet.tenant(&self.load.tenant);
        tenant.and_then(|tenant| tenant.response_timeout).unwrap_or(RESPONSE_TIMEOUT)
    }
}

/// Refusal reasons that another region could have prevented. `overloaded` is not included, because
/// limits are intended.
const FAILURES: [&str; 11] = [
    "no-compliant-region",
    "policy-skew",
    "backend-unreachable",
    "backend-failed",
    "backend-timeout",
    "tunnel-lost",
    "tunnel-timeout",
    "primary-unavailable",
    "primary-held",
    "pin-invalid",
    "replay-loop",
];
/// Time within which a healthy edge has a response, regardless of how many peers it has to try.
const PATIENCE_MIN: Duration = Duration::from_secs(5);
/// The default of a pool's `response_timeout`.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(1);
/// The largest body that an edge can replay.
const REPLAYED_BYTES_MAX: u32 = 64 << 10;

#[cfg(test)]
mod tests {
    use crate::judge::{Fate, Sample};
    use crate::run::testing::{NONE, answered, refused, sample, taking};
    use crate::testing::{EU_BEHIND_NAT, TWO_SITES, US_BEHIND_NAT};

    const AVOIDABLE: [&str; 1] = ["answered-if-possible"];
    const POOL_IN_US: &str = "tenants.shop.pools = ['region:us']";

    fn failed(edge: &str, sent_ms: u64) -> Sample {
        sample(edge, sent_ms, refused(502, "backend-unreachable"))
    }

    #[test]
    fn failure_in_a_healthy_fleet_is_a_violation() {
        assert_eq!(answered(&[], &failed("eu-1", 0)), AVOIDABLE);
        assert_eq!(answered(&[], &sample("eu-1", 0, Fate::NoAnswer)), AVOIDABLE, "the connection broke");
    }

    #[test]
    fn overload_and_errors_of_backends_are_no_failures() {
        for fate in [refused(503, "overloaded"), Fate::Answered { status: 500, region: "eu".to_owned() }] {
            assert_eq!(answered(&[], &sample("eu-1", 0, fate)), NONE);
        }
    }

    #[test]
    fn only_idempotent_requests_of_at_most_64_kib_must_be_answered() {
        let put = "load.web.method = 'PUT'";
        let request = failed("eu-1", 0);
        assert_eq!(answered(&[put, "load.web.body_bytes = 65536"], &request), AVOIDABLE);
        assert_eq!(answered(&[put, "load.web.body_bytes = 65537"], &request), NONE);
        assert_eq!(answered(&["load.web.method = 'POST'"], &request), NONE);
    }

    #[test]
    fn edge_is_healthy_sixteen_seconds_after_its_fault() {
        let stall = "fault = [{ kind = 'stall', at = '1s', for = '1s', nodes = ['eu-1'] }]";
        assert_eq!(answered(&[stall], &failed("eu-1", 17_900)), NONE);
        assert_eq!(answered(&[stall], &failed("eu-1", 18_100)), AVOIDABLE);
    }

    #[test]
    fn edge_with_a_faulty_geo_database_may_fail() {
        let geo = "fault = [{ kind = 'geo', at = '1s', nodes = ['eu-1'], how = 'missing' }]";
        assert_eq!(answered(&[geo], &failed("eu-1", 30_000)), NONE);
        assert_eq!(answered(&[geo], &failed("eu-2", 30_000)), AVOIDABLE);
    }

    #[test]
    fn link_to_the_serving_node_must_be_healthy_in_both_directions() {
        for direction in ["from = ['eu-1'], to = ['us-1']", "from = ['us-1'], to = ['eu-1']"] {
            let cut = format!("fault = [{{ kind = 'cut', at = '1s', {direction} }}]");
            assert_eq!(answered(&[POOL_IN_US, &cut], &failed("eu-1", 30_000)), NONE);
            assert_eq!(answered(&[POOL_IN_US, &cut], &failed("eu-2", 30_000)), AVOIDABLE);
        }
    }

    #[test]
    fn site_behind_nat_must_serve_and_use_public_nodes_but_not_other_sites() {
        assert_eq!(answered(&[POOL_IN_US, US_BEHIND_NAT], &failed("eu-1", 0)), AVOIDABLE);
        assert_eq!(answered(&[POOL_IN_US, EU_BEHIND_NAT], &failed("eu-1", 0)), AVOIDABLE);
        let two_sites = [&TWO_SITES[..], &[POOL_IN_US]].concat();
        assert_eq!(answered(&two_sites, &failed("eu-1", 0)), NONE);
        assert_eq!(answered(&two_sites, &failed("us-1", 0)), AVOIDABLE);
    }

    #[test]
    fn links_of_a_site_are_healthy_sixteen_seconds_after_a_fault_of_its_nat() {
        let flush = "fault = [{ kind = 'nat', at = '1s', region = 'us', how = 'flush' }]";
        assert_eq!(answered(&[POOL_IN_US, US_BEHIND_NAT, flush], &failed("eu-1", 16_900)), NONE);
        assert_eq!(answered(&[POOL_IN_US, US_BEHIND_NAT, flush], &failed("eu-1", 17_100)), AVOIDABLE);
    }

    #[test]
    fn one_healthy_node_in_a_region_with_a_pool_is_enough() {
        let with_crashed = |nodes: &str| {
            let crash = format!("fault = [{{ kind = 'crash', at = '1s', nodes = ['{nodes}'] }}]");
            answered(&["tenants.shop.pools = ['region:eu']", &crash], &failed("us-1", 30_000))
        };
        assert_eq!(with_crashed("eu-1"), AVOIDABLE);
        assert_eq!(with_crashed("region:eu"), NONE);
    }

    #[test]
    fn healthy_backends_only_count_in_allowed_regions() {
        let down = "fault = [{ kind = 'backends', at = '1s', regions = ['region:eu'], down = true }]";
        let eu_only = "tenants.shop.residency = { allow = ['set:EU'] }";
        assert_eq!(answered(&[down], &failed("eu-1", 30_000)), AVOIDABLE);
        assert_eq!(answered(&[down, eu_only], &failed("eu-1", 30_000)), NONE);
    }

    #[test]
    fn fault_of_the_backends_of_another_tenant_is_no_excuse() {
        let with_errors_of = |tenant: &str| {
            let other = "tenants.other = { pools = ['any'], residency = { allow = ['any'] } }";
            let fault = format!(
                "fault = [{{ kind = 'backends', at = '1s', regions = ['any'], tenant = '{tenant}', errors = 1 }}]"
            );
            answered(&[other, &fault], &failed("eu-1", 30_000))
        };
        assert_eq!(with_errors_of("shop"), NONE);
        assert_eq!(with_errors_of("other"), AVOIDABLE);
    }

    #[test]
    fn backends_must_respond_within_the_response_timeout() {
        let slow =
            "regions.us = { country = 'US', latitude = 39.0, longitude = -77.5, backend_latency = '2s' }";
        let request = sample("us-1", 0, refused(504, "backend-timeout"));
        assert_eq!(answered(&[POOL_IN_US, slow, "tenants.shop.response_timeout = '2s'"], &request), NONE);
        assert_eq!(
            answered(&[POOL_IN_US, slow, "tenants.shop.response_timeout = '3s'"], &request),
            AVOIDABLE
        );
    }

    #[test]
    fn client_must_give_the_edge_five_seconds() {
        let given_up = |after_ms| {
            let timeout = format!("load.web.timeout = '{after_ms}ms'");
            answered(&[&timeout], &taking(after_ms, sample("eu-1", 0, Fate::NoAnswer)))
        };
        assert_eq!(given_up(4_999), NONE);
        assert_eq!(given_up(5_000), AVOIDABLE);
    }

    #[test]
    fn client_must_wait_for_a_slow_region_that_may_be_tried_first() {
        let slow = "fault = [{ kind = 'backends', at = '1s', regions = ['region:eu'], latency = '20s' }]";
        let request = taking(10_000, sample("eu-1", 30_000, Fate::NoAnswer));
        assert_eq!(answered(&[slow], &request), NONE);
        assert_eq!(answered(&[slow, "tenants.shop.response_timeout = '2s'"], &request), AVOIDABLE);
    }
}
