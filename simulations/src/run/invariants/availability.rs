//! Checks that retryable requests are answered if a healthy region was available all the time.

use std::time::Duration;

use super::latency::way;
use super::residency::{DOCUMENT_READ_WITHIN, known_places};
use super::{SETTLED, SLACK, name, violation};
use crate::judge::{Fate, Sample};
use crate::run::RunContext;
use crate::run::truth::Component;
use crate::scenario::{Fault, Load};

/// Checks that a retryable request is answered if a healthy region was available all the time.
pub(super) fn answered_if_possible(stage: &RunContext, sample: &Sample, load: &Load) {
    let replayable = load.method.is_idempotent() && load.body_bytes <= REPLAYED_BYTES_MAX;
    let failed = match &sample.fate {
        // A client that gives up early proves nothing, unlike one whose connection breaks.
        Fate::NoAnswer => sample.took < load.timeout || sample.at_edge >= PATIENCE_MIN,
        Fate::Refused { reason, .. } => FAILURES.contains(&&**reason),
        Fate::Answered { .. } => false,
    };
    if !replayable || !failed || gave_up_early(stage, sample, load) {
        return;
    }
    if let Some(region) = alternative(stage, sample, load) {
        let what = format!(
            "{} failed with {}, but {region} could have served it",
            name(load, sample),
            sample.fate.word()
        );
        violation(stage, "answered-if-possible", Some(&sample.last_edge), what);
    }
}

/// Returns a region that had been healthy since well before the request, together with the links to it.
fn alternative(stage: &RunContext, sample: &Sample, load: &Load) -> Option<String> {
    let truth = stage.truth.borrow();
    let since = sample.sent.checked_sub(SETTLED);
    let sound = |part: Component| truth.is_sound(&part, since);
    let edge = &sample.last_edge;
    if !truth.is_node_sound(edge, since) || !sound(Component::Geo(edge.clone())) {
        return None;
    }
    let document = |node: &str| Component::Document(node.to_owned(), load.tenant.clone());
    // During a rollout, the tenant's requests may meet a node with a document that does not work.
    let fleet = &stage.scenario.fleet;
    if fleet.history_voters > 0 && !fleet.node_names().all(|node| sound(document(&node))) {
        return None;
    }
    let read = truth.had(edge, DOCUMENT_READ_WITHIN, sample.sent);
    let places = known_places(stage, load, (edge, read), (edge, sample.sent));
    // A node refuses what its own document forbids, even if that of the edge is older.
    let permits = |node: &str, region: &String| {
        let places = known_places(stage, load, (node, read), (edge, sample.sent));
        places.iter().all(|places| places.contains(region))
    };
    let pools = &fleet.tenant(&load.tenant)?.pools;
    let mut regions = fleet.regions.iter().filter(|region| {
        pools.contains(&region.name)
            && places.iter().all(|places| places.contains(&region.name))
            && sound(Component::Backends(region.name.clone(), None))
            && sound(Component::Backends(region.name.clone(), Some(load.tenant.clone())))
            && sound(document(edge))
            && region.backend_latency < response_timeout(stage, load)
    });
    let found = regions.find(|region| {
        region.node_names().any(|node| {
            // In its own region, the edge sends requests to the backends directly.
            node == *edge
                || (fleet.region_of(edge).is_some_and(|own| own.name != region.name)
                    && truth.is_node_sound(&node, since)
                    && sound(document(&node))
                    && sound(Component::Way(edge.clone(), node.clone()))
                    && sound(Component::Way(node.clone(), edge.clone()))
                    && permits(&node, &region.name))
        })
    });
    found.map(|region| region.name.clone())
}

/// Returns whether the client's timeout is shorter than the total time that all regions the request can
/// be sent to may take. No node knows how long a client will wait.
fn gave_up_early(stage: &RunContext, sample: &Sample, load: &Load) -> bool {
    let (fleet, timeout) = (&stage.scenario.fleet, response_timeout(stage, load));
    let Some(tenant) = fleet.tenant(&load.tenant) else { return false };
    let read = stage.truth.borrow().had(&sample.last_edge, DOCUMENT_READ_WITHIN, sample.sent);
    let places = known_places(stage, load, (&sample.last_edge, read), (&sample.last_edge, sample.sent));
    let regions = fleet.regions.iter().filter(|region| {
        tenant.pools.contains(&region.name) && places.iter().any(|places| places.contains(&region.name))
    });
    let takes = regions.map(|region| {
        let slower = stage.scenario.faults.iter().map(|timed| match &timed.fault {
            Fault::Backends { regions, tenant, how }
                if regions.contains(&region.name)
                    && tenant.as_ref().is_none_or(|tenant| *tenant == load.tenant) =>
            {
                how.latency
            }
            _ => Duration::ZERO,
        });
        let rtt = way(stage, &sample.last_edge, &region.name).map_or(Duration::ZERO, |(rtt, _)| rtt);
        rtt + timeout.min(region.backend_latency + slower.sum::<Duration>())
    });
    let limit = load.timeout;
    sample.fate == Fate::NoAnswer && sample.took >= limit && takes.sum::<Duration>() + SLACK >= limit
}

/// Returns the tenant's response timeout.
fn response_timeout(stage: &RunContext, load: &Load) -> Duration {
    let tenant = stage.scenario.fleet.tenant(&load.tenant);
    tenant.and_then(|tenant| tenant.response_timeout).unwrap_or(RESPONSE_TIMEOUT)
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
