//! Describes by meaning how two versions of the documents differ, and tells whether the later one
//! permits more.
//!
//! Residency rules are compared as resolved: by the regions that each client's requests may be served
//! in. Everything else is compared as written. Layout, order and `version` do not count.

use std::fmt;

use graticule_gossip_core::RegionName;
use graticule_node_base::RegionIndex;

use super::{LoadedDocuments, TenantDocument};
use crate::policy::{Fleet, PlanName, Tenant, TenantId};

mod apis;
mod budgets;
mod differences;
mod field_sets;
mod fleet;
mod gate;
mod moves;
mod part;
mod plan;
mod pool;
mod portal;
mod requests;
mod residency;
mod rule_policies;
mod takeover;
mod tenant;
mod versions;

use differences::Difference;
use versions::{Versions, paired};

pub use crate::effect::Effect;
pub use moves::{Move, Moves, MovingTenants, key_regions};

/// One difference between two versions of the documents.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
#[display("{subject}: {text}")]
pub struct Change {
    /// The document that it is about.
    pub subject: Changed,
    /// The difference in words, without the subject: `us-east no longer allowed`.
    pub text: String,
    pub effect: Effect,
}

/// The subject of a change. The fleet comes before the plans, and those before the tenants.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Changed {
    Fleet,
    /// A plan, with the number of tenants that it has afterwards.
    Plan(PlanName, usize),
    Tenant(TenantId),
}

/// Returns all differences, those of the fleet first, then by plan and by tenant. What a plan changes for its
/// tenants is said once. There are none if both versions
/// have the same meaning.
pub fn changes(before: &LoadedDocuments, after: &LoadedDocuments) -> Vec<Change> {
    if before.policy.is_same_as(&after.policy) {
        return Vec::new();
    }
    let fleets = [before, after].map(|loaded| &*loaded.documents.fleet);
    let regions: Vec<RegionVersions<'_>> =
        paired(indexed(&before.policy.fleet), indexed(&after.policy.fleet)).collect();
    let mut changes = changes_of(&Changed::Fleet, fleet::differences(fleets));
    changes.extend(changes_of(&Changed::Fleet, field_sets::differences(before, after)));
    changes.extend(plan::changes(before, after, &regions));
    changes.extend(tenant_changes(before, after, &regions));
    for (subject, difference) in takeover::differences(before, after, &regions) {
        changes.extend(changes_of(&subject, [difference]));
    }
    changes.sort_by(|a, b| a.subject.cmp(&b.subject));
    changes
}

/// Returns whether `after` permits something that `before` does not. If this is not certain, it returns
/// `true`.
pub fn widens(before: &LoadedDocuments, after: &LoadedDocuments) -> bool {
    changes(before, after).iter().any(|change| change.effect == Effect::Widens)
}

/// Like [`widens`], but also if only a content rule permits more.
pub fn widens_or_opens(before: &LoadedDocuments, after: &LoadedDocuments) -> bool {
    changes(before, after).iter().any(|change| matches!(change.effect, Effect::Widens | Effect::Opens))
}

/// Returns whether the documents differ only in what a service does to its customers every day: it adds, suspends,
/// resumes and removes tenants, changes their API keys and limits, ends the sessions of their portals, and records proofs of their hosts. Unless a tenant
/// [takes over](takeovers) requests, none of this changes where a request is served.
pub fn is_routine(before: &LoadedDocuments, after: &LoadedDocuments) -> bool {
    let [old_plans, new_plans] =
        [before, after].map(|loaded| loaded.documents.plans.iter().map(|plan| plan.digest()));
    let is_routine = |versions: Versions<TenantVersion<'_>>| match versions {
        Versions::Added(_) | Versions::Removed(_) => true,
        Versions::Both(TenantVersion { document: old, .. }, TenantVersion { document: new, .. }) => {
            old.has_routing_of(new)
                && old.portal_epoch <= new.portal_epoch
                && old.claims_differ_only_by_proofs(new)
                && gate::differ_only_in_keys_and_limits(old, new)
        }
    };
    before.documents.fleet.digest() == after.documents.fleet.digest()
        && old_plans.eq(new_plans)
        && paired(tenants(before), tenants(after)).all(|(_, versions)| is_routine(versions))
}

/// Returns whether the tenants permit less, and change nothing else that could make a request fail.
pub fn only_restricts(before: &LoadedDocuments, after: &LoadedDocuments) -> bool {
    let effects: Vec<_> = changes(before, after).into_iter().map(|change| change.effect).collect();
    let changes_nothing_else = |versions: Versions<TenantVersion<'_>>| match versions {
        Versions::Added(_) | Versions::Removed(_) => false,
        Versions::Both(TenantVersion { document: old, .. }, TenantVersion { document: new, .. }) => {
            let mut policies =
                gate::differences(old, new).into_iter().chain(rule_policies::differences(old, new));
            new.keeps_backends_of(old) && policies.all(|difference| difference.effect == Effect::Narrows)
        }
    };
    effects.contains(&Effect::Narrows)
        && !effects.contains(&Effect::Widens)
        && !effects.contains(&Effect::Opens)
        && paired(tenants(before), tenants(after)).all(|(_, versions)| changes_nothing_else(versions))
}

/// Returns whether the documents only keep clients out: by consumers, `access`, `networks` or a suspension. Refusals never
/// halt a rollout, so stages would only delay such a change.
pub fn only_restricts_access(before: &LoadedDocuments, after: &LoadedDocuments) -> bool {
    let mut changes_access = false;
    for (_, versions) in paired(tenants(before), tenants(after)) {
        let Versions::Both(TenantVersion { document: old, .. }, TenantVersion { document: new, .. }) =
            versions
        else {
            return false;
        };
        if !old.has_routing_of(new) || !old.claims_differ_only_by_proofs(new) {
            return false;
        }
        for table in gate::changed_tables(old, new) {
            if !gate::is_about_access(table) {
                return false;
            }
            changes_access = true;
        }
        changes_access |= old.suspended != new.suspended;
    }
    changes_access
        && before.documents.fleet.digest() == after.documents.fleet.digest()
        && changes(before, after).iter().all(|change| change.effect == Effect::Narrows)
}

/// Returns each tenant that claims requests which another one had and still claims, with that other one. The host
/// that a plan gives to a tenant is not taken from a wildcard above it. Returns `None` if there are too many claims to compare.
pub fn takeovers(before: &LoadedDocuments, after: &LoadedDocuments) -> Option<Vec<(TenantId, TenantId)>> {
    takeover::pairs(before, after)
}

/// Returns the changes within each tenant.
fn tenant_changes(
    before: &LoadedDocuments,
    after: &LoadedDocuments,
    regions: &[RegionVersions<'_>],
) -> Vec<Change> {
    let is_same_fleet = before.documents.fleet.digest() == after.documents.fleet.digest();
    let mut changes = Vec::new();
    for (id, versions) in paired(tenants(before), tenants(after)) {
        let differences = match versions {
            Versions::Both(old, new)
                if new.document.life.is_some() && !old.resolved.is_same_life(new.resolved) =>
            {
                vec![Difference::new(Effect::Widens, "replaced by another tenant with this id")]
            }
            Versions::Both(old, new) if is_same_fleet && old.document.is_same_as(new.document) => {
                continue;
            }
            Versions::Both(old, new) if plan::is_only_change(old, new) => continue,
            Versions::Both(old, new) => tenant::differences(old, new, regions),
            Versions::Added(_) => vec![Difference::new(Effect::Widens, "added")],
            Versions::Removed(_) => vec![Difference::new(Effect::Narrows, "removed")],
        };
        changes.extend(changes_of(&Changed::Tenant(id.clone()), differences));
    }
    changes
}

/// A tenant in one version of the documents.
#[derive(Clone, Copy)]
struct TenantVersion<'d> {
    document: &'d TenantDocument,
    resolved: &'d Tenant,
}

/// A region with its indexes in the fleets of both versions.
type RegionVersions<'d> = (&'d RegionName, Versions<RegionIndex>);

fn tenants(loaded: &LoadedDocuments) -> impl Iterator<Item = (&TenantId, TenantVersion<'_>)> {
    let tenants = loaded.documents.tenants.iter().zip(&loaded.policy.tenants);
    tenants.map(|(document, resolved)| (document.id(), TenantVersion { document, resolved }))
}

fn indexed(fleet: &Fleet) -> impl Iterator<Item = (&RegionName, RegionIndex)> {
    let regions = fleet.regions.iter().enumerate();
    regions.filter_map(|(at, region)| Some((&region.name, RegionIndex::new(at)?)))
}

fn changes_of(subject: &Changed, differences: impl IntoIterator<Item = Difference>) -> Vec<Change> {
    let change = |Difference { effect, text }: Difference| Change {
        subject: subject.clone(),
        // A document must not send escape sequences to the operator's terminal.
        text: text.replace(char::is_control, "\u{fffd}"),
        effect,
    };
    differences.into_iter().map(change).collect()
}

impl fmt::Display for Changed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fleet => f.write_str("fleet"),
            Self::Plan(name, 1) => write!(f, "plan {name} (1 tenant)"),
            Self::Plan(name, tenants) => write!(f, "plan {name} ({tenants} tenants)"),
            Self::Tenant(id) => write!(f, "tenant {id}"),
        }
    }
}

#[cfg(test)]
mod tests;
