//! Takes deleted routes out of a published document, before a change that needs stages.
//!
//! A failed rollout returns to the previous document. Without this step, that would still have the deleted routes.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::lifts;
use crate::model::Table;
use crate::tenant::{Tenant, condition_of, refusing_networks};

/// Returns a patch that closes the deleted routes of `published`, if it has any. The patch permits nothing new, and so needs no
/// stages. `served` is the last translation that the nodes have served, if this leader knows it.
pub fn closing_patch(published: &Table, served: Option<&Tenant>, wanted: &Tenant) -> Option<Value> {
    let wanted_document = wanted.document();
    let (old, new) = (Content::of(published), Content::of(&wanted_document));
    let deleted = served.map(|served| served.conditions_lost_in(wanted)).unwrap_or_default();
    let wanted_conditions: Vec<_> = new.rules.iter().map(condition_of).collect();
    let wanted_backends: BTreeSet<_> = new.rules.iter().flat_map(|rule| new.backends(rule)).collect();
    let is_deleted = |rule: &Table| {
        let (condition, backends) = (condition_of(rule), old.backends(rule));
        // A document does not name its resources, so a new leader goes by this alone.
        let has_left_no_trace = !backends.is_empty()
            && backends.is_disjoint(&wanted_backends)
            && !wanted_conditions.contains(&condition);
        !is_refusal(rule) && !new.has(rule) && (has_left_no_trace || deleted.contains(&condition))
    };
    if !old.rules.iter().any(is_deleted) {
        return None;
    }
    if published.get("mode").is_some_and(|mode| mode == "tls") {
        return Some(json!({"networks": refusing_networks()}));
    }
    let mut content: Vec<_> =
        old.rules.iter().map(|rule| if is_deleted(rule) { closed(rule) } else { rule.clone() }).collect();
    // Other rules may take over the requests only if the change adds nothing that would protect them.
    if new.rules.iter().all(|rule| old.has(rule)) {
        content.sort_by_cached_key(|rule| !new.has(rule));
    }
    lifts::complete(&mut content, &old.pools);
    let content = json!(content);
    Some(json!({"named_pools": pools_patch(&old.pools, &content), "content": content}))
}

/// Removes the pools that `content` does not name. Their backends would make the rollout look like a loss of backends.
fn pools_patch(pools: &Table, content: &Value) -> Value {
    // The name of a pool ends with a digest, so no other text contains it.
    let text = content.to_string();
    let unused: Vec<_> = pools.keys().filter(|name| !text.contains(name.as_str())).collect();
    if unused.len() == pools.len() {
        return Value::Null;
    }
    unused.into_iter().map(|name| (name.clone(), Value::Null)).collect()
}

/// The rules of a document, and the pools that they name.
struct Content {
    rules: Vec<Table>,
    pools: Table,
}

impl Content {
    fn of(document: &Table) -> Self {
        let rules = document.get("content").and_then(Value::as_array).into_iter().flatten();
        Self {
            rules: rules.filter_map(Value::as_object).cloned().collect(),
            pools: document.get("named_pools").and_then(Value::as_object).cloned().unwrap_or_default(),
        }
    }

    fn backends(&self, rule: &Table) -> BTreeSet<&str> {
        lifts::backends(rule, &self.pools)
    }

    /// Ignores `lifts`, which depend on the other rules.
    fn has(&self, rule: &Table) -> bool {
        let covers = |one: &Table, other: &Table| {
            other.iter().all(|(key, value)| key == "lifts" || one.get(key) == Some(value))
        };
        self.rules.iter().any(|own| covers(own, rule) && covers(rule, own))
    }
}

fn is_refusal(rule: &Table) -> bool {
    rule.get("respond").and_then(|respond| respond["status"].as_u64()).is_some_and(|status| status >= 400)
}

/// Keeps the name, to which a rate limit may refer. Removing that limit would need stages.
fn closed(rule: &Table) -> Table {
    let mut closed = condition_of(rule);
    closed.extend(rule.get("name").map(|name| ("name".to_owned(), name.clone())));
    closed.insert("respond".to_owned(), json!({"status": 404}));
    closed
}
