//! Finds the JSON pointer (RFC 6901) of the value that a diagnostic is about.

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location};
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Node, Value, parse};
use jsonptr::Token;

/// Returns a function that gives the pointer for a diagnostic about the TOML document `text`. For a missing key,
/// that is where the key belongs.
pub fn pointer_of(text: &str) -> impl Fn(&Diagnostic) -> String + use<> {
    let tree = parse(&Text::new(text), &Diagnostics::new(""));
    move |diagnostic| {
        let location = Location::Text { line: diagnostic.line, column: diagnostic.column };
        let pointer = tree.as_ref().and_then(|tree| find(tree, location)).unwrap_or_default();
        if let Cause::MissingKey(key) = &diagnostic.cause { child(&pointer, key) } else { pointer }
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
    format!("{pointer}/{}", Token::new(key).encoded())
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
        for (line, column, missing, expected) in [
            (2, 1, None, "/plan"),
            (2, 8, None, "/plan"),
            (4, 3, None, "/match/0"),
            (4, 12, None, "/match/0/host"),
            (7, 12, None, "/consumers/a~1b/keys/1"),
            (6, 1, Some("issuer"), "/consumers/a~1b/issuer"),
            (1, 1, Some("residency"), "/residency"),
            (0, 0, None, ""),
        ] {
            let cause = missing.map_or(Cause::Other, |key: &str| Cause::MissingKey(key.into()));
            let severity = Severity::Error;
            let diagnostic = Diagnostic {
                file: String::new(),
                line,
                column,
                severity,
                message: String::new(),
                help: None,
                cause,
            };
            assert_eq!(pointer(&diagnostic), expected, "{line}:{column}");
        }
    }
}
