//! The requests that nodes have sent to the providers of models.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What one node has sent to one model for one tenant since it started.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct ModelTraffic {
    /// The tenant's id, or `(other)`.
    pub tenant: String,
    /// The provider's name.
    pub provider: String,
    /// The provider's name of the model.
    pub model: String,
    /// All attempts, including those that failed.
    pub requests: u64,
    /// The attempts that failed by a fault of the provider, or for lack of a key.
    pub failures: u64,
    /// The tokens of prompts, including cached ones.
    pub input_tokens: u64,
    /// The tokens of responses.
    pub output_tokens: u64,
    /// A decimal number; null if nothing had a price.
    pub cost: Option<String>,
    /// The streams that have had a first token.
    pub streams: u64,
    /// The sum of their times to that token.
    pub first_token_sum_ms: f64,
    /// The cause of the last failure.
    pub last_failure: Option<String>,
}

impl ModelTraffic {
    /// Returns `TENANT/PROVIDER/MODEL`.
    pub fn key(&self) -> String {
        format!("{}/{}/{}", self.tenant, self.provider, self.model)
    }
}
