//! What a rehearsal needs to know about a running fleet: its documents, and one sample of its traffic.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::reports::{Reported, Status, Traffic};
use crate::types::Tunnel;

/// The response to `GET /v1/survey`: three lists of the whole fleet at one moment.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Survey {
    /// The status of every node.
    pub status: Vec<Reported<Status>>,
    /// The tunnels of every node.
    pub tunnels: Vec<Reported<Tunnel>>,
    /// The busiest tenants of every node.
    pub traffic: Vec<Reported<Traffic>>,
}

/// An element of `GET /v1/sources`: a document of the called node, or a file that one names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SourceFile {
    /// The path in the directory of documents, such as `tenants/acme.toml`.
    pub path: String,
    /// The contents in Base64.
    pub base64: String,
}
