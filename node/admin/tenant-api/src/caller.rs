//! Who calls the tenant API, and for which tenants it may act.

use graticule_node_config::config::AdminRole;
use graticule_node_policy::policy::{OwnerName, TenantId};

/// A caller of the tenant API.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The name of the token, unless the API has no tokens.
    pub name: Option<String>,
    /// Whether it has shown the local token, which a node without `[[admin.tokens]]` makes.
    pub has_local_token: bool,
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

    /// Describes its token for the note of a change.
    pub(super) fn token_shown(&self) -> String {
        match &self.name {
            Some(name) => format!("token `{name}`"),
            None if self.has_local_token => "local token".to_owned(),
            None => "no token".to_owned(),
        }
    }

    pub(super) fn owner_name(&self) -> Option<&str> {
        self.owner.as_ref().map(OwnerName::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_token_is_told_from_none() {
        let shown = |name: Option<&str>, has_local_token| {
            let name = name.map(str::to_owned);
            Caller { name, has_local_token, role: AdminRole::Operator, tenants: None, owner: None }
                .token_shown()
        };
        assert_eq!(shown(Some("ci"), false), "token `ci`");
        assert_eq!([shown(None, true), shown(None, false)], ["local token", "no token"]);
    }
}
