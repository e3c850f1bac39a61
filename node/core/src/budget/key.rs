//! The names by which nodes refer to budgets.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::policy::TenantId;

/// Identifies one budget of one tenant: `TENANT/BUDGET`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BudgetKey(Arc<str>);

impl BudgetKey {
    /// The maximum length: two names and a slash.
    pub const BYTES_MAX: usize = 127;

    pub(super) fn new(tenant: &TenantId, budget: &str) -> Self {
        Self(format!("{tenant}/{budget}").into())
    }

    /// Returns the id of the tenant.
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

impl fmt::Display for BudgetKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
