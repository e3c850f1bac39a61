//! The calls for evidence of residency. Their responses have the formats of `docs/spec/evidence-format.md`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use time::UtcDateTime;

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

/// The query of `/v1/evidence/checkpoints`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckpointQuery {
    /// Only those of later days than this, such as `2027-01-31`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
}

/// A checkpoint that a node has made by itself. It is also the data of `evidence.checkpoint`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DailyCheckpoint {
    /// The day in UTC on which it was made, such as `2027-01-31`.
    pub day: String,
    /// The checkpoint, which names no tenant.
    pub checkpoint: EvidenceDocument,
}

impl DailyCheckpoint {
    /// Returns the `day` of a time in seconds since 1970.
    pub fn day_of(time_s: u64) -> String {
        let time = UtcDateTime::from_unix_timestamp(time_s.try_into().unwrap_or(i64::MAX));
        time.unwrap_or(UtcDateTime::MAX).date().to_string()
    }

    /// Returns whether a text has the form of `day`.
    pub fn is_day(text: &str) -> bool {
        text.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte }).eq(*b"0000-00-00")
    }
}
