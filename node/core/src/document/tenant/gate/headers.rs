//! `headers.request` and `headers.response`: headers that are set or removed.

use http::HeaderName;

use crate::document::diagnostics::{Diagnostics, Location, shortened};
use crate::document::table_reader::{Key, Table, at_most, entries, keys};
use crate::document::toml_tree::Node;
use crate::document::value_readers::{mismatch_with, text};
use crate::headers::Kind;
use crate::policy::HeaderRules;

/// Opens the table `headers`.
pub(super) fn open<'d>(diagnostics: &'d Diagnostics, node: &'d Node) -> Option<Table<'d>> {
    Table::open(diagnostics, node, KEYS)
}

/// Reads the rules for one direction.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<HeaderRules> {
    let mut rules = HeaderRules::default();
    for entry in at_most(diagnostics, entries(diagnostics, node)?, RULES_MAX, "headers") {
        let Some(name) = name(diagnostics, &entry.key, entry.location) else { continue };
        if rules.names.contains(&name) {
            diagnostics
                .error(entry.location, format!("`{name}` is written twice; letter case does not count"));
        }
        if entry.node.as_boolean() != Some(false)
            && let Some(value) = value(diagnostics, &entry.node)
        {
            rules.lines.append(&name, value);
        }
        rules.names.push(name);
    }
    Some(rules)
}

/// Returns a header's name in lower case, if documents may change the header.
pub(super) fn name(diagnostics: &Diagnostics, written: &str, location: Location) -> Option<Box<str>> {
    let Some(name) = written.parse::<HeaderName>().ok().filter(|_| written.len() <= NAME_BYTES_MAX) else {
        diagnostics.error(location, format!("expected the name of a header, found `{}`", shortened(written)));
        return None;
    };
    let dashed = name.as_str().replace('_', "-");
    let is_managed = matches!(
        Kind::of(dashed.as_bytes()),
        Kind::HopByHop | Kind::Connection | Kind::Coding | Kind::Address | Kind::ForwardedFor
    ) || MANAGED.contains(&dashed.as_str())
        || dashed.starts_with("x-forwarded-")
        || dashed.starts_with("x-graticule-");
    if is_managed {
        let help = "headers about the connection, the length, the host and proxies are set by nodes alone";
        diagnostics.error_with(location, format!("`{name}` cannot be changed"), help);
        return None;
    }
    Some(name.as_str().into())
}

fn value(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    if node.as_text().is_none() {
        let help = node.as_number().map(|number| format!("write \"{number}\""));
        mismatch_with(diagnostics, node, "a string, or `false` to remove the header", help);
        return None;
    }
    let written = text(diagnostics, node)?;
    if written.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ') {
        return Some(written.trim().to_owned());
    }
    diagnostics.error(node.location, "expected visible ASCII characters and spaces, on one line");
    None
}

const KEYS: &[Key] = &[keys("request response")];
const MANAGED: [&str; 7] =
    ["content-length", "content-encoding", "content-range", "expect", "host", "trailer", "via"];
const RULES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 128;
