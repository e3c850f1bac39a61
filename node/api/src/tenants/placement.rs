//! Where the primaries of tenants are, and the calls that hold and move them.

use std::collections::BTreeMap;

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::confirmation::UnconfirmedNode;
pub use crate::types::PlacementResource;

/// The result of a hold, move or release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementChange {
    /// The placement after the call; for a dry run, the one that it would lead to.
    #[serde(flatten)]
    pub placement: PlacementResource,
    /// How far it has got.
    #[serde(flatten)]
    pub spread: PlacementSpread,
}

/// Which nodes may lack a change of placements.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementSpread {
    /// The nodes that have not confirmed it. After a forced move, those of the earlier primary may still accept writes.
    pub unconfirmed_nodes: Vec<UnconfirmedNode>,
    /// The nodes that have left in order, and were not asked.
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
    /// What the caller should know, such as data that a change of residency deletes.
    pub warnings: Vec<String>,
}

/// Makes the writes of a tenant wait.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewHold {
    /// After how many seconds writes resume by themselves; by default 20.
    #[schemars(range(min = 1, max = 600))]
    pub max_s: Option<u64>,
}

/// Ends a hold without a move.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewRelease {
    /// Does without a majority of the voters.
    pub force: bool,
    /// Instead of ending a hold, lets this region serve the tenant again after a failover or a forced move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub region: Option<String>,
}

/// Moves the primary of a tenant. It needs `region` or `pool`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct NewMove {
    /// The new primary region; by default the present one.
    pub region: Option<String>,
    /// The new cell, or `default` for the unnamed pool; by default the present one.
    pub pool: Option<String>,
    /// The places that replace `allow` and `fallback` of the tenant's residency; by default the rules stay.
    pub allow: Vec<String>,
    /// The last step that this call takes.
    pub until: MoveStep,
    /// Waits neither for the present primary nor for a majority of the voters.
    pub force: bool,
}

/// A step of a move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStep {
    /// The destination is permitted and checked.
    Prepared,
    /// Writes go to the destination.
    Switched,
    /// Only the new places are permitted.
    #[default]
    Finished,
}

/// Moves all primaries out of a region by force.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewFailover {
    /// The lost region.
    pub from: String,
    /// The new primary region; by default each tenant's only standby.
    pub to: Option<String>,
}

/// The result of a failover.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Failover {
    /// The new placements.
    pub moved: Vec<PlacementResource>,
    /// The tenants that stay in the region, each with the reason.
    pub skipped: BTreeMap<String, String>,
    /// How far it has got.
    #[serde(flatten)]
    pub spread: PlacementSpread,
}

/// The placements of all tenants, as one node knows them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PlacementSummary {
    /// The number of primaries in each region.
    pub primaries: BTreeMap<String, u64>,
    /// The first 100 placements whose state is not `open`.
    pub holds: Vec<PlacementResource>,
}
