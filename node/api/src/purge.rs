//! Purges of the response cache.

use graticule_gossip_core::{NodeName, RegionName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The stored responses to remove: all, or those that match one of at most 100 URLs, prefixes and tags.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPurge {
    /// The tenant's id.
    pub tenant: String,
    /// Absolute URLs in any percent-encoding. Their schemes and ports are ignored, and a trailing `*` stands for any text.
    #[serde(default)]
    pub urls: Vec<String>,
    /// Absolute URLs without a query, which match whole segments of paths.
    #[serde(default)]
    pub prefixes: Vec<String>,
    /// Values of the response headers `Surrogate-Key` and `Cache-Tag`. A trailing `*` stands for any text.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Whether all responses of the tenant are removed.
    #[serde(default)]
    pub all: bool,
}

/// The result of a purge at the nodes of the tenant's regions.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Purged {
    /// The nodes that no longer serve the responses.
    #[schemars(with = "Vec<String>")]
    pub confirmed: Vec<NodeName>,
    /// The nodes that may still serve them. They get the purge when they are back.
    pub unconfirmed: Vec<UnconfirmedPurge>,
    /// The regions that serve the tenant, but of which the called node knows no node. They are not tried again.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub unknown_regions: Vec<RegionName>,
    /// The nodes that were not asked, because they have left in order. One that starts again while it is cut off goes
    /// on as before, so `require_all` fails until they are back or forgotten.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
}

impl Purged {
    /// Returns whether all nodes have confirmed.
    pub fn is_complete(&self) -> bool {
        self.unconfirmed.is_empty() && self.unknown_regions.is_empty()
    }
}

/// A node that has not confirmed a purge.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnconfirmedPurge {
    /// The node's name.
    #[schemars(with = "String")]
    pub node: NodeName,
    /// Why it has not.
    pub error: String,
}
