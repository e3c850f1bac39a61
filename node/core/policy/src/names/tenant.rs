//! The ids of tenants.

use std::str::FromStr;
use std::sync::Arc;

use derive_more::Display;
use serde::{Deserialize, Serialize};

/// The id of a tenant: 1 to 63 of `a-z`, `0-9`, `-`, `_`, `.`.
#[derive(
    derive_more::Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display,
)]
#[serde(try_from = "String", into = "String")]
#[debug("{_0}")]
pub struct TenantId(Arc<str>);

/// The error for a text that is not a tenant id.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is not a tenant id: expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`")]
pub struct TenantIdError {
    written: String,
}

impl TenantId {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether it can be one label of a host name.
    pub fn is_dns_label(&self) -> bool {
        !self.0.contains(['.', '_']) && !self.0.starts_with('-') && !self.0.ends_with('-')
    }
}

impl FromStr for TenantId {
    type Err = TenantIdError;

    fn from_str(text: &str) -> Result<Self, TenantIdError> {
        if is_id(text) {
            Ok(Self(Arc::from(text)))
        } else {
            Err(TenantIdError { written: text.chars().take(80).collect() })
        }
    }
}

impl TryFrom<String> for TenantId {
    type Error = TenantIdError;

    fn try_from(text: String) -> Result<Self, TenantIdError> {
        text.parse()
    }
}

impl From<TenantId> for String {
    fn from(id: TenantId) -> Self {
        id.as_str().to_owned()
    }
}

/// Returns whether `text` has 1 to 63 of `a-z`, `0-9`, `-`, `_` and `.`.
pub(crate) fn is_id(text: &str) -> bool {
    let legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
    (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(legal)
}

const ID_BYTES_MAX: usize = 63;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_has_1_to_63_permitted_characters() {
        let longest = "a".repeat(ID_BYTES_MAX);
        for id in ["a", "shop-1_eu.v2", &longest] {
            assert_eq!(id.parse::<TenantId>().unwrap().as_str(), id);
        }
        for text in ["", "Shop", "a b", "\u{e4}", &format!("{longest}a")] {
            assert!(text.parse::<TenantId>().is_err(), "{text}");
        }
    }

    #[test]
    fn error_quotes_only_the_beginning_of_a_long_text() {
        let error = "A".repeat(1_000).parse::<TenantId>().unwrap_err().to_string();
        assert!(error.starts_with("`AAAA") && error.len() < 200, "{error}");
    }
}
