//! Determines where a tenant's requests may be served and recorded, according to the documents known to
//! a node.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{Delivery, FinishedRequest, forwarding_nodes, sent_of};
use crate::judge::Fate;
use crate::run::RunContext;
use crate::run::truth::{ClientLocation, Component, permitted, permitted_to_anybody};
use crate::scenario::{Fault, Load, Receive, Rules};

/// A node that has decided about a request.
#[derive(Clone, Copy)]
pub(super) struct Decider<'n> {
    pub(super) node: &'n str,
    /// The earliest time at which it can have loaded the document that it applied.
    pub(super) since: Duration,
}

/// The nodes that have decided about a request that a backend has received.
pub(super) struct Deciders<'n> {
    pub(super) edge: Decider<'n>,
    pub(super) server: Decider<'n>,
}

/// The arrival of a load's request at its edge.
struct Arrival<'a> {
    stage: &'a RunContext,
    load: &'a Load,
    edge: &'a str,
    sent: Duration,
}

/// The request that a line of an access log is about.
#[derive(Clone, Copy)]
pub(in crate::run) struct RecordedRequest {
    /// The position of its load.
    pub(in crate::run) load: usize,
    /// When it was sent; `None` if the line does not identify it.
    pub(in crate::run) sent: Option<Duration>,
}

impl Delivery<'_> {
    /// Checks that edge and serving node each know a document that allows the regions of the backend and of
    /// the serving node.
    pub(super) fn check_residency(&self) {
        let Self { stage, receipt, load, .. } = *self;
        let served_in = [&receipt.region, &self.server_region.name];
        let arrival = Arrival { stage, load, edge: self.edge.node, sent: sent_of(stage, &receipt.target) };
        for (decider, role) in [(self.edge, "edge"), (self.server, "serving node")] {
            let places = arrival.known_places(decider);
            if !places.iter().any(|places| served_in.iter().all(|region| places.contains(*region))) {
                let (target, nodes) = (&receipt.target, forwarding_nodes(receipt).join(", "));
                let what = format!(
                    "{target} of {} was served in {} through {nodes}; no document known to its {role} allows that",
                    load.tenant, receipt.region,
                );
                stage.violation("served-in-place", Some(self.server.node), what);
            }
        }
    }
}

impl FinishedRequest<'_> {
    /// Checks that the response comes from a region that a document of the edge allows.
    pub(super) fn check_served_in_place(&self) {
        let Some(region) = self.sample.fate.region() else { return };
        if !self.known_places(self.last_edge()).iter().any(|places| places.contains(region)) {
            self.violation(
                "served-in-place",
                &format!("was served in {region}, which its rules do not allow"),
            );
        }
    }

    /// Checks that with `receive = "allowed"`, a node outside the allowed regions only responds with 421. It
    /// may also refuse requests because it is draining or full, before it knows their tenant.
    pub(super) fn check_received_in_place(&self) {
        let fate = &self.sample.fate;
        let (Fate::Answered { status, .. } | Fate::Refused { status, .. }) = fate else { return };
        if *status != 421 && !SAYS_OF_ITSELF.contains(&fate.word()) && !self.edge_may_receive() {
            let what = format!("got status {status} from {}, outside its regions", self.last_edge());
            self.violation("received-in-place", &what);
        }
    }

    fn edge_may_receive(&self) -> bool {
        let permits = |rules: &Rules| {
            rules.receive != Receive::Allowed
                || permitted_to_anybody(rules, &self.stage.scenario.fleet).contains(&self.edge_region.name)
        };
        let truth = self.stage.truth.borrow();
        truth.rules_since(self.last_edge(), &self.load.tenant, self.edge_since()).into_iter().any(permits)
    }

    /// Returns the regions where the request may be served, for each document that a node has had since the
    /// edge can have loaded its own.
    pub(super) fn known_places(&self, node: &str) -> Vec<BTreeSet<String>> {
        let arrival =
            Arrival { stage: self.stage, load: self.load, edge: self.last_edge(), sent: self.sample.sent };
        arrival.known_places(Decider { node, since: self.edge_since() })
    }

    /// Returns the earliest time at which the edge can have loaded the document that it applied.
    fn edge_since(&self) -> Duration {
        self.stage.truth.borrow().had(self.last_edge(), DOCUMENT_READ_WITHIN, self.sample.sent)
    }
}

impl<'n> Deciders<'n> {
    /// Determines when edge and serving node have decided about a request that a backend received at `at`.
    /// A stalled node decides late; a distant edge, or one that waited for a stalled node, has decided
    /// earlier.
    pub(super) fn new(stage: &RunContext, edge: &'n str, server: &'n str, at: Duration) -> Self {
        let truth = stage.truth.borrow();
        let server = Decider { node: server, since: truth.had(server, DOCUMENT_READ_WITHIN, at) };
        if edge == server.node {
            return Self { edge: server, server };
        }
        let stood_still = at.saturating_sub(DOCUMENT_READ_WITHIN).saturating_sub(server.since);
        let decided = at.saturating_sub(stood_still + longer(stage, edge, server.node));
        Self { edge: Decider { node: edge, since: truth.had(edge, DOCUMENT_READ_WITHIN, decided) }, server }
    }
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

impl Arrival<'_> {
    /// Returns the regions where the request may be served, for each document that a node may have
    /// applied since the given time. The client's location is determined by the edge, which located it when
    /// the request was sent or later.
    fn known_places(&self, Decider { node, since }: Decider<'_>) -> Vec<BTreeSet<String>> {
        let Self { stage, load, edge, sent } = *self;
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
}

/// Returns the regions where a load's request may be recorded, for each document that a node may have
/// had when the request ended. The node has written the record since the previous check. An unidentified
/// request may have come through any edge of the load.
pub(in crate::run) fn recording_places(
    stage: &RunContext,
    node: &str,
    request: RecordedRequest,
) -> Vec<BTreeSet<String>> {
    let now = stage.now();
    let since = stage.truth.borrow().had(node, DOCUMENT_READ_WITHIN + WRITTEN_WITHIN, now);
    let sent = request.sent.unwrap_or_else(|| now.saturating_sub(REMEMBERED));
    let load = &stage.scenario.loads[request.load];
    let arrivals = load.edges.iter().map(|edge| Arrival { stage, load, edge, sent });
    arrivals.flat_map(|arrival| arrival.known_places(Decider { node, since })).collect()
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
