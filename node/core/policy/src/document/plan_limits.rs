//! The keys that a signer who is limited to plans may write. Without `may_route`, none of them can name a backend, a
//! file or a URL.

use std::collections::BTreeSet;

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location, listed, shortened};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, parse};

use super::tenant::within_plan;
use crate::policy::PlanName;
use crate::rules::shared::{is_file, is_pem};

/// Returns an error for everything in a tenant's document that a signer who is limited to `plans` may not write.
pub fn exceeded_plan_limits(source: &Source, plans: &BTreeSet<PlanName>, may_route: bool) -> Vec<Diagnostic> {
    let diagnostics = Diagnostics::new(&source.name);
    if let Some(tree) = Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics)) {
        check_plan(tree.get("plan"), plans, &diagnostics);
        let mut tenant_keys = TENANT_KEYS.to_vec();
        let mut consumer_keys = CONSUMER_KEYS.to_vec();
        if may_route {
            tenant_keys.extend(ROUTING_KEYS.split(' '));
            consumer_keys.extend(ROUTING_CONSUMER_KEYS);
            check_routing(&tree, &diagnostics);
        } else if let Some(primary) = tree.get("primary") {
            check_primary(primary, &diagnostics);
        }
        check_keys(entries(Some(&tree)), &tenant_keys, &diagnostics);
        for consumer in entries(tree.get("consumers")) {
            check_consumer(&consumer.node, &consumer_keys, &diagnostics);
        }
    }
    diagnostics.into_diagnostics()
}

/// Checks that the plan confines a document with routing keys or consumers, and that it uses no shared pool.
fn check_routing(tree: &Node, diagnostics: &Diagnostics) {
    let needs_bounds = |key: &str| {
        ROUTING_KEYS.split(' ').chain(["consumers", "residency", "primary"]).any(|own| own == key)
    };
    if !within_plan::is_set(tree)
        && let Some(entry) = entries(Some(tree)).iter().find(|entry| needs_bounds(&entry.key))
    {
        let message = format!("this signer can set `{}` only within the plan", entry.key);
        diagnostics.error_with(entry.location, message, "add `within_plan = true`");
    }
    let cells = tree.get("primary").and_then(|primary| primary.get("cells"));
    let mut pools = entries(tree.get("named_pools")).iter().map(|entry| &entry.node).chain(tree.get("pools"));
    if let Some(shared) = pools.find(|pools| pools.as_table().is_none()).or(cells) {
        let message = "a signer that is limited to plans cannot choose a shared pool";
        diagnostics.error_with(shared.location, message, "list the backends, or put the pool into the plan");
    }
    let own_pool =
        |name: &str| if name == "default" { tree.get("pools") } else { tree.get("named_pools")?.get(name) };
    if let Some(cell) = tree.get("primary").and_then(|primary| primary.get("pool"))
        && cell.as_text().and_then(own_pool).is_none()
    {
        let message = "a signer that is limited to plans cannot choose a cell of the plan";
        diagnostics.error_with(cell.location, message, "leave it out, or name one of the tenant's own pools");
    }
}

/// Checks that the tenant stays in the cell of its plan, and that its reads are no staler than the plan permits.
fn check_primary(primary: &Node, diagnostics: &Diagnostics) {
    check_keys(entries(Some(primary)), &["region", "requests"], diagnostics);
    if let Some(requests) = primary.get("requests").filter(|requests| requests.as_text() != Some("all")) {
        let message = "a signer that is limited to plans can set `requests` only to \"all\"";
        diagnostics.error_with(requests.location, message, "leave it out, so that the plan decides");
    }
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
        let help = format!(
            "set `plan` to one of {}, or add the plan to this signer's `plans` in fleet.toml",
            listed(names())
        );
        diagnostics.error_of(cause, location, message, Some(help));
    }
}

fn check_consumer(consumer: &Node, permitted: &[&str], diagnostics: &Diagnostics) {
    check_keys(entries(Some(consumer)), permitted, diagnostics);
    if permitted.contains(&"ca")
        && let Some(file) = consumer.get("ca").filter(|ca| !ca.as_text().is_some_and(is_pem))
    {
        let message = "a signer that is limited to plans cannot name files";
        diagnostics.error_with(file.location, message, "write the certificates themselves, in PEM");
    }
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
    "values",
    "top_ups",
    "billing_change",
    "metadata",
    "owner",
    "portal_epoch",
    "primary",
];
/// The further keys of a signer with `may_route`.
const ROUTING_KEYS: &str = "within_plan content route pools named_pools mode forward_http redirect_http informational \
    access networks ask waf limits cors headers respond compression budgets lifts listener";
const ROUTING_CONSUMER_KEYS: [&str; 7] =
    ["users", "realm", "ca", "subjects", "certificate_headers", "intermediates_max", "readmit"];
const CONSUMER_KEYS: &[&str] = &["keys", "scopes", "header", "pending", "models", "pin", "team", "requested"];
