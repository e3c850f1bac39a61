//! The nodes that have not confirmed a change, and the error that `require_all` makes of them.

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::types::Problem;

/// The parameter that makes a change fail unless all nodes confirm it.
pub const REQUIRE_ALL: &str = "require_all";
/// The parameter with which a change of the history returns without asking other nodes.
pub const NO_WAIT: &str = "no_wait";

/// A node that has not confirmed a change, and may go on as before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedNode {
    /// The node's name.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// Why it has not.
    pub error: String,
}

impl UnconfirmedNode {
    /// Describes a node that has left in order, for a caller that requires all nodes to confirm.
    pub fn left(node: NodeName) -> Self {
        let error = format!(
            "it has left, but may have started again while cut off; if it is gone for good, run `graticule forget {node}`"
        );
        Self { node, error }
    }
}

/// The response to a change with `require_all` that some nodes have not confirmed. The change is not undone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedProblem {
    /// What all errors have.
    #[serde(flatten)]
    pub problem: Problem,
    /// The nodes that have not confirmed the change.
    #[serde(default)]
    pub unconfirmed_nodes: Vec<UnconfirmedNode>,
    /// The body that the response would have had without `require_all`, also with a generated key.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub result: Value,
}

impl UnconfirmedProblem {
    /// The status of the response.
    pub const STATUS: u16 = 504;

    /// Describes the response in `OpenAPI`.
    pub(crate) fn described(schemas: &mut schemars::SchemaGenerator) -> (String, Value) {
        let content = json!({ "application/problem+json": { "schema": schemas.subschema_for::<Self>() } });
        let description = "With `require_all`: the change is published, but some nodes have not confirmed it";
        (Self::STATUS.to_string(), json!({ "description": description, "content": content }))
    }
}

/// Describes [`REQUIRE_ALL`].
pub(crate) const REQUIRE_ALL_SUMMARY: &str = "Waits for the end of a rollout, and fails unless all known nodes confirm the change, also dead ones and those that have left";
