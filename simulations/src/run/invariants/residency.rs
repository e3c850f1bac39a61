//! Determines where a tenant's requests may be served and recorded, according to the documents known to
//! a node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{name, violation};
use crate::judge::{Fate, Sample};
use crate::run::RunContext;
use crate::run::truth::{ClientLocation, Component, permitted, permitted_to_anybody};
use crate::scenario::{Fault, Load, Receive, Rules};

/// Checks that with `receive = "allowed"`, a node outside the allowed regions only responds with 421. It
/// may also refuse requests because it is draining or full, before it knows their tenant.
pub(super) fn received_in_place(stage: &RunContext, sample: &Sample, (load, edge): (&Load, &str)) {
    let truth = stage.truth.borrow();
    let since = truth.had(&sample.last_edge, DOCUMENT_READ_WITHIN, sample.sent);
    let rules = truth.rules_since(&sample.last_edge, &load.tenant, since);
    let outside = |rules: &Rules| {
        rules.receive == Receive::Allowed
            && !permitted_to_anybody(rules, &stage.scenario.fleet).contains(edge)
    };
    let said = match &sample.fate {
        Fate::Answered { status, .. } | Fate::Refused { status, .. } => *status,
        Fate::NoAnswer => return,
    };
    if said != 421 && !SAYS_OF_ITSELF.contains(&sample.fate.word()) && rules.into_iter().all(outside) {
        drop(truth);
        let what = format!(
            "{} got status {said} from {}, outside its regions",
            name(load, sample),
            sample.last_edge
        );
        violation(stage, "received-in-place", Some(&sample.last_edge), what);
    }
}

/// Returns the earliest times at which edge and serving node can have loaded the documents that they
/// applied to a request that a backend received at `at`. A stalled node decides late; a distant edge, or
/// one that waited for a stalled node, has decided earlier.
pub(super) fn decided_since(
    stage: &RunContext,
    (edge, server): (&str, &str),
    at: Duration,
) -> (Duration, Duration) {
    let truth = stage.truth.borrow();
    let server_since = truth.had(server, DOCUMENT_READ_WITHIN, at);
    if edge == server {
        return (server_since, server_since);
    }
    let stood_still = at.saturating_sub(DOCUMENT_READ_WITHIN).saturating_sub(server_since);
    let decided = at.saturating_sub(stood_still + longer(stage, edge, server));
    (truth.had(edge, DOCUMENT_READ_WITHIN, decided), server_since)
}

/// Returns the maximum additional latency between two nodes due to faults.
fn longer(stage: &RunContext, from: &str, to: &str) -> Duration {
    let longer = stage.scenario.faults.iter().map(|timed| match &timed.fault {
        Fault::Link { from: here, to: there, impairment }
            if here.iter().any(|node| node == from) && there.iter().any(|node| node == to) =>
        {
            impairment.latency + impairment.jitter
        }
        _ => Duration::ZERO,
    });
    longer.sum()
}

/// Returns the regions where a load's requests may be served, for each document that a node may have
/// applied since the given time. The client's location is determined by the edge, which located it when
/// the request was sent or later.
pub(super) fn known_places(
    stage: &RunContext,
    load: &Load,
    (node, since): (&str, Duration),
    (edge, sent): (&str, Duration),
) -> Vec<BTreeSet<String>> {
    let (fleet, truth) = (&stage.scenario.fleet, stage.truth.borrow());
    let told = truth.had(edge, DOCUMENT_READ_WITHIN, sent);
    let whereabouts = load.country.map_or(ClientLocation::Nowhere, ClientLocation::In);
    let geo_sound = truth.is_sound(&Component::Geo(edge.to_owned()), Some(told));
    // With a faulty geo database, the edge may not know the client's location.
    let whereabouts = [Some(whereabouts), (!geo_sound).then_some(ClientLocation::Nowhere)];
    let documents = truth.rules_since(node, &load.tenant, since);
    let places = whereabouts
        .into_iter()
        .flatten()
        .flat_map(|whereabouts| documents.iter().map(move |rules| permitted(rules, fleet, whereabouts)));
    places.collect()
}

/// Returns the regions where a load's request may be recorded, for each document that a node may have
/// had when the request ended. The node has written the record since the previous check. An unidentified
/// request may have come through any edge of the load.
pub(in crate::run) fn recording_places(
    stage: &RunContext,
    node: &str,
    (load, number): (usize, Option<u64>),
) -> Vec<BTreeSet<String>> {
    let now = stage.now();
    let since = stage.truth.borrow().had(node, DOCUMENT_READ_WITHIN + WRITTEN_WITHIN, now);
    let sent = number.and_then(|number| stage.sent(load, number));
    let sent = sent.unwrap_or_else(|| now.saturating_sub(REMEMBERED));
    let load = &stage.scenario.loads[load];
    let edges = load.edges.iter();
    edges.flat_map(|edge| known_places(stage, load, (node, since), (edge, sent))).collect()
}

/// Refusal reasons that a node can give before it knows the tenant of a request.
const SAYS_OF_ITSELF: [&str; 3] = ["draining", "overloaded", "bad-request"];
/// Maximum time until a changed document is applied. Nodes check for changes every second, and a request
/// that was routed before may still be in flight.
pub(super) const DOCUMENT_READ_WITHIN: Duration = Duration::from_secs(5);
/// Assumed age of a request whose time of sending is unknown.
const REMEMBERED: Duration = Duration::from_mins(1);
/// Maximum time from the end of a request to its line in the access log.
const WRITTEN_WITHIN: Duration = Duration::from_secs(2);
