//! What is wrong in a fleet, and the figures that show it.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Something that is wrong now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct Finding {
    /// Its position among the problems of the fleet; 1 is the worst. 0 in the list `findings`.
    pub rank: u32,
    /// `critical`, `warning` or `notice`.
    pub severity: String,
    /// What kind of problem it is, such as `backends-down`.
    pub kind: String,
    /// Distinguishes it from others of its kind.
    pub subject: String,
    /// What is wrong.
    pub summary: String,
    /// Why, as far as the nodes can tell.
    pub cause: String,
    /// The first thing to do.
    pub action: String,
    /// The section of the manual, such as `docs/guides/runbooks.md#region-lost`.
    pub runbook: String,
    /// The tenants that it affects, at most 100.
    pub tenants: Vec<String>,
    /// The region that it concerns, if it is one.
    pub region: Option<String>,
    /// All regions that it concerns, such as those of its nodes or both ends of a link; at most 100.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub regions: Vec<String>,
    /// The nodes that have it, at most 100.
    pub nodes: Vec<String>,
}

impl Finding {
    /// Returns `KIND/SUBJECT`, which stays the same while the problem lasts.
    pub fn key(&self) -> String {
        format!("{}/{}", self.kind, self.subject)
    }
}

/// The latest requests of a tenant at one node: those of 5 s, or of up to 30 s if they are few.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct RecentTraffic {
    /// The time that they cover.
    pub seconds: f64,
    /// The requests from clients.
    pub received: u32,
    /// Those of them that have failed.
    pub errors: u32,
    /// The same by result, such as `timed-out`.
    pub failures: BTreeMap<String, u32>,
    /// Those with status 4xx.
    pub rejected: u32,
    /// Those that a node has refused, by reason.
    pub refusals: BTreeMap<String, u32>,
    /// The budgets that have refused requests, with their limits.
    pub exceeded_budgets: Vec<String>,
    /// The median duration of the requests from clients; none if they are too few.
    pub p50_ms: Option<f64>,
    /// The median duration of the requests that backends of the node's region have served.
    pub served_p50_ms: Option<f64>,
}

/// The requests of a tenant at one node in the last 15 minutes, without a departure that still lasts. A figure is none
/// until it has been observed for 20 s.
#[derive(Debug, Clone, Copy, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct UsualTraffic {
    /// The 10th and the 90th percentile of the requests per second from clients.
    pub received_per_s: Option<[f64; 2]>,
    /// The share that fails, from 0 to 1.
    pub error_share: Option<f64>,
    /// The share with status 4xx.
    pub rejected_share: Option<f64>,
    /// The median duration of requests from clients.
    pub p50_ms: Option<f64>,
    /// The median duration of the requests that backends of the node's region have served.
    pub served_p50_ms: Option<f64>,
}

/// The requests of a tenant that clients have sent to one node, and that were refused for one reason.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Refusals {
    /// The tenant's id, or `(none)`.
    pub tenant: String,
    /// The refusal reason.
    pub reason: String,
    /// The HTTP status of the reason.
    pub status: u16,
    /// The reason as a sentence.
    pub meaning: String,
    /// Their number per second, over about the last 5 s.
    pub per_s: f64,
    /// Their number since the node started.
    pub total: u64,
}
