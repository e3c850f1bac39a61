//! What a rehearsal needs to know about a running fleet: its documents, and one sample of its traffic.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reports::{Reported, Status, Traffic};
use crate::types::Tunnel;

/// The response to `GET /v1/survey`: the state of the whole fleet at one moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Survey {
    /// The status of every node.
    pub status: Vec<Reported<Status>>,
    /// The tunnels of every node.
    pub tunnels: Vec<Reported<Tunnel>>,
    /// The busiest tenants of every node.
    pub traffic: Vec<Reported<Traffic>>,
    /// The state of the pools of each region, according to one of its nodes. It lacks the regions that have not responded.
    #[serde(default)]
    pub pools: Vec<Reported<PoolSurvey>>,
}

/// Which pools of a region cannot serve now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct PoolSurvey {
    /// The pools without a working backend, at most 2,000.
    pub down: Vec<DownPool>,
    /// The number of pools without a health check that the node had no time to connect to.
    pub untested: u32,
}

/// A pool without a working backend.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct DownPool {
    /// The tenant's id; none for a pool that tenants share.
    pub tenant: Option<String>,
    /// The name of the pool; none for the tenant's pool without a name.
    pub name: Option<String>,
}

/// An element of `GET /v1/sources`: a document of the called node, or a file that one names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceFile {
    /// The path in the directory of documents, such as `tenants/acme.toml`.
    pub path: String,
    /// The contents in Base64.
    pub base64: String,
}
