//! Why the web application firewall has refused a request.

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/waf/blocks`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WafBlockQuery {
    /// The request id that the client has received.
    pub request_id: String,
}

/// What the nodes remember of the requests with one id.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WafBlocks {
    /// The newest first. There can be several, because clients may choose their ids.
    pub blocks: Vec<WafBlock>,
    /// The nodes that have not answered, and may know of others.
    #[schemars(with = "Vec<String>")]
    pub silent_nodes: Vec<NodeName>,
}

/// A request that the firewall has refused, or in detection mode would have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WafBlock {
    /// When its inspection began.
    pub time: String,
    /// The node that has inspected it.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// The tenant's id.
    pub tenant: String,
    /// The result of the firewall, such as `blocked` or `unreadable`.
    pub result: String,
    /// The anomaly score, if an engine has given one.
    pub score: Option<u32>,
    /// The rules that have matched.
    pub matches: Vec<WafMatch>,
    /// Whether the fields are left out, because the tenant's rules do not permit the region of the called node.
    pub fields_withheld: bool,
}

/// A rule that has matched. It never contains the value of a field.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WafMatch {
    /// The rule's id.
    pub rule: u32,
    /// What the rule looks for, if the engine says so.
    pub message: Option<String>,
    /// The field as `skip_fields` names it, or a part of the request such as `path`.
    pub field: Option<String>,
}
