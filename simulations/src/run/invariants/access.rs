//! Checks that nodes admit exactly the requests that the documents admit. Wherever a node has a choice,
//! such as between an old document and one that it has only just got, every possible result is accepted.

use std::net::IpAddr;
use std::time::Duration;

use super::residency::{DOCUMENT_READ_WITHIN, Decider};
use super::{Delivery, FinishedRequest};
use crate::fleet::{RegionPlan, geo};
use crate::judge::Fate;
use crate::run::RunContext;
use crate::run::truth::GroundTruth;
use crate::run::truth::gates::GateVersion;
use crate::run::wallet::Credential;
use crate::scenario::{Gate, Load, marked};

mod forwarding;
mod issuer_keys;
mod model;

use issuer_keys::TokenAtNode;
use model::{Doubts, Request, Verdict};

/// The request policies with which a node checks a request.
#[derive(Clone, Copy)]
struct Checkpoint<'c> {
    node: &'c str,
    gate: &'c Gate,
}

/// The possible results for a request that has passed edge and serving node.
#[derive(Default)]
struct Expectation<'s> {
    /// The request policies that may have been the newer ones.
    newer: Vec<&'s Gate>,
    verdicts: Vec<Verdict>,
}

/// A request of a tenant with request policies.
struct Case<'s> {
    stage: &'s RunContext,
    truth: &'s GroundTruth,
    load: &'s Load,
    credential: Credential,
    sent: Duration,
}

/// Checks that the newer of the documents of edge and serving node admits a request that a backend has
/// received, and that it was changed as the documents say.
pub(super) fn received(delivery: &Delivery<'_>) {
    let Delivery { stage, receipt, load, edge, server, .. } = *delivery;
    let truth = stage.truth.borrow();
    let Some(case) = Case::of_target(stage, &truth, &receipt.target) else { return };
    let report = |invariant, what: &str| {
        let what = format!("{} of {} through {} {what}", receipt.target, load.tenant, receipt.via.join(", "));
        stage.violation(invariant, Some(server.node), what);
    };
    let Expectation { newer, verdicts } = case.expectation(edge, server);
    if !verdicts.iter().any(|verdict| matches!(verdict, Verdict::Admit(_))) {
        let what = format!("reached a backend, but the newer document rejects it with {}", words(&verdicts));
        report("admitted-by-the-rules", &what);
    }
    if let Some(what) = forwarding::leak(receipt, &case.credential, &newer, &verdicts) {
        report("backends-see-verified-identities", &what);
    }
    let applied: Vec<_> = case.documents(server).iter().map(|document| &document.gate).chain(newer).collect();
    if let Some(what) = forwarding::damage(receipt, &case.request(), &applied) {
        report("forwarded-as-configured", &what);
    }
}

/// Checks that the edge's document, or a newer one of a node that may have served the request, rejects a
/// request for the reason that its client was given.
pub(super) fn answered(request: &FinishedRequest<'_>) {
    let FinishedRequest { stage, sample, .. } = *request;
    let Fate::Refused { reason, .. } = &sample.fate else { return };
    let truth = stage.truth.borrow();
    let case = Case::new(stage, &truth, sample.load, sample.number);
    let Some(case) = case.filter(|_| model::REASONS.contains(&&**reason)) else { return };
    let verdicts = case.possible_verdicts(request);
    if !verdicts.iter().any(|verdict| verdict.word() == reason) {
        let what = format!("was refused with {reason}; expected: {}", words(&verdicts));
        request.violation("rejected-by-the-rules", &what);
    }
}

impl<'s> Case<'s> {
    /// Returns `None` if the request's tenant never has request policies.
    fn new(stage: &'s RunContext, truth: &'s GroundTruth, load: usize, number: u64) -> Option<Self> {
        let credential = stage.wallets.borrow().get(load)?.shown(number)?.clone();
        Some(Self {
            stage,
            truth,
            load: &stage.scenario.loads[load],
            credential,
            sent: stage.sent(load, number)?,
        })
    }

    /// Returns the request that a backend has received with this path and query.
    fn of_target(stage: &'s RunContext, truth: &'s GroundTruth, target: &str) -> Option<Self> {
        let (name, number) = marked(target)?;
        Self::new(stage, truth, stage.scenario.loads.iter().position(|load| load.name == name)?, number)
    }

    /// Evaluates the request with every pair of documents that the two nodes may have applied.
    fn expectation(&self, edge: Decider<'_>, server: Decider<'_>) -> Expectation<'s> {
        let mut expected = Expectation::default();
        for at_edge in self.documents(edge) {
            for at_server in self.documents(server) {
                let (node, gate) = if at_server.version > at_edge.version {
                    (server.node, &at_server.gate)
                } else {
                    (edge.node, &at_edge.gate)
                };
                let first = Checkpoint { node: edge.node, gate: &at_edge.gate };
                expected.newer.push(gate);
                expected.verdicts.extend(self.verdicts(first, Checkpoint { node, gate }));
            }
        }
        expected
    }

    /// Returns the results with each document of the edge, and with each newer one of a possible server.
    fn possible_verdicts(&self, request: &FinishedRequest<'_>) -> Vec<Verdict> {
        let since = |node| self.truth.had(node, DOCUMENT_READ_WITHIN, request.sample.sent);
        let documents = |node| self.documents(Decider { node, since: since(node) });
        let (servers, mut verdicts) = (self.possible_servers(request.last_edge()), Vec::new());
        for at_edge in documents(request.last_edge()) {
            let edge = Checkpoint { node: request.last_edge(), gate: &at_edge.gate };
            verdicts.extend(self.verdicts(edge, edge));
            for node in &servers {
                let newer = documents(node).iter().filter(|document| document.version > at_edge.version);
                verdicts.extend(
                    newer.flat_map(|newer| self.verdicts(edge, Checkpoint { node, gate: &newer.gate })),
                );
            }
        }
        verdicts
    }

    fn request(&self) -> Request<'_> {
        let path = self.load.path.split('?').next().unwrap_or_default();
        Request { method: &self.load.method, path, credential: &self.credential }
    }

    fn documents(&self, Decider { node, since }: Decider<'_>) -> &'s [GateVersion] {
        self.truth.gates.since(node, &self.load.tenant, since)
    }

    /// Returns the possible results if `edge` checks the client's network, and `access` checks access.
    fn verdicts(&self, edge: Checkpoint<'_>, access: Checkpoint<'_>) -> Vec<Verdict> {
        let request = self.request();
        if !model::permits_network(edge.gate, request.path, self.client_address(edge.node)) {
            return vec![Verdict::Refuse(model::NETWORK_NOT_PERMITTED)];
        }
        let mut doubts = self.doubts(access.node);
        // A serving node may rely on the edge for the signature.
        doubts.may_have_key =
            doubts.may_have_key || (access.node != edge.node && self.doubts(edge.node).may_have_key);
        model::verdicts(access.gate, &request, &doubts)
    }

    fn doubts(&self, node: &str) -> Doubts {
        let Credential::Token(token) = &self.credential else { return Doubts::none() };
        TokenAtNode::new(self, token, node).map_or_else(Doubts::none, |token| token.doubts())
    }

    fn client_address(&self, edge: &str) -> IpAddr {
        let mut regions = (1..).zip(&self.stage.scenario.fleet.regions);
        let region = regions.find(|(_, region)| region.node_names().any(|node| node == edge));
        geo::address(self.load.country, region.map_or(0, |(number, _)| number))
    }

    /// Returns the nodes to which an edge can relay the request: those of other regions with a pool.
    fn possible_servers(&self, edge: &str) -> Vec<String> {
        let fleet = &self.stage.scenario.fleet;
        let pools = fleet.tenant(&self.load.tenant).into_iter().flat_map(|tenant| &tenant.pools);
        let others = pools.filter(|pool| fleet.region_of(edge).is_some_and(|own| own.name != **pool));
        others.filter_map(|pool| fleet.region(pool)).flat_map(RegionPlan::node_names).collect()
    }
}

fn words(verdicts: &[Verdict]) -> String {
    let mut words: Vec<_> = verdicts.iter().map(Verdict::word).collect();
    words.sort_unstable();
    words.dedup();
    words.join(" or ")
}
