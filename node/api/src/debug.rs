//! What one node contributes to a bug report.

use std::collections::BTreeMap;

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/debug`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DebugQuery {
    /// The node to report on; by default the called node.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub node: Option<NodeName>,
}

/// The response to `GET /v1/debug`. It has no secrets and no requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DebugReport {
    /// The version of the node's software.
    pub software: String,
    /// The operating system and the architecture, such as `linux x86_64`.
    pub platform: String,
    /// The settings that the node was started with, without defaults. A value that might be secret is `(withheld)`.
    pub settings: BTreeMap<String, String>,
    /// Up to 2 MiB of metrics in Prometheus's text format, without the series that name consumers or issuers.
    pub metrics: String,
    /// The names of the metrics that were too large to fit.
    pub omitted_metrics: Vec<String>,
}
