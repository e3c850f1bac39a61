//! The JSON types that say whether pools could carry the demand of a lost region. All amounts are concurrent requests.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CapacityQuery {
    /// Only this tenant's own pools, and the shared ones that it uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// The response to `GET /v1/capacity`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Capacity {
    /// The pools of all regions that have or would get demand, the fullest first.
    pub pools: Vec<PoolCapacity>,
    /// The live nodes that are not counted, because they did not respond.
    pub unanswered: Vec<String>,
    /// Whether some pools with little demand are left out. Name a tenant to see them.
    pub truncated: bool,
}

/// The demand for one pool in one region, and its capacity.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PoolCapacity {
    /// The tenant's id, or `(shared)` for a pool that tenants share.
    pub tenant: String,
    /// The name of the pool; `default` for the tenant's pool without a name.
    pub pool: String,
    /// The region of the pool.
    pub region: String,
    /// The sum of each node's peak of requests in flight and waiting, in the last 30 s.
    pub demand: u32,
    /// The demand to prepare for in the next 10 to 15 minutes; at least `demand`.
    pub expected: u32,
    /// The demand after the loss of the region that would add most; at least `demand`.
    pub failover: u32,
    /// That region, if any would add demand.
    pub failover_from: Option<String>,
    /// How many requests the pool takes at once, if that is known.
    pub capacity: Option<u32>,
    /// `declared` by `limits.requests_max`, or `observed` while a shared pool was overloaded.
    pub capacity_source: Option<String>,
    /// Whether `failover` is within `capacity`. Unknown without a capacity, or if missing figures could exceed it.
    pub sufficient: Option<bool>,
}
