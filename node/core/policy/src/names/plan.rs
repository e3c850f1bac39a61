//! The names of plans.

use std::str::FromStr;
use std::sync::Arc;

use super::tenant::is_id;

/// The name of a plan: 1 to 63 of `a-z`, `0-9`, `-`, `_`, `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct PlanName(Arc<str>);

/// The error for a text that is not the name of a plan.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is not the name of a plan: expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`")]
pub struct PlanNameError {
    written: String,
}

impl PlanName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for PlanName {
    type Err = PlanNameError;

    fn from_str(text: &str) -> Result<Self, PlanNameError> {
        if is_id(text) {
            Ok(Self(text.into()))
        } else {
            Err(PlanNameError { written: text.chars().take(80).collect() })
        }
    }
}
