//! Identifies the certificates that pools present to their backends.

use std::path::{Path, PathBuf};

use super::TenantId;
use crate::names::is_id;

/// A client certificate of one tenant. Its files are stored on the nodes, outside of the documents.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientCertificateId {
    tenant: TenantId,
    name: Box<str>,
}

/// Why a tenant and a name do not identify a client certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ClientCertificateIdError {
    /// The name is not a file name.
    #[error("expected the name of a client certificate, not a path: 1 to 63 of a-z, 0-9, `-`, `_` and `.`")]
    Name,
    /// The tenant's id is not the name of a subdirectory.
    #[error("a tenant with the id `.` or `..` cannot have client certificates; choose another id")]
    Tenant,
}

impl ClientCertificateId {
    /// Identifies the certificate `name` of `tenant`.
    pub fn new(tenant: TenantId, name: &str) -> Result<Self, ClientCertificateIdError> {
        match tenant.as_str() {
            "." | ".." => Err(ClientCertificateIdError::Tenant),
            _ if !is_id(name) => Err(ClientCertificateIdError::Name),
            _ => Ok(Self { tenant, name: name.into() }),
        }
    }

    /// Returns the tenant that owns the certificate.
    pub fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    /// Returns the name in the tenant's document.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the paths of the certificate and of its key. Both are in the tenant's subdirectory of
    /// `directory`.
    pub fn files(&self, directory: &Path) -> [PathBuf; 2] {
        ["pem", "key"]
            .map(|ending| directory.join(self.tenant.as_str()).join(format!("{}.{ending}", self.name)))
    }
}
