//! The names of consumers.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The name of a consumer within its tenant: 1 to 63 of `a-z`, `0-9`, `-`, `_`, `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConsumerName(Arc<str>);

/// The error for a text that is not the name of a consumer.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` is not a consumer name: expected 1 to 63 of a-z, 0-9, `-`, `_` and `.`")]
pub struct ConsumerNameError {
    written: String,
}

impl ConsumerName {
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for ConsumerName {
    type Err = ConsumerNameError;

    fn from_str(text: &str) -> Result<Self, ConsumerNameError> {
        if super::tenant::is_id(text) {
            Ok(Self(Arc::from(text)))
        } else {
            Err(ConsumerNameError { written: text.chars().take(80).collect() })
        }
    }
}

impl fmt::Display for ConsumerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
