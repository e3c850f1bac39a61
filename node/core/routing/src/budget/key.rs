//! The names by which nodes refer to budgets.

use std::str::FromStr;
use std::sync::Arc;

use graticule_node_policy::policy::TenantId;

/// Identifies one budget of one tenant: `TENANT/BUDGET`. `BUDGET` is qualified by the tenant's life.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct BudgetKey(Arc<str>);

impl BudgetKey {
    /// The maximum length: two names and a slash.
    pub const BYTES_MAX: usize = 127;

    pub(super) fn new(tenant: &TenantId, budget: &str) -> Self {
        Self(format!("{tenant}/{budget}").into())
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the id of the tenant.
    #[inline]
    pub fn tenant(&self) -> &str {
        self.0.split('/').next().unwrap_or_default()
    }
}

impl FromStr for BudgetKey {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        (text.len() <= Self::BYTES_MAX).then(|| Self(text.into())).ok_or("the name of a budget is too long")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_with_the_longest_names_can_be_sent_to_other_nodes() {
        let key = BudgetKey::new(&"t".repeat(63).parse().unwrap(), &"b".repeat(63));
        assert_eq!(key.to_string().parse(), Ok(key.clone()));
        assert!(format!("{key}b").parse::<BudgetKey>().is_err());
    }

    #[test]
    fn key_names_its_tenant_before_the_slash() {
        let key = BudgetKey::new(&"shop.example".parse().unwrap(), "fair-use");
        assert_eq!((key.to_string().as_str(), key.tenant()), ("shop.example/fair-use", "shop.example"));
    }
}
