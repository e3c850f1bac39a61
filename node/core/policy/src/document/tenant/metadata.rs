//! `metadata`: texts that the owner of a tenant keeps with it. Nodes only check their size, and no message shows them.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{at_most, entries};
use graticule_node_reader::toml_tree::Node;

use crate::rules::shared::canonical_text;

/// Checks the table, and returns a hash by which changes are noticed.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<u64> {
    for entry in at_most(diagnostics, entries(diagnostics, node)?, KEYS_MAX, "keys") {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte);
        if !(1..=KEY_BYTES_MAX).contains(&entry.key.len()) || !entry.key.bytes().all(is_legal) {
            let message =
                format!("expected a key of 1 to {KEY_BYTES_MAX} letters, digits, `-`, `_`, `.` and `/`");
            diagnostics.error(entry.location, message);
        }
        match entry.node.as_text() {
            Some(text) if text.len() <= VALUE_BYTES_MAX => {}
            Some(_) => {
                diagnostics.error(entry.node.location, format!("expected at most {VALUE_BYTES_MAX} bytes"));
            }
            None => {
                let message = format!("expected a string, found {}", entry.node.kind());
                diagnostics.error_with(entry.node.location, message, "put the value in quotes");
            }
        }
    }
    Some(canonical_text(node).digest().prefix())
}

pub(super) const KEYS_MAX: usize = 32;
const KEY_BYTES_MAX: usize = 64;
const VALUE_BYTES_MAX: usize = 512;
