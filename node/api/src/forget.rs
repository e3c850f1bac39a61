//! Forgetting nodes that are gone for good.

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `POST /v1/forget`: exactly one of the two parameters.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForgetQuery {
    /// The node to forget.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub node: Option<NodeName>,
    /// The region whose nodes are forgotten, except those that are alive.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub region: Option<RegionName>,
}

/// The result of forgetting nodes at all others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Forgotten {
    /// The nodes that are no members any more.
    #[schemars(with = "Vec<String>")]
    pub forgotten: Vec<NodeName>,
    /// The nodes that have saved this.
    #[schemars(with = "Vec<String>")]
    pub confirmed: Vec<NodeName>,
    /// The nodes that may still remember them. They learn it from their peers when they are reachable.
    pub unconfirmed: Vec<UnconfirmedForget>,
    /// Those of `forgotten` that are still voters of the history.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub voters: Vec<NodeName>,
    /// Those of `forgotten` that had not left in order, so that they may only be cut off, and still serve clients.
    #[serde(default)]
    #[schemars(with = "Vec<String>")]
    pub lost: Vec<NodeName>,
}

impl Forgotten {
    /// Returns whether all nodes have confirmed.
    pub fn is_complete(&self) -> bool {
        self.unconfirmed.is_empty()
    }
}

/// A node that has not confirmed that it has forgotten others.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedForget {
    /// The node's name.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// Why it has not.
    pub error: String,
}
