//! Compares two versions of a tenant's request policies.

use super::Effect;
use super::differences::Difference;
use super::versions::{Versions, paired};
use crate::document::TenantDocument;
use crate::document::tenant::TableName;
use crate::policy::{Access, AccessRule, Consumer, Credential, Gate, GateRoute, Networks, PathPrefix};

/// Returns one difference for each table that was added, removed or changed, in its text or its files.
pub(super) fn differences(before: &TenantDocument, after: &TenantDocument) -> Vec<Difference> {
    let documents = [before, after].map(|document| document.gate.as_ref());
    let [old, new] = documents.map(|document| document.into_iter().flat_map(|document| &document.tables));
    let gates = documents.map(|document| document.map(|document| &*document.gate));
    let difference = |(name, versions): (&TableName, _)| {
        let change = match versions {
            Versions::Both(old, new) if old == new => return None,
            Versions::Both(..) => "changed",
            Versions::Added(_) => "added",
            Versions::Removed(_) => "removed",
        };
        let (effect, table) = match name {
            TableName::Consumer(name) => (consumer_effect(gates, name), format!("consumer {name}")),
            TableName::Tenant(key) => (table_effect(gates, None, key), (*key).to_owned()),
            TableName::Route(prefix, key) => {
                let path = if prefix.as_str().is_empty() { "/" } else { prefix.as_str() };
                (table_effect(gates, Some(prefix), key), format!("path {path}: {key}"))
            }
        };
        Some(Difference::new(effect, format!("{table} {change}")))
    };
    paired(old, new).filter_map(difference).collect()
}

fn consumer_effect([before, after]: [Option<&Gate>; 2], name: &str) -> Effect {
    let find = |gate: Option<&Gate>| Some(gate?.consumers.named(name)?.clone());
    let keys = |gate: Option<&Gate>| {
        let all = gate.into_iter().flat_map(|gate| gate.consumers.keys());
        all.filter(|(_, consumer)| consumer.name.as_str() == name)
            .map(|(digest, _)| *digest)
            .collect::<Vec<_>>()
    };
    let has_keys = |consumer: &Consumer| matches!(consumer.credential, Credential::Key);
    match (find(before), find(after)) {
        (_, None) => Effect::Narrows,
        (Some(old), Some(new)) if has_keys(&old) && has_keys(&new) => {
            let old_keys = keys(before);
            let is_within = keys(after).iter().all(|key| old_keys.binary_search(key).is_ok())
                && new.scopes.iter().all(|scope| old.scopes.contains(scope));
            narrows_if(is_within)
        }
        _ => Effect::Widens,
    }
}

/// Compares the tables that apply under a prefix, whether they are written there or inherited.
fn table_effect(gates: [Option<&Gate>; 2], prefix: Option<&PathPrefix>, key: &str) -> Effect {
    let none = GateRoute::default();
    let [old, new] = gates.map(|gate| match (gate, prefix) {
        (Some(gate), Some(prefix)) => gate.route(gate.match_routes(prefix.as_str()).exact),
        (Some(gate), None) => &gate.general,
        (None, _) => &none,
    });
    let restricts =
        |route: &GateRoute| route.respond.as_ref().is_some_and(|respond| respond.table.is_restriction());
    match key {
        "access" => {
            let open = Access { by_method: Vec::new(), otherwise: AccessRule::Anyone };
            let [old, new] =
                [old, new].map(|route| route.access.as_ref().map_or(&open, |access| &access.table));
            narrows_if(new.is_within(old))
        }
        "networks" => {
            let is_kept = |old: &Networks| new.networks.iter().any(|new| new.table.is_within(old));
            narrows_if(old.networks.iter().all(|old| is_kept(&old.table)))
        }
        "ask" => narrows_if(old.ask.is_none()),
        "cors" => narrows_if(new.cors.is_none()),
        // The new paths may be those that another route protects.
        "rewrite" if gates[1].is_some_and(Gate::has_restrictions) => Effect::Widens,
        "respond" if restricts(old) => Effect::Widens,
        "respond" if restricts(new) => Effect::Narrows,
        _ => Effect::Neutral,
    }
}

fn narrows_if(is_within: bool) -> Effect {
    if is_within { Effect::Narrows } else { Effect::Widens }
}
