//! The keys that a signer who is limited to plans may write. None of them can name a backend, a file or a URL.

use std::collections::BTreeSet;

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location, listed, shortened};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, parse};

use crate::policy::PlanName;
use crate::rules::shared::is_file;

/// Returns an error for everything in a tenant's document that a signer who is limited to `plans` may not write.
pub fn exceeded_plan_limits(source: &Source, plans: &BTreeSet<PlanName>) -> Vec<Diagnostic> {
    let diagnostics = Diagnostics::new(&source.name);
    if let Some(tree) = Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics)) {
        check_plan(tree.get("plan"), plans, &diagnostics);
        check_keys(entries(Some(&tree)), TENANT_KEYS, &diagnostics);
        for consumer in entries(tree.get("consumers")) {
            check_consumer(&consumer.node, &diagnostics);
        }
    }
    diagnostics.into_diagnostics()
}

fn check_plan(written: Option<&Node>, plans: &BTreeSet<PlanName>, diagnostics: &Diagnostics) {
    let names = || plans.iter().map(PlanName::as_str);
    if !names().any(|name| written.and_then(Node::as_text) == Some(name)) {
        let (cause, location, message) = match written {
            Some(node) => {
                (Cause::Other, node.location, "the signer is limited to the tenants of other plans")
            }
            None => (
                Cause::MissingKey("plan".into()),
                Location::Document,
                "missing key `plan`, which a signer that is limited to plans needs",
            ),
        };
        let help = format!("set `plan` to one of {}", listed(names()));
        diagnostics.error_of(cause, location, message, Some(help));
    }
}

fn check_consumer(consumer: &Node, diagnostics: &Diagnostics) {
    check_keys(entries(Some(consumer)), CONSUMER_KEYS, diagnostics);
    let keys = consumer.get("keys").and_then(Node::as_list).unwrap_or_default();
    for file in keys.iter().filter(|key| is_file(key)) {
        diagnostics.error_with(
            file.location,
            "a signer that is limited to plans cannot name files",
            "list the digests",
        );
    }
}

fn check_keys(entries: &[Entry], permitted: &[&str], diagnostics: &Diagnostics) {
    for entry in entries.iter().filter(|entry| !permitted.contains(&entry.key.as_str())) {
        let message = format!("a signer that is limited to plans cannot set `{}`", shortened(&entry.key));
        let help = format!("put it into the plan; here it can set {}", listed(permitted.iter().copied()));
        diagnostics.error_with(entry.location, message, help);
    }
}

fn entries(table: Option<&Node>) -> &[Entry] {
    table.and_then(Node::as_table).unwrap_or_default()
}

const TENANT_KEYS: &[&str] = &[
    "version",
    "id",
    "plan",
    "match",
    "residency",
    "consumers",
    "suspended",
    "unconfirmed_max",
    "domains",
    "proofs",
];
const CONSUMER_KEYS: &[&str] = &["keys", "scopes", "header", "pending"];
