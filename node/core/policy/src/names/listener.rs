//! The names of the listeners that nodes have beside their default one.

use std::num::NonZeroU8;
use std::str::FromStr;

/// The name of a table in `[ingress.listeners]`. Wherever it is optional, `None` is the default listener.
///
/// It is stored inline, because every request copies it.
#[derive(derive_more::Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}", self.as_str())]
#[debug("{:?}", self.as_str())]
pub struct ListenerName {
    bytes: [u8; BYTES_MAX],
    length: NonZeroU8,
}

/// The error for a text that is not the name of a listener.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("`{written}` cannot name a listener: expected 1 to 15 of a-z, 0-9 and `-`, other than `default`")]
pub struct ListenerNameError {
    written: String,
}

impl ListenerName {
    /// What messages call the listener without a name.
    pub const DEFAULT: &str = "default";

    pub fn as_str(&self) -> &str {
        str::from_utf8(&self.bytes[..usize::from(self.length.get())]).unwrap_or_default()
    }
}

impl FromStr for ListenerName {
    type Err = ListenerNameError;

    fn from_str(text: &str) -> Result<Self, ListenerNameError> {
        let is_legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        if text.len() <= BYTES_MAX
            && text != Self::DEFAULT
            && text.bytes().all(is_legal)
            && let Some(length) = NonZeroU8::new(text.len() as u8)
        {
            let mut bytes = [0; BYTES_MAX];
            bytes[..text.len()].copy_from_slice(text.as_bytes());
            return Ok(Self { bytes, length });
        }
        Err(ListenerNameError { written: text.chars().take(80).collect() })
    }
}

const BYTES_MAX: usize = 15;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_is_short_plain_and_not_default() {
        for text in ["a", "office-2", "fifteen-letters"] {
            assert_eq!(text.parse::<ListenerName>().unwrap().as_str(), text);
        }
        for text in ["", "default", "Office", "a_b", "sixteen-letters1"] {
            assert!(text.parse::<ListenerName>().is_err(), "{text}");
        }
    }
}
