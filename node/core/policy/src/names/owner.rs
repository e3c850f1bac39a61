//! The names of the owners of tenants.

use std::str::FromStr;
use std::sync::Arc;

use super::tenant::is_id;

/// The name of an owner: 1 to 63 of `a-z`, `0-9`, `-`, `_`, `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
pub struct OwnerName(Arc<str>);

/// The error for a text that is not the name of an owner.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is not the name of an owner: expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`")]
pub struct OwnerNameError {
    written: String,
}

impl OwnerName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for OwnerName {
    type Err = OwnerNameError;

    fn from_str(text: &str) -> Result<Self, OwnerNameError> {
        if is_id(text) {
            Ok(Self(text.into()))
        } else {
            Err(OwnerNameError { written: text.chars().take(80).collect() })
        }
    }
}
