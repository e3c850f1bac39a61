//! Who calls the tenant API, and for which tenants it may act.

use graticule_node_config::config::AdminRole;
use graticule_node_policy::policy::{OwnerName, TenantId};

/// A caller of the tenant API.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The name of the token, unless the API has no tokens.
    pub name: Option<String>,
    pub role: AdminRole,
    /// The tenants to which the token is limited.
    pub tenants: Option<Vec<TenantId>>,
    pub owner: Option<OwnerName>,
}

impl Caller {
    pub(super) fn may_access(&self, tenant: &TenantId) -> bool {
        self.tenants.as_ref().is_none_or(|listed| listed.contains(tenant))
    }

    /// Returns whether it may use a tenant of this owner, given that it [may access](Self::may_access) the id.
    pub(super) fn acts_for(&self, owner: Option<&str>) -> bool {
        self.may_hand_over() || self.owner_name() == owner || self.owner.is_none() && self.tenants.is_some()
    }

    /// Returns whether its token lists tenants. The portal acts for one tenant too, but has no token.
    pub(super) fn has_tenant_token(&self) -> bool {
        self.role == AdminRole::Tenants && self.tenants.is_some()
    }

    /// Returns whether the caller may give a tenant to another owner, which takes a higher role than `Tenants`.
    pub(super) fn may_hand_over(&self) -> bool {
        self.role > AdminRole::Tenants
    }

    pub(super) fn owner_name(&self) -> Option<&str> {
        self.owner.as_ref().map(OwnerName::as_str)
    }
}
