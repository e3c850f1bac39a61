//! The invariants that hold for every request regardless of faults. They are checked against the ground
//! truth, not against the state of any node.

use std::time::Duration;

use super::recorder::InvariantViolation;
use super::{RunContext, documents};
use crate::fleet::ReceivedRequest;
use crate::judge::Sample;
use crate::scenario::{Load, marked};

mod access;
mod availability;
mod budgets;
mod draining;
mod gossip;
mod latency;
mod residency;

use access::Decider;
use availability::answered_if_possible;
pub(super) use budgets::within_budgets;
use draining::{not_by_who_leaves, not_from_who_has_left};
pub(super) use gossip::called_dead;
use latency::answered_in_time;
pub(super) use residency::recording_places;
use residency::{DOCUMENT_READ_WITHIN, decided_since, known_places, received_in_place};

/// Checks a request that a backend has received.
pub(super) fn received(stage: &RunContext, receipt: &ReceivedRequest) {
    stage.count_check();
    let Some(load) = load_of(stage, receipt) else {
        return violation(stage, "nothing-invented", None, format!("no client sent {}", receipt.target));
    };
    let nodes: Vec<_> = receipt.via.iter().map(|via| via.trim_start_matches("1.1 ").to_owned()).collect();
    let (Some(edge), Some(server)) = (nodes.first(), nodes.last()) else {
        return violation(
            stage,
            "nothing-invented",
            None,
            format!("{} was not forwarded by any node", receipt.target),
        );
    };
    let Some(serving) = stage.scenario.fleet.region_of(server) else {
        let what = format!("{} was forwarded by {server}, which is not in the fleet", receipt.target);
        return violation(stage, "nothing-invented", None, what);
    };
    // The region of the backend and that of the serving node.
    let served_in = [&receipt.region, &serving.name];
    let located = (&edge[..], sent_of(stage, &receipt.target));
    let at = stage.recorder.since_beginning(receipt.at);
    let (edge_since, server_since) = decided_since(stage, (edge, server), at);
    for (node, since, role) in [(edge, edge_since, "edge"), (server, server_since, "serving node")] {
        let places = known_places(stage, load, (node, since), located);
        if !places.iter().any(|places| served_in.iter().all(|region| places.contains(*region))) {
            let what = format!(
                "{} of {} was served in {} through {}; no document known to its {role} allows that",
                receipt.target,
                load.tenant,
                receipt.region,
                nodes.join(", ")
            );
            violation(stage, "served-in-place", Some(server), what);
        }
    }
    not_by_who_leaves(stage, receipt, (edge, server), at);
    let (edge, server) =
        (Decider { node: edge, since: edge_since }, Decider { node: server, since: server_since });
    access::received(stage, receipt, edge, server);
}

/// Checks a request whose client has a response or has given up.
pub(super) fn answered(stage: &RunContext, sample: &Sample) {
    stage.count_check();
    documents::observe(stage);
    let load = &stage.scenario.loads[sample.load];
    documents::count_failure(stage, sample, load);
    let Some(edge) = stage.scenario.fleet.region_of(&sample.last_edge) else { return };
    let since = stage.truth.borrow().had(&sample.last_edge, DOCUMENT_READ_WITHIN, sample.sent);
    let places = known_places(stage, load, (&sample.last_edge, since), (&sample.last_edge, sample.sent));
    if let Some(region) =
        sample.fate.region().filter(|region| !places.iter().any(|places| places.contains(*region)))
    {
        let what = format!("{} was served in {region}, which its rules do not allow", name(load, sample));
        violation(stage, "served-in-place", Some(&sample.last_edge), what);
    }
    received_in_place(stage, sample, (load, &edge.name));
    access::answered(stage, sample);
    answered_if_possible(stage, sample, load);
    answered_in_time(stage, sample, load);
    not_from_who_has_left(stage, sample, load);
}

fn load_of<'s>(stage: &'s RunContext, receipt: &ReceivedRequest) -> Option<&'s Load> {
    let (name, _) = marked(&receipt.target)?;
    let load = stage.scenario.loads.iter().find(|load| load.name == name)?;
    (stage.scenario.fleet.tenant(&load.tenant)?.host() == receipt.host).then_some(load)
}

/// Returns when the request with this target was sent.
fn sent_of(stage: &RunContext, target: &str) -> Duration {
    let sent = marked(target).and_then(|(name, number)| {
        stage.sent(stage.scenario.loads.iter().position(|load| load.name == name)?, number)
    });
    sent.unwrap_or_else(|| stage.now())
}

fn name(load: &Load, sample: &Sample) -> String {
    format!("{}/{} of {} at {}", load.name, sample.number, load.tenant, sample.last_edge)
}

fn violation(stage: &RunContext, invariant: &'static str, node: Option<&str>, what: String) {
    stage.recorder.violation(InvariantViolation { invariant, node: node.map(str::to_owned), what });
}

/// The time after which a fault has no more effects: the backoff between connection attempts to a peer
/// grows to 10 s, an attempt takes 3 s, and health checks of backends need several rounds.
const SETTLED: Duration = Duration::from_secs(16);
/// Maximum processing time in addition to the round trip. Shorter than the minimum time after which a
/// peer is suspected.
const SLACK: Duration = Duration::from_millis(90);
