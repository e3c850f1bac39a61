//! Which keys of documents each release can read. A node rejects a document with an unknown key and keeps the one
//! before it, which may lack the very restriction that the key adds.
//!
//! Release 0.5.0 has format 7, and no node of a mesh has an earlier one. A new key is declared with `since` and the
//! next format. A new kind of value for a known key gets an arm in `search_entry`.

use graticule_geo::Place;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::forms::Form;
use graticule_node_reader::shape::Shape;
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, Value, parse};

use super::fleet::fleet_shape;
use super::placeholder::ID_PLACEHOLDER;
use super::plans::plan_shape;
use super::tenant::reading::tenant_shape;
use crate::rules::lifts::UNCHECKED;

/// The keys that a release can read. Each format includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DocumentFormat(pub u32);

impl DocumentFormat {
    /// The format of this release. Raise it with the first new key after a release.
    pub const CURRENT: Self = Self(8);

    /// The format of the keys that are declared without `since`.
    const OLDEST: u32 = 7;

    /// Returns the first key of a document that nodes with this format reject, with the tables that contain it.
    pub fn unknown_key(self, source: &Source) -> Option<String> {
        let diagnostics = Diagnostics::new(&source.name);
        let tree = parse(&Text::of(source, &diagnostics)?, &diagnostics)?;
        let shape =
            if tree.get("mesh").is_some() { fleet_shape() } else { tenant_shape().also(plan_shape()) };
        self.search("", &tree, &shape)
    }

    /// Searches the value of the key `table`.
    fn search(self, table: &str, node: &Node, shape: &Shape) -> Option<String> {
        match &node.value {
            Value::List(items) => {
                items.iter().find_map(|item| self.search(table, item, shape.item.as_deref().unwrap_or(shape)))
            }
            Value::Table(entries) if shape.is_table() => {
                entries.iter().find_map(|entry| self.search_entry(table, entry, shape))
            }
            _ => None,
        }
    }

    fn search_entry(self, table: &str, entry: &Entry, shape: &Shape) -> Option<String> {
        let declared = shape.of_key(&entry.key);
        let inner = match (&declared, &shape.member) {
            (None, Some(_)) if self.0 < 8 && table == "named_pools" && entry.node.as_text().is_some() => {
                return Some(entry.key.clone());
            }
            (None, Some(member)) => &**member,
            (Some(_), _) if self.0 < 8 && entry.key == "lifts" && has_text(&entry.node, UNCHECKED) => {
                return Some(format!("lifts = [\"{UNCHECKED}\"]"));
            }
            (Some(_), _) if self.0 < 8 && has_value_of_format_8(table, entry) => {
                return Some(entry.key.clone());
            }
            (Some(inner), _) if inner.notes.since.unwrap_or(Self::OLDEST) <= self.0 => inner,
            _ => return Some(entry.key.clone()),
        };
        Some(format!("{}.{}", entry.key, self.search(&entry.key, &entry.node, inner)?))
    }
}

fn has_value_of_format_8(table: &str, Entry { key, node, .. }: &Entry) -> bool {
    match key.as_str() {
        "subjects" => has_id(node),
        "allow" | "deny" | "fallback" => matches!(table, "residency" | "client") && names_region(node),
        // Before format 8, `per` names no header, cookie or query parameter.
        "per" => node.as_text().is_some_and(|text| text.contains(':')),
        "template" => node.as_text().is_some_and(|text| text.contains("{client_country}")),
        _ => false,
    }
}

fn has_text(list: &Node, text: &str) -> bool {
    list.as_list().unwrap_or_default().iter().any(|item| item.as_text() == Some(text))
}

/// Before format 8, a region is no place.
fn names_region(places: &Node) -> bool {
    match &places.value {
        Value::List(items) => items.iter().any(names_region),
        _ => places.as_text().is_some_and(|text| matches!(text.parse(), Ok(Place::Region(_)))),
    }
}

/// Before format 8, `{id}` is not replaced in `subjects`.
fn has_id(subjects: &Node) -> bool {
    let has_id = |subject: &Node| subject.as_text().is_some_and(|text| text.contains(ID_PLACEHOLDER));
    subjects.as_list().is_some_and(|subjects| subjects.iter().any(has_id))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::policy::Digest;

    fn unknown(format: u32, text: &str) -> Option<String> {
        DocumentFormat(format).unknown_key(&Source::new("document.toml", text))
    }

    #[test]
    fn documents_with_all_keys_of_the_first_release_have_format_7() {
        assert_eq!(unknown(7, include_str!("../../../../../tests/fixtures/released/0.1.0/fleet.toml")), None);
        assert_eq!(
            unknown(7, include_str!("../../../../../tests/fixtures/released/0.1.0/tenants/every-key.toml")),
            None
        );
    }

    /// Adds the paths of all keys that nodes with the oldest format are taken to know.
    fn add_oldest_keys(prefix: &str, shape: &Shape, paths: &mut BTreeSet<String>) {
        for inner in shape.item.iter().chain(&shape.member) {
            add_oldest_keys(prefix, inner, paths);
        }
        for (name, inner) in shape.keys.iter().map(|key| (key.name, (key.shape)())) {
            if inner.notes.since.is_none() {
                paths.insert(format!("{prefix}.{name}"));
                add_oldest_keys(&format!("{prefix}.{name}"), &inner, paths);
            }
            assert!(
                inner.notes.since <= Some(DocumentFormat::CURRENT.0),
                "raise the current format for `{name}`"
            );
        }
    }

    #[test]
    fn keys_of_format_7_never_change() {
        let mut paths = BTreeSet::new();
        for (kind, shape) in [("fleet", fleet_shape()), ("tenant", tenant_shape()), ("plan", plan_shape())] {
            add_oldest_keys(kind, &shape, &mut paths);
        }
        let digest = Digest::of(Vec::from_iter(paths).join(" ")).to_string();
        assert_eq!(
            &digest[..16],
            "e9460bc52971de20",
            "declare a new key with `.since({})`",
            DocumentFormat::CURRENT.0
        );
    }

    #[test]
    fn unknown_key_is_named_with_its_tables() {
        for (text, key) in [
            ("later = 1", "later"),
            ("residency = { allow = ['any'], deny = ['us-east'] }", "residency.deny"),
            ("residency.client = [{ fallback = [['region:us-east']] }]", "residency.client.fallback"),
            ("consumers.a.subjects = ['{id}.example']", "consumers.a.subjects"),
            ("content = [{ lifts = ['unchecked'] }]", "content.lifts = [\"unchecked\"]"),
            ("content = [{ waf = true }]", "content.waf"),
            ("budgets.a.local = true", "budgets.a.local"),
            ("budgets = { a.per = 'address', b.per = 'query:key' }", "budgets.b.per"),
            ("route = [{ path_prefix = '/a' }, { networks.later = [] }]", "route.networks.later"),
            ("named_pools.a.eu.tls.later = 'a'", "named_pools.a.eu.tls.later"),
            ("named_pools.a = 'search'", "named_pools.a"),
            ("pools.eu.expose_host = true", "pools.eu.expose_host"),
            ("headers.request.a.template = '{client_country}'", "headers.request.a.template"),
            ("mesh = 'atlas'\nsigners.a.later = []", "signers.a.later"),
        ] {
            assert_eq!(unknown(7, text).as_deref(), Some(key));
        }
        assert_eq!(unknown(7, "headers.request.later = 'a'"), None, "a header can have any name");
    }

    #[test]
    fn key_is_known_from_the_format_that_has_added_it() {
        for (text, key) in [("spill = false", "spill"), ("networks.deny = []", "networks")] {
            assert_eq!(unknown(6, text).as_deref(), Some(key));
            assert_eq!((unknown(7, text), unknown(8, text)), (None, None));
        }
        let unchecked = "lifts = ['waf', 'unchecked']";
        assert_eq!(
            (unknown(7, unchecked).as_deref(), unknown(8, unchecked)),
            (Some("lifts = [\"unchecked\"]"), None)
        );
    }
}
