//! What a change of a tenant takes away without saying so: the access of its consumers, its call log, and its keys.

use std::collections::BTreeSet;

use graticule_node_policy::document::changes::{Move, key_regions};
use graticule_node_policy::policy::{Consumer, Credential, Fleet, Mode, Tenant};
use graticule_node_reader::diagnostics::listed;

/// A consequence that the author of a change may not expect.
#[derive(Debug, PartialEq, Eq)]
pub struct SideEffect {
    pub detail: String,
    /// How to avoid it.
    pub help: &'static str,
}

/// Returns the side effects of replacing one version of a tenant by another. Each comes with the fleet that names its regions.
pub fn side_effects(before: (&Fleet, &Tenant), after: (&Fleet, &Tenant)) -> Vec<SideEffect> {
    let mut found = locked_out_consumers(before.1, after.1);
    found.extend(stranded_applications(before.1, after.1));
    found.extend(deleted_calls(before, after));
    found.extend(partly_deleted_calls(before, after));
    found.extend(deleted_keys(before, after));
    found
}

/// Finds the consumers with API keys that lack a scope which an API begins to demand. Tokens can bring their own scopes.
fn locked_out_consumers(before: &Tenant, after: &Tenant) -> Vec<SideEffect> {
    let Some(old_gate) = &before.gate else { return Vec::new() };
    let old_apis = scoped_apis(before);
    let effect = |&(path, scope): &(&str, &str)| {
        let is_locked_out = |consumer: &&Consumer| {
            matches!(consumer.credential, Credential::Key)
                && !consumer.is_application()
                && !has_scope(consumer, scope)
                && old_gate.consumers.named(consumer.name.as_str()).is_some()
        };
        let names: Vec<_> =
            consumers(after).iter().filter(is_locked_out).map(|found| found.name.as_str()).collect();
        (!names.is_empty()).then(|| SideEffect {
            detail: format!(
                "`{path}` now needs the scope `{scope}`, which locks out {}",
                listed(names.into_iter())
            ),
            help: "add it to the `scopes` of each consumer that calls this API",
        })
    };
    scoped_apis(after).difference(&old_apis).filter_map(effect).collect()
}

/// Finds the granted scopes that no longer open anything.
fn stranded_applications(before: &Tenant, after: &Tenant) -> Vec<SideEffect> {
    let [old_scopes, new_scopes]: [BTreeSet<_>; 2] =
        [before, after].map(|tenant| scoped_apis(tenant).into_iter().map(|(_, scope)| scope).collect());
    let effect = |scope: &&str| {
        let is_stranded = |consumer: &&Consumer| consumer.is_application() && has_scope(consumer, scope);
        let names: Vec<_> =
            consumers(after).iter().filter(is_stranded).map(|found| found.name.as_str()).collect();
        (!names.is_empty()).then(|| SideEffect {
            detail: format!(
                "no API has the scope `{scope}` any more, which locks out {}",
                listed(names.into_iter())
            ),
            help: "the keys of applications open only routes with an `openapi.scope` that they were granted",
        })
    };
    old_scopes.difference(&new_scopes).filter_map(effect).collect()
}

fn deleted_calls(before: (&Fleet, &Tenant), after: (&Fleet, &Tenant)) -> Option<SideEffect> {
    before.1.portal.as_ref()?;
    let [old_regions, new_regions]: [BTreeSet<_>; 2] = [before, after].map(|(fleet, tenant)| {
        let regions = tenant.permitted_regions().iter().filter_map(|index| fleet.region(index));
        regions.map(|region| region.name.as_str()).collect()
    });
    let left: Vec<_> = old_regions.difference(&new_regions).copied().collect();
    let detail = match &after.1.portal {
        None => "without a portal, the call log and the daily totals are deleted".to_owned(),
        Some(_) if left.is_empty() => return None,
        Some(_) if after.1.portal_regions().is_empty() => format!(
            "the call log, the daily totals and the names of applications in {} are deleted",
            listed(left.into_iter())
        ),
        Some(_) => format!(
            "the call log in {} is deleted, and so are the daily totals of former nodes there",
            listed(left.into_iter())
        ),
    };
    Some(SideEffect { detail, help: KEEP_TOTALS })
}

/// Finds the regions that stay permitted, but no longer for all paths and clients.
fn partly_deleted_calls(before: (&Fleet, &Tenant), after: (&Fleet, &Tenant)) -> Option<SideEffect> {
    after.1.portal.as_ref()?;
    let partial = after.1.permitted_regions().difference(after.1.common_regions());
    let names = before.1.portal_regions().iter().filter_map(|index| Some(&before.0.region(index)?.name));
    let mut narrowed = Vec::new();
    for name in names {
        if after.0.region_by_name(name).is_some_and(|index| partial.contains(index)) {
            narrowed.push(name.as_str());
        }
    }
    (!narrowed.is_empty()).then(|| SideEffect {
        detail: format!(
            "calls and daily totals in {} are deleted if they may include a request that is now forbidden there",
            listed(narrowed.into_iter())
        ),
        help: KEEP_TOTALS,
    })
}

/// Except in a move, keys travel only between regions that the same rules permit.
fn deleted_keys(before: (&Fleet, &Tenant), after: (&Fleet, &Tenant)) -> Option<SideEffect> {
    let [old, new] = [before, after].map(|(fleet, tenant)| key_regions(fleet, tenant));
    let is_stranded = before.1.mode == Mode::Http && !old.is_empty() && old.is_disjoint(&new);
    (is_stranded && (new.is_empty() || Move::of(before, after).is_empty())).then(|| SideEffect {
        detail: "the keys of uploaded and automatic certificates are deleted, because no region may keep them".to_owned(),
        help: "allow both the old and the new regions first; otherwise HTTPS fails until the next upload or order",
    })
}

/// Returns the path and the scope of each API that has one.
fn scoped_apis(tenant: &Tenant) -> BTreeSet<(&str, &str)> {
    let apis = tenant.gate.iter().flat_map(|gate| gate.apis());
    apis.filter_map(|(route, api)| Some((route.path_prefix.as_path(), api.scope.as_deref()?))).collect()
}

fn consumers(tenant: &Tenant) -> &[Consumer] {
    tenant.gate.as_ref().map_or(&[], |gate| gate.consumers.all())
}

fn has_scope(consumer: &Consumer, scope: &str) -> bool {
    consumer.scopes.iter().any(|own| **own == *scope)
}

const KEEP_TOTALS: &str = "to keep the totals, download `usage.csv` in the portal before the change";
