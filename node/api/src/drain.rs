//! The JSON types for draining and cordoning nodes.

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `POST /v1/drain`, `undrain`, `cordon` and `uncordon`: at most one of the two parameters. By default,
/// it applies to the called node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct DrainQuery {
    /// The node concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub node: Option<NodeName>,
    /// The region whose nodes are concerned.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub region: Option<RegionName>,
}

/// An element of the response to `POST /v1/drain`, `undrain`, `cordon` and `uncordon`: one of the nodes concerned.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Drained {
    /// The name of the node.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// The stage of the node: `serving`, `cordoned`, `draining`, `closing` or `ended`. None if the node could not be
    /// reached.
    pub stage: Option<String>,
    /// Why the node could not be reached, or did not comply.
    pub error: Option<String>,
    /// What the operator should know, such as that the last node of a region is drained.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}
