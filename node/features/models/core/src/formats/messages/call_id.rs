//! The ids of tool calls, in which Anthropic accepts only letters, digits, `_` and `-`.

use std::borrow::Cow;
use std::fmt::Write;

use graticule_node_base::text::{Hex, decode_hex};

/// Returns an id of another provider for a request to Anthropic.
pub(super) fn for_provider(id: &str) -> String {
    let mut translated = String::with_capacity(id.len());
    for byte in id.bytes() {
        if is_accepted(byte) {
            translated.push(byte.into());
        } else {
            let _ = write!(translated, "_{byte:02x}");
        }
    }
    translated
}

/// Returns an id for a client, whose conversation may go on at Anthropic, or at a model that needs its id back.
pub(super) fn for_client(id: &str) -> Cow<'_, str> {
    if id.bytes().all(is_accepted) {
        return id.into();
    }
    format!("{ENCODED}{}", Hex(id.as_bytes())).into()
}

/// Reverses [`for_client`].
pub(super) fn of_client(id: Cow<'_, str>) -> Cow<'_, str> {
    let decoded = id.strip_prefix(ENCODED).and_then(|digits| String::from_utf8(decode_hex(digits)?).ok());
    decoded.map_or(id, Cow::Owned)
}

fn is_accepted(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || b"_-".contains(&byte)
}

const ENCODED: &str = "toolu_hex_";
