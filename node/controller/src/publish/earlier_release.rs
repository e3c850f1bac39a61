//! Adapts documents to the nodes of 0.4.0, which an upgrade replaces later than the controller.

use graticule_controller_core::Tenant;
use graticule_controller_core::model::Table;
use graticule_node_policy::document::DocumentFormat;
use graticule_node_reader::source::Source;
use serde_json::{Value, json};

/// Returns a key of a document that those nodes cannot read.
pub(super) fn unknown_key(document: &Table) -> Option<String> {
    FORMAT.unknown_key(&Source::new("tenant.toml", toml::to_string(document).ok()?))
}

/// Removes the keys without which rules do what they did in that release.
pub(super) fn downgraded(mut document: Table) -> Table {
    let rules = document.get_mut("content").and_then(Value::as_array_mut).into_iter().flatten();
    for rule in rules.filter_map(Value::as_object_mut) {
        rule.retain(|key, _| !OPTIONAL_KEYS.contains(&key.as_str()));
    }
    document
}

/// Returns a document for a dry run that only those nodes refuse.
pub(super) fn probe(tenant: &Tenant) -> Table {
    let mut document = tenant.closed_document(&tenant.plan);
    document.insert("content".to_owned(), json!([{"path_regex": "^/probe$", "respond": {"status": 404}}]));
    document
}

const FORMAT: DocumentFormat = DocumentFormat(6);
const OPTIONAL_KEYS: [&str; 2] = ["labels", "acme_challenge"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_optional_keys_are_removed() {
        let mut document = Table::new();
        document.insert("content".to_owned(), json!([{"path_prefix": "/", "labels": {"ingress": "web"}}]));
        assert_eq!(unknown_key(&document).as_deref(), Some("content.labels"));
        assert_eq!(unknown_key(&downgraded(document.clone())), None);
        document.insert("listener".to_owned(), json!("internal"));
        assert_eq!(unknown_key(&downgraded(document)).as_deref(), Some("listener"));
    }
}
