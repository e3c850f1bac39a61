//! `drop` and `set` of a provider's model: the parameters that its requests lose or get.

use std::sync::Arc;

use graticule_node_base::envelope::ParameterEdits;
use graticule_node_base::hosted_tool::{HostedTool, HostedTools};
use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::table_reader::{Table, at_most, entries};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::{text, values};
use serde_json::Number;

/// Returns `None` if the model has no edits.
pub(super) fn read(model: &Table<'_>) -> Option<Arc<ParameterEdits>> {
    let diagnostics = model.diagnostics();
    let drop = model.or("drop", Vec::new(), values(EDITS_MAX, dropped));
    let written = at_most(diagnostics, model.or("set", &[][..], entries), EDITS_MAX, "parameters");
    let set: Vec<_> = written.iter().filter_map(|entry| setting(diagnostics, entry)).collect();
    (!drop.is_empty() || !set.is_empty()).then(|| Arc::new(ParameterEdits { drop, set }))
}

/// Returns the hosted tools that a table of parameters turns on. The parser of TOML has limited the depth.
pub(super) fn hosted_tools(parameters: Option<&Node>) -> HostedTools {
    let mut found = HostedTools::default();
    let entries = parameters.and_then(Node::as_table).unwrap_or_default();
    for Entry { key, node, .. } in entries.iter().filter(|entry| entry.node.as_boolean() != Some(false)) {
        let folded = key.replace(['_', '-'], "").to_ascii_lowercase();
        found =
            found.with(HostedTool::of_parameter(folded.as_bytes())).with(hosted_tools(Some(node)).members());
        if key == "tools" {
            for tool in node.as_list().unwrap_or_default().iter() {
                let of_type = tool.get("type").and_then(Node::as_text).and_then(HostedTool::of_type);
                found = found.with(of_type).with(hosted_tools(Some(tool)).members());
            }
        }
    }
    found
}

fn dropped(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let path = text(diagnostics, node)?;
    let first = path.split('.').next().unwrap_or_default();
    if path.split('.').any(str::is_empty) || path.split('.').count() > DEPTH_MAX {
        let message =
            format!("expected the name of a parameter, or up to {DEPTH_MAX} names with dots between them");
        diagnostics.error(node.location, message);
        return None;
    }
    is_editable(diagnostics, first, node.location).then(|| path.as_str().into())
}

fn setting(diagnostics: &Diagnostics, entry: &Entry) -> Option<(Box<str>, Box<str>)> {
    let value = json(diagnostics, &entry.node)?.to_string();
    is_editable(diagnostics, &entry.key, entry.location).then(|| (entry.key.as_str().into(), value.into()))
}

fn is_editable(diagnostics: &Diagnostics, name: &str, location: Location) -> bool {
    let is_fixed = FIXED.contains(&name);
    if is_fixed {
        let message = format!("`{}` cannot be dropped or set", shortened(name));
        diagnostics.error_with(location, message, "the request and its target decide it");
    }
    !is_fixed
}

/// The parser of TOML has limited the depth.
fn json(diagnostics: &Diagnostics, node: &Node) -> Option<serde_json::Value> {
    let plain = match &node.value {
        Value::List(items) => return items.iter().map(|item| json(diagnostics, item)).collect(),
        Value::Table(members) => {
            let member = |entry: &Entry| Some((entry.key.clone(), json(diagnostics, &entry.node)?));
            return members.iter().map(member).collect();
        }
        Value::Text(written) | Value::Loose(written) => Some(serde_json::Value::from(written.as_str())),
        Value::Boolean(value) => Some(serde_json::Value::from(*value)),
        Value::Integer(value) => value.map(serde_json::Value::from),
        Value::Float { value, .. } => Number::from_f64(*value).map(serde_json::Value::Number),
        Value::Date => None,
    };
    if plain.is_none() {
        diagnostics.error(node.location, "expected a value that JSON has, and no date or infinite number");
    }
    plain
}

const FIXED: [&str; 4] = ["input", "messages", "model", "stream"];
pub(super) const EDITS_MAX: usize = 64;
const DEPTH_MAX: usize = 4;
