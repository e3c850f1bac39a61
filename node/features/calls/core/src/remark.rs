//! The one text in which a stored call has the reason of its refusal, the id of its key, and a detail.
//!
//! It has the form `REASON: KEY DETAIL`, so that a release that knows no keys shows the id as a part of the detail.

use std::borrow::Cow;

/// The parts of the text. Those that a call lacks are empty.
#[derive(Debug, PartialEq, Eq)]
pub struct Remark<'t> {
    pub(crate) reason: &'t str,
    pub(crate) key: &'t str,
    pub(crate) detail: &'t str,
}

impl<'t> Remark<'t> {
    /// Returns the text for the label of a reason, which may be empty, and the fingerprint of a key.
    pub fn write(reason: &'t str, key: Option<u64>, detail: Option<&str>) -> Cow<'t, str> {
        match (key, detail) {
            (None, None) => reason.into(),
            (None, Some(detail)) => format!("{reason}: {detail}").into(),
            (Some(key), None) => format!("{reason}: key-{key:016x}").into(),
            (Some(key), Some(detail)) => format!("{reason}: key-{key:016x} {detail}").into(),
        }
    }

    pub(crate) fn read(text: &'t str) -> Self {
        let (reason, rest) = text.split_once(": ").unwrap_or((text, ""));
        let (key, detail) = rest.split_once(' ').unwrap_or((rest, ""));
        if key.starts_with("key-") {
            Self { reason, key, detail }
        } else {
            Self { reason, key: "", detail: rest }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_combination_of_parts_is_read_back() {
        for reason in ["", "consumer-unknown"] {
            for (fingerprint, key) in [(None, ""), (Some(0xab), "key-00000000000000ab")] {
                for detail in [None, Some("The key: it is unknown.")] {
                    let text = Remark::write(reason, fingerprint, detail);
                    assert_eq!(
                        Remark::read(&text),
                        Remark { reason, key, detail: detail.unwrap_or_default() }
                    );
                }
            }
        }
    }
}
