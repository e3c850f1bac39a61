//! The JSON types that explain a routing decision.

use std::fmt;
use std::net::IpAddr;

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::budgets::Budget;
use crate::dns::WhyDns;

/// The query of `GET /v1/why`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct WhyQuery {
    /// The tenant's id, or the request's URL or host, by which the edge finds the tenant.
    pub tenant: String,
    /// The client's address. By default it is unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip: Option<IpAddr>,
    /// The node to which the client would be connected. By default it is the called node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub edge: Option<NodeName>,
    /// The path. By default it is that of the URL, or `/`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The method. By default it is `GET`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<String>,
    /// The headers, as lines of `NAME: VALUE`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub headers: Option<String>,
    /// The consumer whose valid credentials the request is assumed to have. By default it has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
    /// The scopes of the consumer's token, separated by spaces.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scope: Option<String>,
    /// The claims of the consumer's token, as a JSON object.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub claims: Option<String>,
    /// An alias of a model. Its targets become stages, and `path` and `method` default to a request for it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The pin that the application is assumed to have named. By default it is that of the consumer or its claims, or
    /// the one that the edge remembers for the path and headers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pin: Option<String>,
}

/// The response to `GET /v1/why`: a routing decision that is not carried out, with all candidate
/// regions.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Why {
    /// The node that would make the decision.
    #[schemars(with = "String")]
    pub edge: NodeName,
    /// The region of that node.
    #[schemars(with = "String")]
    pub edge_region: RegionName,
    /// The tenant's id.
    pub tenant: String,
    /// The path in the query.
    pub path: String,
    /// The client's country: a code, `unknown`, or `not-asked` if no rule depends on it.
    pub client_country: String,
    /// `local`, `relay`, `respond` or `refuse`.
    pub decision: String,
    /// The region that would serve the request.
    #[schemars(with = "Option<String>")]
    pub region: Option<RegionName>,
    /// The reason if the request would be refused.
    pub reason: Option<String>,
    /// The HTTP status if the request would be refused.
    pub status: Option<u16>,
    /// Whether this edge node may record the request.
    pub record_here: bool,
    /// Whether the node that would serve the request is cordoned.
    #[serde(default)]
    pub cordoned: bool,
    /// All regions, ordered by name.
    pub candidates: Vec<Candidate>,
    /// The budgets that count requests for this path, with their state at the edge. Some may apply only to
    /// certain methods, headers or queries.
    #[serde(default)]
    pub budgets: Vec<Budget>,
    /// The tenant's request policies that concern the request, in the order in which they are applied.
    #[serde(default)]
    pub stages: Vec<WhyStage>,
    /// The first of the tenant's backends in the edge's region that the edge does not connect to, each with the
    /// reason.
    #[serde(default)]
    pub refused_backends: Vec<String>,
    /// The first of the sources of the tenant's backends in the edge's region, those that fail first.
    #[serde(default)]
    pub sources: Vec<crate::PoolSource>,
    /// The tenant's plan, if it has one.
    #[serde(default)]
    pub plan: Option<String>,
    /// The answer to the client's DNS query, if the tenant has a name in the fleet's zone.
    #[serde(default)]
    pub dns: Option<Box<WhyDns>>,
    /// The state at the edge of the pool that the tenant shares with others, if the edge routes the request to it.
    #[serde(default)]
    pub shared_pool: Option<crate::PoolSharing>,
    /// The region whose nodes know the state of the tenant's shared pool, if the edge routes the request there.
    #[serde(default)]
    #[schemars(with = "Option<String>")]
    pub shared_pool_region: Option<RegionName>,
    /// The route, rule and pools of the request. Absent for a portal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matched: Option<Box<WhyMatch>>,
    /// Where HTTPS is decrypted. Absent if the rules permit every region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decryption: Option<Box<WhyDecryption>>,
}

/// Where the host of a restricted tenant is decrypted, in the response to `GET /v1/why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyDecryption {
    /// The regions that decrypt the connections of some client.
    pub regions: Vec<String>,
    /// Whether the edge forwards this client's connections there. Its decision then applies only to cleartext.
    pub forwarded: bool,
    /// Whether `receive = "any"` lets regions decrypt the request that may not serve it.
    pub exception: bool,
}

/// The parts of a tenant's document that a request matches, in the response to `GET /v1/why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyMatch {
    /// The prefix of the longest route that matches.
    pub route: Option<String>,
    /// The number of the first routing rule in `content` that matches, counted from 1.
    pub rule: Option<u32>,
    /// The name of that rule, if it has one.
    pub rule_name: Option<String>,
    /// The pools that they select: several for a split, and none for models or if the edge responds. The unnamed
    /// pool is `default`.
    pub pools: Vec<String>,
}

/// A request policy in the response to `GET /v1/why`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyStage {
    /// `network`, or the key of the table in the tenant's document.
    pub stage: String,
    /// The prefix of the route that has the table. None for a table of the tenant.
    pub route: Option<String>,
    /// `passes`, `refuses`, `responds` or `applies`.
    pub result: String,
    /// The rule, in words.
    pub detail: String,
}

/// A candidate region in the response to `GET /v1/why`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Candidate {
    /// The name of the region.
    #[schemars(with = "String")]
    pub region: RegionName,
    /// The tier of the region, where 0 is the first choice. None if the rules forbid the region.
    pub tier: Option<u8>,
    /// The cost of routing the request to the region, in milliseconds.
    pub cost_ms: f64,
    /// `chosen`, or the reason why the region was not chosen.
    pub verdict: String,
    /// A node in between, if the edge reaches all usable nodes of the region over detours. Otherwise absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub via: Option<NodeName>,
    /// Whether the edge reaches all usable nodes of the region only along their outgoing connections. Absent if not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dial_only: bool,
    /// The shares of such requests that the edge moves away from the region. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub moved: Vec<MovedTraffic>,
}

/// A share of a region's requests that go to other regions.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MovedTraffic {
    /// From 0 to 100.
    pub percent: u8,
    /// `errors`, `latency`, `lost-backends`, `recovering`, or `dial` for the order of an operator.
    pub cause: String,
}

impl Why {
    /// Returns the node in between, if the request would be relayed over a detour.
    pub fn via(&self) -> Option<&NodeName> {
        self.candidates.iter().find(|candidate| Some(&candidate.region) == self.region.as_ref())?.via.as_ref()
    }
}

impl fmt::Display for WhyMatch {
    /// Writes one line, such as `route /api, rule 2 (beta), pool default or canary`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.route {
            Some(route) => write!(f, "route {route}")?,
            None => f.write_str("no route")?,
        }
        match (self.rule, &self.rule_name) {
            (Some(rule), Some(name)) => write!(f, ", rule {rule} ({name})")?,
            (Some(rule), None) => write!(f, ", rule {rule}")?,
            (None, _) => f.write_str(", no rule")?,
        }
        if self.pools.is_empty() {
            f.write_str(", no pool")
        } else {
            write!(f, ", pool {}", self.pools.join(" or "))
        }
    }
}

impl Candidate {
    /// Returns the verdict for people, with the detour and what has moved: `chosen, via ap-1, 20 % moved (latency)`.
    pub fn verdict_shown(&self) -> String {
        let dial_only = self.dial_only.then(|| ", dials out only".to_owned());
        let via = self.via.iter().map(|via| format!(", via {via}"));
        let moved = self.moved.iter().map(|moved| format!(", {} % moved ({})", moved.percent, moved.cause));
        [self.verdict.clone()].into_iter().chain(dial_only).chain(via).chain(moved).collect()
    }
}
