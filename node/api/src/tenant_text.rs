//! The text of a tenant's document.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `GET /v1/document`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantTextQuery {
    /// The tenant's id.
    pub tenant: String,
}

/// The response to `GET /v1/document`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantText {
    /// The text of the tenant's document at the called node.
    pub text: String,
    /// The text of its plan, if it has one.
    pub plan: Option<String>,
    /// Whether the node has rejected these texts, and uses earlier ones.
    pub refused: bool,
}
