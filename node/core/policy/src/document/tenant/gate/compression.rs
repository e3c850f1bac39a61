//! `compression`: which responses are compressed, and how.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::table_reader::{Key, Table, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, mismatch, non_empty, one_of, parsed, values};

use crate::compression::is_stream;
use crate::policy::{Compression, Encoding, MediaTypePattern};

/// Reads `true` or a table.
pub(super) fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Compression> {
    let default = Compression::default();
    if node.as_boolean() == Some(true) {
        return Some(default);
    }
    if node.as_table().is_none() {
        mismatch(diagnostics, node, "true, false or a table");
        return None;
    }
    let table = Table::open(diagnostics, node, KEYS)?;
    let encodings = non_empty(values(Encoding::NAMES.len(), one_of(Encoding::NAMES)));
    let content_types = non_empty(values(CONTENT_TYPES_MAX, content_type));
    Some(Compression {
        encodings: table.or("encodings", default.encodings, encodings),
        content_types: table.or("content_types", default.content_types, content_types),
        body_bytes_min: table.or("body_bytes_min", default.body_bytes_min, count(1..=1 << 30)),
    })
}

fn content_type(diagnostics: &Diagnostics, node: &Node) -> Option<MediaTypePattern> {
    if node.as_text().is_some_and(|text| is_stream(text.as_bytes())) {
        diagnostics.error_with(
            node.location,
            "event streams and gRPC are never compressed",
            "remove this type",
        );
    }
    parsed(diagnostics, node)
}

const KEYS: &[Key] = &[keys("encodings content_types body_bytes_min")];
const CONTENT_TYPES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use graticule_node_reader::source::Source;

    use super::*;
    use crate::document::testing::{errors, loaded, tenant};

    fn source(keys: &str) -> [Source; 1] {
        let mut source = tenant("a", "allow = [\"any\"]");
        source.text = format!("{keys}\n{}", String::from_utf8_lossy(&source.text)).into();
        [source]
    }

    #[test]
    fn routes_inherit_replace_or_disable_it() {
        let loaded = loaded(&source(
            r#"compression = true
            route = [
                { path_prefix = "/health", access = "anyone" },
                { path_prefix = "/account", compression = false },
                { path_prefix = "/csv", compression = { encodings = ["gzip", "br"], content_types = ["text/csv"], body_bytes_min = 1 } },
            ]"#,
        ));
        let gate = loaded.policy.tenants[0].gate.as_deref().unwrap();
        let at = |path| gate.compression(&gate.match_routes(path)).cloned();
        assert_eq!([at("/"), at("/health")], [Some(Compression::default()), Some(Compression::default())]);
        assert_eq!([at("/account/keys"), at("/Account")], [None, None]);
        let encodings = vec![Encoding::Gzip, Encoding::Brotli];
        let content_types = vec!["text/csv".parse().unwrap()];
        assert_eq!(at("/csv"), Some(Compression { encodings, content_types, body_bytes_min: 1 }));
    }

    #[test]
    fn invalid_settings_are_reported_at_their_position() {
        for (value, expected) in [
            ("\"gzip\"", "1:15: error: expected true, false or a table"),
            ("{ encodings = [] }", "1:29: error: expected at least one item"),
            ("{ encodings = [\"deflate\"] }", "1:30: error: expected one of"),
            ("{ content_types = [\"*/*\"] }", "1:34: error: expected a media type"),
            ("{ content_types = [\"text/event-stream\"] }", "1:34: error: event streams"),
            ("{ body_bytes_min = 0 }", "1:34: error: expected an integer from 1"),
        ] {
            let found = errors(&source(&format!("compression = {value}")));
            assert!(found.contains(expected), "{found}");
        }
    }
}
