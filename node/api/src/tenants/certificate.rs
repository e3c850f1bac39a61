//! The JSON types of uploaded certificates. Times are seconds since 1970.

use graticule_gossip_core::NodeName;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::confirmation::UnconfirmedNode;

/// A certificate with its private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CertificateUpload {
    /// The certificate and its issuers in PEM, in any order.
    pub certificate: String,
    /// The unencrypted key in PEM; may be left out if `certificate` contains it. No call returns it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
}

/// The certificate that was uploaded for a tenant, as the called node knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateResource {
    /// The tenant's id.
    pub tenant: String,
    /// `active`; `expiring`, when automatic certificates are ordered again; `expired`; `unused`, if it covers none of the
    /// tenant's hosts; or `key-lost`, if no node has its key any more.
    pub state: String,
    /// The serial number, in hexadecimal digits.
    pub serial: String,
    /// The distinguished name of its CA.
    pub issuer: String,
    /// All its DNS names.
    pub names: Vec<String>,
    /// The hosts that it serves.
    pub hosts: Vec<String>,
    /// When it was uploaded.
    pub uploaded: u64,
    /// When it expires.
    pub expires: u64,
    /// The regions that may have its key.
    pub regions: Vec<String>,
    /// Whether the called node has the key.
    pub has_key: bool,
    /// Probable mistakes in an upload.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// The nodes that lack an upload. All lists are empty when a certificate is only read.
    #[serde(flatten)]
    pub spread: CertificateSpread,
}

/// The response to the removal of an uploaded certificate.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CertificateRemoval {
    /// Whether the called node had one.
    pub existed: bool,
    /// The nodes that may still serve it.
    #[serde(flatten)]
    pub spread: CertificateSpread,
}

/// The nodes that have not confirmed an upload or a removal.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CertificateSpread {
    /// The live ones.
    pub pending_nodes: Vec<String>,
    /// These and the dead ones, each with the reason.
    pub unconfirmed_nodes: Vec<UnconfirmedNode>,
    /// The nodes that were not asked, because they have left in order.
    #[schemars(with = "Vec<String>")]
    pub left_nodes: Vec<NodeName>,
    /// Why an archive has not confirmed the change; absent if it has, or without one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unconfirmed_archive: Option<String>,
}

impl std::fmt::Debug for CertificateUpload {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CertificateUpload").finish_non_exhaustive()
    }
}
