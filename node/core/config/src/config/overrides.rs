//! Applies settings from the environment and from flags over those from the file.

use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::toml_tree::{Entry, Node, Value};

use super::NodeConfig;
use super::literal::without_line_ends;

/// Applies all overrides to `tree`, in their order. Diagnostics show the name of an override as its
/// location.
pub(super) fn apply(tree: &mut Node, overrides: &[(String, String)], diagnostics: &Diagnostics) {
    for (at, (name, value)) in overrides.iter().enumerate() {
        let value = without_line_ends(value);
        if name.starts_with(NodeConfig::OTEL_PREFIX) || is_kubernetes_service_variable(name, value) {
            continue;
        }
        let location = Location::Override(at);
        let setting = setting(name);
        // The third part may itself contain dots: it can be the name of a node or an address prefix.
        let path: Vec<&str> = setting.splitn(DEPTH_MAX, '.').collect();
        if path.iter().any(|part| part.is_empty()) {
            diagnostics.error_with(
                location,
                "names no setting",
                "write `GRATICULE_INGRESS__HTTP` or `ingress.http`",
            );
        } else if let Some(suggestion) = with_double_underscore(name) {
            diagnostics.error_with(location, "names no setting", format!("did you mean `{suggestion}`?"));
        } else {
            set(tree, &path, Node { location, value: Value::Loose(value.to_owned()) }, diagnostics);
        }
    }
}

/// Returns `ingress.http` for `GRATICULE_INGRESS__HTTP`, and names in the first form unchanged.
fn setting(name: &str) -> String {
    match name.strip_prefix(PREFIX) {
        Some(variable) => variable.to_ascii_lowercase().replace("__", "."),
        None => name.to_owned(),
    }
}

/// Returns whether this is a variable that Kubernetes sets in every container to announce the Services
/// of its namespace.
///
/// For a Service named `graticule`, these are `GRATICULE_SERVICE_HOST`,
/// `GRATICULE_PORT=tcp://10.96.0.7:8080` and similar ones; for `graticule-admin`,
/// `GRATICULE_ADMIN_SERVICE_HOST` and so on.
fn is_kubernetes_service_variable(name: &str, value: &str) -> bool {
    let Some(name) = name.strip_prefix(PREFIX.trim_end_matches('_')) else { return false };
    let without = |name, ends: [&str; 3]| ends.iter().find_map(|end| str::strip_suffix(name, end));
    let port = without(name, ["_PROTO", "_PORT", "_ADDR"]).unwrap_or(name);
    let port = without(port, ["_TCP", "_UDP", "_SCTP"]);
    let is_port =
        port.is_some_and(|port| port.trim_end_matches(|c: char| c.is_ascii_digit()).ends_with("_PORT_"));
    name.ends_with("_SERVICE_HOST")
        || name.ends_with("_SERVICE_PORT")
        || name.contains("_SERVICE_PORT_")
        || name.ends_with("_PORT") && value.contains("://")
        || is_port
}

/// Suggests `GRATICULE_INGRESS__HTTP` for `GRATICULE_INGRESS_HTTP`: two underscores separate a table
/// from its key.
fn with_double_underscore(name: &str) -> Option<String> {
    let variable = name.strip_prefix(PREFIX).filter(|variable| !variable.contains("__"))?;
    let mut tables = NodeConfig::KEYS.iter().filter(|key| (key.shape)().is_table());
    tables.find_map(|table| {
        let table = table.name.to_ascii_uppercase();
        let key = variable.strip_prefix(&table)?.strip_prefix('_')?;
        Some(format!("{PREFIX}{table}__{key}"))
    })
}

fn set(node: &mut Node, path: &[&str], value: Node, diagnostics: &Diagnostics) {
    let Some((first, rest)) = path.split_first() else {
        *node = value;
        return;
    };
    let Value::Table(entries) = &mut node.value else {
        let message = format!("there is no `{}` in {}", shortened(first), node.kind());
        diagnostics.error(value.location, message);
        return;
    };
    let at = entries.binary_search_by(|entry| entry.key.as_str().cmp(first)).unwrap_or_else(|at| {
        let entry = Entry {
            key: (*first).to_owned(),
            location: value.location,
            node: Node::empty_table(value.location),
        };
        entries.insert(at, entry);
        at
    });
    set(&mut entries[at].node, rest, value, diagnostics);
}

const PREFIX: &str = "GRATICULE_";

/// Maximum number of parts in the name of a setting.
const DEPTH_MAX: usize = 3;
