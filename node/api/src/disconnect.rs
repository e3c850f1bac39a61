//! Closing the open connections of a tenant.

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `POST /v1/disconnect`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DisconnectQuery {
    /// The tenant's id.
    pub tenant: String,
    /// Ends only the requests of this consumer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer: Option<String>,
}

/// The result of disconnecting a tenant at all nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Disconnected {
    /// The number of requests and connections of clients that the confirming nodes have ended.
    pub ended: u64,
    /// The nodes that have ended all of them.
    #[schemars(with = "Vec<String>")]
    pub confirmed: Vec<NodeName>,
    /// The nodes that may still have some. They are not tried again.
    pub unconfirmed: Vec<UnconfirmedDisconnect>,
    /// The nodes that were not asked, because they have left in order. One that starts again while it is cut off goes
    /// on as before, so `require_all` fails until they are back or forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
}

impl Disconnected {
    /// Returns whether all nodes have confirmed.
    pub fn is_complete(&self) -> bool {
        self.unconfirmed.is_empty()
    }
}

/// A node that has not confirmed that it has disconnected a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedDisconnect {
    /// The node's name.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// Why it has not.
    pub error: String,
}
