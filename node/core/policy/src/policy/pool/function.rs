//! What function platforms need of a request: their own host, and keys that are not in documents.

use std::path::{Path, PathBuf};

use http::uri::Authority;

use crate::names::{TenantId, is_id};

/// The headers that a pool sets in each request, after all request policies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PoolHeaders {
    /// Replaces `Host`.
    pub host: Option<Authority>,
    /// Whether backends get `X-Forwarded-Host` and its relatives.
    pub is_forwarded: bool,
    /// The names of headers, in lower case and sorted, with the secrets that are their values.
    pub secrets: Vec<(Box<str>, SecretId)>,
}

/// A secret of one tenant, or of the fleet. Its file is stored on the nodes, outside of the documents.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SecretId {
    tenant: Option<TenantId>,
    name: Box<str>,
}

impl SecretId {
    /// Returns `None` if the file would not be in the directory of its owner.
    pub fn new(tenant: Option<TenantId>, name: &str) -> Option<Self> {
        let is_file_name = |name: &str| is_id(name) && !name.starts_with('.');
        let is_valid =
            is_file_name(name) && tenant.as_ref().is_none_or(|tenant| is_file_name(tenant.as_str()));
        is_valid.then(|| Self { tenant, name: name.into() })
    }

    /// Returns `None` for a secret of the fleet.
    pub fn tenant(&self) -> Option<&TenantId> {
        self.tenant.as_ref()
    }

    /// Returns the name in the document.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns its path below the node's directory of secrets.
    pub fn file(&self, directory: &Path) -> PathBuf {
        match &self.tenant {
            Some(tenant) => directory.join("tenants").join(tenant.as_str()).join(&*self.name),
            None => directory.join("fleet").join(&*self.name),
        }
    }
}
