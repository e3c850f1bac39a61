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
    context: &'s RunContext,
    truth: &'s GroundTruth,
    load: &'s Load,
    /// The request's number within the load.
    number: u64,
    credential: Credential,
    sent: Duration,
}

/// Checks that the newer of the documents of edge and serving node admits a request that a backend has
/// received, and that it was changed as the documents say.
pub(super) fn received(delivery: &Delivery<'_>) {
    let Delivery { context, receipt, load, edge, server, .. } = *delivery;
    let truth = context.truth.borrow();
    let Some(case) = Case::of_target(context, &truth, &receipt.target) else { return };
    let report = |invariant, what: &str| {
        let what = format!("{} of {} through {} {what}", receipt.target, load.tenant, receipt.via.join(", "));
        context.violation(invariant, Some(server.node), what);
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
    let FinishedRequest { context, sample, .. } = *request;
    let Fate::Refused { reason, .. } = &sample.fate else { return };
    let truth = context.truth.borrow();
    let case = Case::new(context, &truth, sample.load, sample.number);
    let Some(case) = case.filter(|_| model::REASONS.contains(&&**reason)) else { return };
    let verdicts = case.possible_verdicts(request);
    if !verdicts.iter().any(|verdict| verdict.label() == reason) {
        let what = format!("was refused with {reason}; expected: {}", words(&verdicts));
        request.violation("rejected-by-the-rules", &what);
    }
}

impl<'s> Case<'s> {
    /// Returns `None` if the request's tenant never has request policies.
    fn new(context: &'s RunContext, truth: &'s GroundTruth, load: usize, number: u64) -> Option<Self> {
        let credential = context.wallets.borrow().get(load)?.shown(number)?.clone();
        Some(Self {
            context,
            truth,
            load: &context.scenario.loads[load],
            number,
            credential,
            sent: context.sent(load, number)?,
        })
    }

    /// Returns the request that a backend has received with this path and query.
    fn of_target(context: &'s RunContext, truth: &'s GroundTruth, target: &str) -> Option<Self> {
        let (name, number) = marked(target)?;
        Self::new(context, truth, context.scenario.loads.iter().position(|load| load.name == name)?, number)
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
        let servers = self.possible_servers(request.last_edge());
        let mut verdicts = Vec::new();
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
        let mut regions = (1..).zip(&self.context.scenario.fleet.regions);
        let region = regions.find(|(_, region)| region.node_names().any(|node| node == edge));
        geo::address(
            self.load.country,
            region.map_or(0, |(number, _)| number),
            self.load.client_of(self.number),
        )
    }

    /// Returns the nodes to which an edge can relay the request: those of other regions with a pool.
    fn possible_servers(&self, edge: &str) -> Vec<String> {
        let fleet = &self.context.scenario.fleet;
        let pools = fleet.tenant(&self.load.tenant).into_iter().flat_map(|tenant| &tenant.pools);
        let others = pools.filter(|pool| fleet.region_of(edge).is_some_and(|own| own.name != **pool));
        others.filter_map(|pool| fleet.region(pool)).flat_map(RegionPlan::node_names).collect()
    }
}

fn words(verdicts: &[Verdict]) -> String {
    let mut words: Vec<_> = verdicts.iter().map(Verdict::label).collect();
    words.sort_unstable();
    words.dedup();
    words.join(" or ")
}

#[cfg(test)]
mod tests {
    use crate::fleet::ReceivedRequest;
    use crate::run::testing::{self, NONE, receipt, refused, sample};

    const ADMITTED: [&str; 1] = ["admitted-by-the-rules"];
    const REJECTED: [&str; 1] = ["rejected-by-the-rules"];
    const GATE: [&str; 3] = [
        "tenants.shop.access = 'consumers'",
        "tenants.shop.consumers.app = { keys = ['one'], scopes = ['read'] }",
        "load.web.consumer = 'app'",
    ];

    /// Returns a fault after which a node requires a scope that the consumer lacks.
    fn narrowed(node: &str) -> String {
        format!(
            "fault = [{{ kind = 'document', at = '10s', nodes = ['{node}'], tenant = 'shop', access.scopes = ['write'] }}]"
        )
    }

    /// Returns the violations if a request from `eu-1` reaches a backend through `us-1`.
    fn relayed(change: &str, at_ms: u64) -> Vec<String> {
        let other_headers = vec![("x-graticule-consumer".to_owned(), "app".to_owned())];
        let request = ReceivedRequest { other_headers, ..receipt(&["eu-1", "us-1"], "us", at_ms) };
        testing::received(&[&GATE[..], &[change]].concat(), &request)
    }

    /// Returns the violations if `eu-1` refuses a request after 20 s.
    fn rejected(change: &str, reason: &str) -> Vec<String> {
        testing::answered(&[&GATE[..], &[change]].concat(), &sample("eu-1", 20_000, refused(403, reason)))
    }

    #[test]
    fn only_requests_with_a_genuine_key_may_reach_a_backend() {
        assert_eq!(relayed("load.web.shows = 'valid'", 0), NONE);
        assert_eq!(relayed("load.web.shows = 'forged'", 0), ADMITTED);
        assert_eq!(relayed("load.web.shows = 'nothing'", 0), ADMITTED);
        assert_eq!(relayed("load.web.key = 'two'", 0), ADMITTED);
    }

    #[test]
    fn newer_document_of_either_node_applies_after_five_seconds() {
        for node in ["eu-1", "us-1"] {
            assert_eq!(relayed(&narrowed(node), 14_900), NONE, "{node}");
            assert_eq!(relayed(&narrowed(node), 15_100), ADMITTED, "{node}");
        }
    }

    #[test]
    fn newer_document_of_the_serving_node_may_admit_more() {
        let fault = "fault = [{ kind = 'document', at = '10s', nodes = ['us-1'], tenant = 'shop', access = 'anyone' }]";
        let changes = [&GATE[..], &["load.web.shows = 'nothing'", fault]].concat();
        assert_eq!(testing::received(&changes, &receipt(&["eu-1", "us-1"], "us", 20_000)), NONE);
    }

    #[test]
    fn networks_are_those_of_the_edge() {
        let denied_on = |node: &str| {
            format!(
                "fault = [{{ kind = 'document', at = '10s', nodes = ['{node}'], tenant = 'shop', networks.deny = ['20.0.0.0/6'] }}]"
            )
        };
        assert_eq!(relayed(&denied_on("eu-1"), 20_000), ADMITTED);
        assert_eq!(relayed(&denied_on("us-1"), 20_000), NONE);
    }

    #[test]
    fn address_of_a_client_follows_from_its_country_and_the_region_of_its_edge() {
        let changes = ["tenants.shop.networks.deny = ['20.3.2.1/32']", "load.web.country = 'AD'"];
        assert_eq!(testing::received(&changes, &receipt(&["us-1"], "us", 0)), ADMITTED);
        assert_eq!(testing::received(&changes, &receipt(&["eu-1"], "eu", 0)), NONE);
    }

    #[test]
    fn refusal_must_have_the_reason_that_the_document_gives() {
        assert_eq!(rejected("load.web.shows = 'valid'", "consumer-unknown"), REJECTED);
        assert_eq!(rejected("load.web.shows = 'forged'", "consumer-unknown"), NONE);
        assert_eq!(rejected("load.web.shows = 'forged'", "consumer-not-permitted"), REJECTED);
    }

    #[test]
    fn refusal_may_follow_a_newer_document_only_in_another_region() {
        assert_eq!(rejected(&narrowed("us-1"), "consumer-not-permitted"), NONE);
        assert_eq!(rejected(&narrowed("eu-2"), "consumer-not-permitted"), REJECTED);
    }

    #[test]
    fn refusals_that_no_request_policy_causes_are_not_compared() {
        assert_eq!(rejected("load.web.shows = 'valid'", "overloaded"), NONE);
    }
}
