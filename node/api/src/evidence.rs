//! The calls for evidence of residency. Their responses have the formats of `docs/reference/evidence-format.md`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The query of `/v1/evidence/report`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EvidenceQuery {
    /// The id of the tenant.
    pub tenant: String,
    /// A month in UTC, such as `2026-12`; by default the current one, from the first record on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub month: Option<String>,
    /// The life of the tenant; by default that of the tenant which has the id now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub life: Option<String>,
}

/// A report or a checkpoint, as `graticule evidence verify` reads it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct EvidenceDocument(pub serde_json::Map<String, serde_json::Value>);
