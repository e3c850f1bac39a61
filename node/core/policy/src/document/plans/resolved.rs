//! Lists the keys of a tenant together with those of its plan, each with the place where it is written.

use std::sync::Arc;

use graticule_node_reader::diagnostics::{Cause, Diagnostic, Diagnostics, Location};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::{Entry, Node, Value, parse};
use graticule_node_reader::value_readers::parsed;

use super::{PlanDocument, Plans};
use crate::document::tenant::merge_with_plan;
use crate::policy::PlanName;

/// A value of a tenant's document after its plan is merged into it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedKey {
    /// The path to the value, such as `budgets.rate.burst` or `match[0].host`.
    pub key: String,
    /// The value in TOML, with `{id}` replaced.
    pub value: String,
    /// The document that has it: the tenant's or the plan's.
    pub file: String,
    /// The line in that document, from 1.
    pub line: u32,
}

impl Plans {
    /// Returns all values of a tenant and its plan, ordered by key. Fails if the text is not TOML or the plan is
    /// unknown; the values are not checked.
    pub fn resolved(&self, source: &Source) -> Result<Vec<ResolvedKey>, Vec<Diagnostic>> {
        let mut diagnostics = Diagnostics::new(&source.name);
        let mut keys = Vec::new();
        if let Some(mut tree) = Text::of(source, &diagnostics).and_then(|text| parse(&text, &diagnostics)) {
            if let Some(plan) = tree.get("plan").and_then(|node| self.named_by(node, &diagnostics)) {
                diagnostics.inherit_from(&plan.text.file);
                tree = merge_with_plan(&plan.text, &tree, &Diagnostics::new("")).tree;
                add_inherited_residency(&mut tree, &plan.text.entries);
            }
            flatten("", &tree, &diagnostics, &mut keys);
        }
        if diagnostics.has_errors() { Err(diagnostics.into_diagnostics()) } else { Ok(keys) }
    }

    /// Returns the plan that the value of `plan` names, or reports that there is none.
    pub(in crate::document) fn named_by(
        &self,
        node: &Node,
        diagnostics: &Diagnostics,
    ) -> Option<&Arc<PlanDocument>> {
        let name: PlanName = parsed(diagnostics, node)?;
        let plan = self.by_name.get(&name);
        if plan.is_none() {
            let help = if self.by_name.is_empty() {
                Some(format!("add plans/{name}.toml, or correct its errors"))
            } else {
                diagnostics.suggestion("plan", name.as_str(), self.by_name.keys().map(PlanName::as_str))
            };
            diagnostics.error_of(Cause::UnknownBase, node.location, &format!("unknown plan `{name}`"), help);
        }
        plan
    }
}

/// Adds the keys that a tenant's own `residency` inherits from that of its plan. `deny` can then occur twice.
fn add_inherited_residency(tenant: &mut Node, plan: &[Entry]) {
    let lifts = tenant.get("lifts").filter(|lifts| !lifts.location.is_inherited()).and_then(Node::as_list);
    let is_lifted = lifts.is_some_and(|names| names.iter().any(|name| name.as_text() == Some("residency")));
    let of_plan = plan.iter().find(|entry| entry.key == "residency").and_then(|entry| entry.node.as_table());
    let Value::Table(entries) = &mut tenant.value else { return };
    let own = entries.iter_mut().find(|entry| entry.key == "residency" && !entry.location.is_inherited());
    let Some(Value::Table(keys)) = own.map(|entry| &mut entry.node.value) else { return };
    let has_receive = keys.iter().any(|entry| entry.key == "receive");
    let is_inherited =
        |entry: &&Entry| entry.key == "deny" && !is_lifted || entry.key == "receive" && !has_receive;
    keys.extend(of_plan.unwrap_or_default().iter().filter(is_inherited).cloned());
    keys.sort_by(|one, other| one.key.cmp(&other.key));
}

fn flatten(path: &str, node: &Node, diagnostics: &Diagnostics, keys: &mut Vec<ResolvedKey>) {
    match &node.value {
        Value::Table(entries) if !entries.is_empty() => {
            let separator = if path.is_empty() { "" } else { "." };
            for entry in entries {
                flatten(&format!("{path}{separator}{}", key(&entry.key)), &entry.node, diagnostics, keys);
            }
        }
        Value::List(items) if items.iter().any(|item| item.as_table().is_some()) => {
            for (at, item) in items.iter().enumerate() {
                flatten(&format!("{path}[{at}]"), item, diagnostics, keys);
            }
        }
        _ => keys.push(resolved_key(path, inline(node), node.location, diagnostics)),
    }
}

fn resolved_key(key: &str, value: String, location: Location, diagnostics: &Diagnostics) -> ResolvedKey {
    let (file, line, _) = diagnostics.position(location);
    ResolvedKey { key: key.to_owned(), value, file, line }
}

fn inline(node: &Node) -> String {
    match &node.value {
        Value::Text(text) | Value::Loose(text) => quoted(text),
        Value::Integer(Some(number)) => number.to_string(),
        Value::Float { value: number, .. } => format!("{number:?}"),
        Value::Boolean(value) => value.to_string(),
        Value::Integer(None) | Value::Date => quoted(node.kind()),
        Value::List(items) => format!("[{}]", items.iter().map(inline).collect::<Vec<_>>().join(", ")),
        Value::Table(entries) => {
            let entries =
                entries.iter().map(|entry| format!("{} = {}", key(&entry.key), inline(&entry.node)));
            format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
        }
    }
}

fn key(name: &str) -> String {
    let is_bare =
        !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_bare { name.to_owned() } else { quoted(name) }
}

/// The strings of JSON are strings of TOML too.
fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
