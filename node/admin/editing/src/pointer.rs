//! Finds the JSON pointer (RFC 6901) of the value that a diagnostic is about.

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Node, Value, parse};

/// Returns a function that gives the pointer for a diagnostic about the TOML document `text`. For a missing key,
/// that is where the key belongs.
pub fn pointer_of(text: &str) -> impl Fn(&Diagnostic) -> String + use<> {
    let tree = parse(&Text::new(text), &Diagnostics::new(""));
    move |diagnostic| {
        let location = Location::Text { line: diagnostic.line, column: diagnostic.column };
        let pointer = tree.as_ref().and_then(|tree| find(tree, location)).unwrap_or_default();
        let missing = diagnostic.message.strip_prefix("missing key `").and_then(|rest| rest.split_once('`'));
        missing.map_or_else(|| pointer.clone(), |(key, _)| child(&pointer, key))
    }
}

/// Returns the pointer to the deepest key or value that begins at `location`.
fn find(node: &Node, location: Location) -> Option<String> {
    let inner = match &node.value {
        Value::Table(entries) => entries.iter().find_map(|entry| {
            let rest = find(&entry.node, location).or((entry.location == location).then(String::new))?;
            Some(child("", &entry.key) + &rest)
        }),
        Value::List(items) => {
            items.iter().enumerate().find_map(|(at, item)| Some(format!("/{at}{}", find(item, location)?)))
        }
        _ => None,
    };
    inner.or((node.location == location).then(String::new))
}

/// Returns the pointer to a member of the object at `pointer`.
pub(crate) fn child(pointer: &str, key: &str) -> String {
    format!("{pointer}/{}", key.replace('~', "~0").replace('/', "~1"))
}

#[cfg(test)]
mod tests {
    use graticule_node_reader::diagnostics::Severity;

    use super::*;

    #[test]
    fn keys_values_and_missing_keys_have_pointers() {
        let text =
            "# x\nplan = \"pro\"\nmatch = [\n  { host = \"a\" },\n]\n[consumers.\"a/b\"]\nkeys = [1, 2]\n";
        let pointer = pointer_of(text);
        for (line, column, message, expected) in [
            (2, 1, "", "/plan"),
            (2, 8, "", "/plan"),
            (4, 3, "", "/match/0"),
            (4, 12, "", "/match/0/host"),
            (7, 12, "", "/consumers/a~1b/keys/1"),
            (6, 1, "missing key `issuer`", "/consumers/a~1b/issuer"),
            (1, 1, "missing key `residency`", "/residency"),
            (0, 0, "", ""),
        ] {
            let message = message.to_owned();
            let severity = Severity::Error;
            let diagnostic = Diagnostic { file: String::new(), line, column, severity, message, help: None };
            assert_eq!(pointer(&diagnostic), expected, "{line}:{column}");
        }
    }
}
