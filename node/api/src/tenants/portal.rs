//! The JSON types for links that sign a user in to a tenant's portal.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A user whom the caller has signed in.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NewPortalLink {
    /// The caller's id of the user.
    #[schemars(length(min = 1, max = 255))]
    pub subject: String,
    /// The name that the portal shows.
    #[schemars(length(min = 1, max = 80))]
    pub name: String,
    /// What the user may do.
    pub role: PortalRole,
    /// The teams whose applications the user shares. Without any, the user is a team of one.
    #[serde(default)]
    #[schemars(length(max = 64))]
    pub teams: Vec<String>,
    /// The page that opens first, such as `/usage`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The port at which browsers reach the portal, if it is not the usual one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub port: Option<u16>,
}

/// What a user may do in the portal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum PortalRole {
    /// Reads the APIs, and manages the applications of the user's teams.
    Developer,
    /// Also decides on access, and sees all consumers, the domains and the locations.
    Admin,
}

/// A link that signs in whoever opens it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PortalLink {
    /// Where to redirect the user's browser.
    pub url: String,
    /// For how many seconds the link works.
    pub expires_in_s: u64,
}
