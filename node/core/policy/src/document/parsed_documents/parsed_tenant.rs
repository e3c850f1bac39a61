//! What is kept of the reading of a tenant's document, in little memory.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostic, Located};

use super::tenant_reader::TenantReading;
use crate::document::tenant::{ExclusiveHosts, TenantDocument};
use crate::policy::{PlanName, Tenant, TenantId, TenantMatch};
use crate::rules::shared::files::Files;

/// The result of reading one tenant's document. Clones share it.
#[derive(Debug, Clone)]
pub(in crate::document) enum ParsedTenant {
    /// The usual case: it has no diagnostics and names no files, so the document says everything.
    Plain {
        document: Arc<TenantDocument>,
        tenant: Arc<Tenant>,
    },
    Detailed(Arc<TenantReading>),
}

impl From<TenantReading> for ParsedTenant {
    fn from(read: TenantReading) -> Self {
        match (&read.reading.document, &read.tenant) {
            (Some(document), Some(tenant))
                if read.diagnostics.is_empty() && read.reading.files.is_empty() =>
            {
                Self::Plain { document: Arc::clone(document), tenant: Arc::clone(tenant) }
            }
            _ => Self::Detailed(Arc::new(read)),
        }
    }
}

impl ParsedTenant {
    /// Returns the file name that diagnostics show.
    pub(in crate::document) fn file(&self) -> &str {
        match self {
            Self::Plain { document, .. } => &document.file,
            Self::Detailed(read) => &read.file,
        }
    }

    /// Returns the tenant's id, if it could be read.
    pub(in crate::document) fn id(&self) -> Option<&Located<TenantId>> {
        match self {
            Self::Plain { document, .. } => Some(&document.id),
            Self::Detailed(read) => read.reading.id.as_ref(),
        }
    }

    /// Returns the plan that it names, whether that exists or not.
    pub(super) fn plan(&self) -> Option<&PlanName> {
        match self {
            Self::Plain { document, .. } => document.plan(),
            Self::Detailed(read) => read.reading.plan.as_ref(),
        }
    }

    /// Returns the valid claims, even if the document has errors.
    pub(super) fn claims(&self) -> &[Located<TenantMatch>] {
        match self {
            Self::Plain { document, .. } => &document.claims,
            Self::Detailed(read) => &read.reading.claims,
        }
    }

    pub(super) fn exclusive_hosts(&self) -> Option<ExclusiveHosts> {
        match self {
            Self::Plain { document, .. } => document.exclusive_hosts(),
            Self::Detailed(read) => read.reading.exclusive_hosts,
        }
    }

    /// Returns the document, if it is valid by itself.
    pub(super) fn document(&self) -> Option<&Arc<TenantDocument>> {
        match self {
            Self::Plain { document, .. } => Some(document),
            Self::Detailed(read) => read.reading.document.as_ref(),
        }
    }

    /// Returns the document and its resolved form, if it and the fleet document are valid.
    pub(in crate::document) fn resolved(&self) -> Option<(&Arc<TenantDocument>, &Arc<Tenant>)> {
        match self {
            Self::Plain { document, tenant } => Some((document, tenant)),
            Self::Detailed(read) => read.reading.document.as_ref().zip(read.tenant.as_ref()),
        }
    }

    pub(super) fn diagnostics(&self) -> &[Diagnostic] {
        match self {
            Self::Plain { .. } => &[],
            Self::Detailed(read) => &read.diagnostics,
        }
    }

    pub(super) fn has_errors(&self) -> bool {
        self.diagnostics().iter().any(Diagnostic::is_error)
    }

    /// Returns whether the files that it names have the contents that it was read with.
    pub(super) fn has_current_files(&self, files: &Files) -> bool {
        match self {
            Self::Plain { .. } => true,
            Self::Detailed(read) => files.are_unchanged(&read.reading.files),
        }
    }

    /// Returns whether one is a clone of the other.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Plain { tenant: own, .. }, Self::Plain { tenant: other, .. }) => Arc::ptr_eq(own, other),
            (Self::Detailed(own), Self::Detailed(other)) => Arc::ptr_eq(own, other),
            _ => false,
        }
    }
}
