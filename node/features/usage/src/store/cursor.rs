//! The position of a record in the store, as clients of the admin API get it.

use std::str::FromStr;

/// The position of a record. It contains the record's id, so that the cursor of one store cannot acknowledge
/// records of another: of another node, or of the same node after it has lost its disk.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{sequence}-{id}")]
pub struct Cursor {
    pub(super) sequence: u64,
    pub(super) id: String,
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let cursor = text.split_once('-').and_then(|(sequence, id)| {
            let is_id = id.len() == ID_DIGITS && id.bytes().all(|byte| byte.is_ascii_hexdigit());
            Some(Self { sequence: sequence.parse().ok().filter(|_| is_id)?, id: id.to_owned() })
        });
        cursor.ok_or("invalid cursor; expected the `cursor` of a response of /v1/usage/records")
    }
}

const ID_DIGITS: usize = 32;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_written_cursors_are_parsed() {
        let id = "0f".repeat(16);
        let cursor = Cursor { sequence: u64::MAX, id: id.clone() };
        assert_eq!(cursor.to_string().parse(), Ok(cursor));
        for text in ["", "7", "7-", "7-0f", &format!("-{id}"), &format!("x-{id}"), &format!("7-{id}0")] {
            assert!(text.parse::<Cursor>().is_err(), "{text}");
        }
    }
}
