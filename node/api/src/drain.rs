//! The JSON types for draining and undraining nodes.

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `POST /v1/drain` and `POST /v1/undrain`: at most one of the two parameters. By default,
/// it applies to the called node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DrainQuery {
    /// The node to drain or undrain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub node: Option<NodeName>,
    /// The region whose live nodes to drain or undrain.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub region: Option<RegionName>,
}

/// An element of the response to `POST /v1/drain` and `POST /v1/undrain`: one of the nodes concerned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Drained {
    /// The name of the node.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// The stage of the node: `serving`, `draining`, `closing` or `ended`. None if the node could not be
    /// reached.
    pub stage: Option<String>,
    /// Why the node could not be reached, or did not comply.
    pub error: Option<String>,
    /// The consequences of draining the node, if it is the last one in its region.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
