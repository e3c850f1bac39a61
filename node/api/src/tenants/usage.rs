//! The usage of one tenant in the whole fleet.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::call_log::DailyUsage;
use crate::confirmation::UnconfirmedNode;
use crate::gap::Gap;
use crate::usage::{ModelTotal, Usage};

/// What all nodes have served for a tenant in one month, without the usage of earlier tenants with its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantUsage {
    /// The month in UTC, such as `2026-12`.
    pub month: String,
    /// One element for each consumer and plan.
    pub totals: Vec<Usage>,
    /// One element for each consumer, plan, provider and model.
    pub models: Vec<ModelTotal>,
    /// Whether the usage of all nodes is included, and there are no gaps.
    pub complete: bool,
    /// The nodes whose usage is not included.
    pub missing_nodes: Vec<UnconfirmedNode>,
    /// The periods for which data may be missing for other reasons; missing if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// The totals of the call log, including refused requests; missing unless the called node may serve the tenant's portal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub daily: Option<DailyUsage>,
}
