//! Checks that nodes admit exactly the requests that the documents admit. Wherever a node has a choice,
//! such as between an old document and one that it has only just got, every possible result is accepted.

use std::net::IpAddr;
use std::time::Duration;

use super::residency::DOCUMENT_READ_WITHIN;
use super::{name, violation};
use crate::fleet::{ReceivedRequest, RegionPlan, geo};
use crate::judge::{Fate, Sample};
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

/// A node that has decided about a request.
#[derive(Clone, Copy)]
pub(super) struct Decider<'n> {
    pub(super) node: &'n str,
    /// The earliest time at which it can have loaded the document that it applied.
    pub(super) since: Duration,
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
pub(super) fn received(
    stage: &RunContext,
    receipt: &ReceivedRequest,
    edge: Decider<'_>,
    server: Decider<'_>,
) {
    let truth = stage.truth.borrow();
    let case = marked(&receipt.target).and_then(|(name, number)| {
        Case::new(stage, &truth, stage.scenario.loads.iter().position(|load| load.name == name)?, number)
    });
    let Some(case) = case else { return };
    let report = |invariant, what: &str| {
        let what =
            format!("{} of {} through {} {what}", receipt.target, case.load.tenant, receipt.via.join(", "));
        violation(stage, invariant, Some(server.node), what);
    };
    let (mut newer, mut verdicts) = (Vec::new(), Vec::new());
    for at_edge in case.documents(edge) {
        for at_server in case.documents(server) {
            let (node, document) = if at_server.version > at_edge.version {
                (server.node, at_server)
            } else {
                (edge.node, at_edge)
            };
            newer.push(&document.gate);
            verdicts.extend(case.verdicts(edge.node, &at_edge.gate, (node, &document.gate)));
        }
    }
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
pub(super) fn answered(stage: &RunContext, sample: &Sample) {
    let Fate::Refused { reason, .. } = &sample.fate else { return };
    let truth = stage.truth.borrow();
    let case = Case::new(stage, &truth, sample.load, sample.number);
    let Some(case) = case.filter(|_| model::REASONS.contains(&&**reason)) else { return };
    let documents =
        |node| case.documents(Decider { node, since: truth.had(node, DOCUMENT_READ_WITHIN, sample.sent) });
    let (edge, servers) = (&*sample.last_edge, case.possible_servers(&sample.last_edge));
    let mut verdicts = Vec::new();
    for at_edge in documents(edge) {
        verdicts.extend(case.verdicts(edge, &at_edge.gate, (edge, &at_edge.gate)));
        for server in &servers {
            for newer in documents(server).iter().filter(|document| document.version > at_edge.version) {
                verdicts.extend(case.verdicts(edge, &at_edge.gate, (server, &newer.gate)));
            }
        }
    }
    if !verdicts.iter().any(|verdict| verdict.word() == reason) {
        let what =
            format!("{} was refused with {reason}; expected: {}", name(case.load, sample), words(&verdicts));
        violation(stage, "rejected-by-the-rules", Some(edge), what);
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

    fn request(&self) -> Request<'_> {
        let path = self.load.path.split('?').next().unwrap_or_default();
        Request { method: &self.load.method, path, credential: &self.credential }
    }

    fn documents(&self, Decider { node, since }: Decider<'_>) -> &'s [GateVersion] {
        self.truth.gates.since(node, &self.load.tenant, since)
    }

    /// Returns the possible results if the edge checks the client's network with its document, and `node`
    /// checks access with `gate`.
    fn verdicts(&self, edge: &str, at_edge: &Gate, (node, gate): (&str, &Gate)) -> Vec<Verdict> {
        let request = self.request();
        if !model::permits_network(at_edge, request.path, self.client_address(edge)) {
            return vec![Verdict::Refuse(model::NETWORK_NOT_PERMITTED)];
        }
        let mut doubts = self.doubts(node);
        // A serving node may rely on the edge for the signature.
        doubts.may_have_key = doubts.may_have_key || (node != edge && self.doubts(edge).may_have_key);
        model::verdicts(gate, &request, &doubts)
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
