//! Judges what clients have received by what backends have sent and operators have done.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_api::NewPurge;
use graticule_sim::fleet::{Answer, ReceivedRequest};

use super::shop::{NODES, ROUND_TRIP, Request, Rules, fetched_by};

#[derive(Debug, Default, Clone)]
pub(super) struct History {
    /// The rules by version, from 1 on.
    pub(super) rules: Vec<Rules>,
    pub(super) exchanges: BTreeMap<usize, Exchange>,
    pub(super) purges: Vec<Purge>,
    pub(super) receipts: Vec<ReceivedRequest>,
}

#[derive(Debug, Clone)]
pub(super) struct Exchange {
    pub(super) request: Request,
    pub(super) sent: Duration,
    /// The positions in [`History::rules`] that the nodes used when it was sent, and when it was answered.
    pub(super) versions: [[usize; NODES.len()]; 2],
    pub(super) answer: Option<Answer>,
}

#[derive(Debug, Clone)]
pub(super) struct Purge {
    pub(super) selection: NewPurge,
    pub(super) began: Duration,
    pub(super) ended: Duration,
    pub(super) confirmed: Vec<String>,
}

impl History {
    /// Returns each violated invariant with a request that shows it.
    pub(super) fn violations(&self) -> BTreeMap<&'static str, &Exchange> {
        let mut violations = BTreeMap::new();
        for (number, exchange) in &self.exchanges {
            if let Some(answer) = exchange.answer.as_ref().filter(|answer| answer.status == 200) {
                let violated = self.judge(*number, exchange, answer).into_iter().filter(|(_, holds)| !holds);
                violations.extend(violated.map(|(invariant, _)| (invariant, exchange)));
            }
        }
        violations
    }

    fn judge(&self, number: usize, exchange: &Exchange, answer: &Answer) -> [(&'static str, bool); 6] {
        let request = &exchange.request;
        let source = fetched_by(answer).unwrap();
        let fetcher = &self.exchanges[&source].request;
        // The body is the name of the backend's region.
        let is_source = |receipt: &&ReceivedRequest| {
            header(receipt, "x-number") == source && receipt.region == answer.text()
        };
        let receipt = self.receipts.iter().rfind(is_source).unwrap();
        let at_edge = || self.rules_at(exchange, request.edge).iter();
        let serving = answer.headers["via"].to_str().unwrap().split([' ', ',']).nth(1).unwrap();
        // There are two candidates if the edge's rules have changed during the request.
        let caching = || {
            at_edge().map(|rules| if rules.permit(request, request.edge) { request.edge } else { serving })
        };
        let is_purged_at = |node| {
            self.purges.iter().any(|purge| {
                receipt.at < purge.began && purge.ended < exchange.sent && purge.covers(request, node)
            })
        };
        let has_rules_of =
            |node| header(receipt, "x-release") >= self.rules_at(exchange, node)[0].release as usize;
        // Where anyone has access, a revoked key is removed, and the backend responds as it does to everybody.
        let is_anonymous = receipt
            .other_headers
            .iter()
            .all(|(name, _)| name != "x-graticule-consumer" && name != "x-api-key");
        let is_public = request.path.starts_with("/members") || is_anonymous;
        [
            ("region", at_edge().any(|rules| rules.permit(request, &receipt.region))),
            (
                "place",
                answer.took >= ROUND_TRIP || at_edge().any(|rules| rules.permit(request, request.edge)),
            ),
            ("access", at_edge().any(|rules| rules.admit(request))),
            ("caller", fetcher.path == request.path && (is_public || fetcher.key == request.key)),
            ("purge", !caching().all(is_purged_at)),
            ("rules", source == number || caching().any(has_rules_of)),
        ]
    }

    fn rules_at(&self, exchange: &Exchange, node: &str) -> &[Rules] {
        let node = NODES.iter().position(|name| *name == node).unwrap();
        &self.rules[exchange.versions[0][node]..=exchange.versions[1][node]]
    }
}

impl Purge {
    fn covers(&self, request: &Request, node: &str) -> bool {
        let NewPurge { urls, prefixes, tags, all, .. } = &self.selection;
        let url = format!("http://shop.example{}", request.path);
        self.confirmed.iter().any(|confirmed| confirmed == node)
            && (*all
                || urls.contains(&url)
                || prefixes.iter().any(|prefix| url.starts_with(prefix))
                || tags.iter().any(|tag| tag == request.tag()))
    }
}

fn header(receipt: &ReceivedRequest, name: &str) -> usize {
    receipt.other_headers.iter().find(|(other, _)| other == name).unwrap().1.parse().unwrap()
}
