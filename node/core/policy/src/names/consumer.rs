//! The names of consumers.

use std::str::FromStr;
use std::sync::Arc;

/// The name of a consumer within its tenant: 1 to 63 of `a-z`, `0-9`, `-`, `_`, `.`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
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

    /// Returns the name under which budgets count the consumer `name`.
    ///
    /// The portal names an application `app-` and 12 hexadecimal digits. One that succeeds a deleted application has the
    /// name of the first of its lineage, and 8 more digits. Any other name is its own lineage.
    #[inline]
    pub fn lineage_of(name: &str) -> &str {
        let is_hex = |digits: &str| digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        let is_successor = name.len() == SUCCESSOR_BYTES && name.strip_prefix("app-").is_some_and(is_hex);
        if is_successor { &name[..LINEAGE_BYTES] } else { name }
    }

    /// See [`lineage_of`](Self::lineage_of).
    #[inline]
    pub fn lineage(&self) -> &str {
        Self::lineage_of(&self.0)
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

const LINEAGE_BYTES: usize = 16;
const SUCCESSOR_BYTES: usize = 24;
