//! Finds requests that belong to another tenant than before, because hosts, paths or headers changed.
//! The rules of the new tenant apply to them, which may permit more.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

use graticule_node_http::path_prefix::PathPrefix;

use super::differences::{Difference, listed};
use super::versions::{Versions, paired};
use super::{Changed, Effect, RegionVersions, TenantVersion, residency, tenant, tenants};
use crate::document::LoadedDocuments;
use crate::policy::{HostPattern, TenantId, TenantMatch};

/// Returns a difference for every tenant that takes over requests of others.
pub(super) fn differences(
    before: &LoadedDocuments,
    after: &LoadedDocuments,
    regions: &[RegionVersions<'_>],
) -> Vec<(Changed, Difference)> {
    let Some(takeovers) = takeovers(before, after) else {
        let text =
            "too many hosts, paths and headers changed to tell which tenants take over requests of others";
        return vec![(Changed::Fleet, Difference::new(Effect::Widens, text))];
    };
    let permits_more = |[old, new]: &[TenantVersion<'_>; 2]| {
        tenant::records_more(old.document, new.document)
            || residency::differences(*old, *new, regions).iter().any(|found| found.effect == Effect::Widens)
    };
    let difference = |(to, from): (&TenantId, BTreeMap<&TenantId, [TenantVersion<'_>; 2]>)| {
        let effect = if from.values().any(permits_more) { Effect::Widens } else { Effect::Neutral };
        let names: Vec<String> = from.keys().map(ToString::to_string).collect();
        let text = format!("takes over requests of {}", listed("tenant", &names));
        (Changed::Tenant(to.clone()), Difference::new(effect, text))
    };
    takeovers.into_iter().map(difference).collect()
}

/// See [`takeovers`](super::takeovers).
pub(super) fn pairs(before: &LoadedDocuments, after: &LoadedDocuments) -> Option<Vec<(TenantId, TenantId)>> {
    let mut pairs = Vec::new();
    for (to, from) in takeovers(before, after)? {
        for (from, [_, taker]) in from {
            let earlier = before.policy.tenant_by_id(to).and_then(|at| before.policy.tenant(at));
            let remaining = after.policy.tenant_by_id(from).and_then(|at| after.policy.tenant(at));
            let touch = |a: &TenantMatch, b: &TenantMatch| a.shares_host_with(b) && a.overlaps(b);
            let is_contested = |claim: &TenantMatch| {
                let old =
                    earlier.and_then(|earlier| earlier.claims.iter().find(|old| old.is_same_place(claim)));
                // A wider claim is only the fallback for the hosts that plans reserve for their ids.
                let is_reserved = claim
                    .host
                    .as_ref()
                    .is_some_and(|host| after.documents.plans.iter().any(|plan| plan.gives_host(to, host)));
                let is_fallback = |own: &TenantMatch| {
                    is_reserved && specificity(own) < specificity(claim) && own.host != claim.host
                };
                // A new key can make an old claim overlap with another.
                let is_new = |own: &TenantMatch| {
                    touch(claim, own) && !is_fallback(own) && old.is_none_or(|old| !touch(old, own))
                };
                remaining.is_some_and(|from| from.claims.iter().any(is_new))
            };
            if claims(taker).any(is_contested) {
                pairs.push((to.clone(), from.clone()));
            }
        }
    }
    Some(pairs)
}

/// The tenants that take over requests, each with the tenants to which these belonged. Each pair has the
/// earlier version of the former owner, and the later one of the new owner.
type Takeovers<'d> = BTreeMap<&'d TenantId, BTreeMap<&'d TenantId, [TenantVersion<'d>; 2]>>;

/// Returns all takeovers; `None` if there are too many claims to compare.
fn takeovers<'d>(before: &'d LoadedDocuments, after: &'d LoadedDocuments) -> Option<Takeovers<'d>> {
    let all = paired(tenants(before), tenants(after)).map(|(_, versions)| versions);
    let changed: Vec<Versions<TenantVersion<'d>>> = all.filter(has_other_claims).collect();
    let hosts = claimed_hosts(&changed);
    let [mut old_matches, mut new_matches] = [before, after].map(|loaded| MatchesByHost::new(loaded, &hosts));

    let mut found = Takeovers::new();
    let mut add = |from: TenantVersion<'d>, to: TenantVersion<'d>| {
        if from.document.id() != to.document.id() {
            found.entry(to.document.id()).or_default().insert(from.document.id(), [from, to]);
        }
    };
    for to in changed.iter().copied().filter_map(Versions::after) {
        for claim in claims(to) {
            old_matches.of(claim)?.for_each(|from| add(from, to));
        }
    }
    for from in changed.iter().copied().filter_map(Versions::before) {
        for claim in claims(from) {
            new_matches.of(claim)?.for_each(|to| add(from, to));
        }
    }
    Some(found)
}

/// Returns the hosts that any version of these tenants claims, and the wildcards that include them.
fn claimed_hosts<'d>(tenants: &[Versions<TenantVersion<'d>>]) -> HashSet<Host<'d>> {
    let versions = tenants.iter().flat_map(|versions| versions.before().into_iter().chain(versions.after()));
    versions.flat_map(claims).flat_map(|claim| Host::of(claim).and_wildcards()).collect()
}

/// Returns whether the versions of a tenant do not claim the same requests.
fn has_other_claims(versions: &Versions<TenantVersion<'_>>) -> bool {
    match versions {
        Versions::Both(old, new) => {
            old.document.digest() != new.document.digest() && claims(*old).ne(claims(*new))
        }
        Versions::Added(_) | Versions::Removed(_) => true,
    }
}

fn claims(tenant: TenantVersion<'_>) -> impl Iterator<Item = &TenantMatch> {
    tenant.document.claims.iter().map(|claim| &claim.value)
}

/// The claims for some hosts with their tenants.
struct MatchesByHost<'d> {
    by_host: HashMap<Host<'d>, Vec<(TenantVersion<'d>, &'d TenantMatch)>>,
    /// How many more claims may be compared.
    comparisons: usize,
}

/// The host of a claim. That of a claim for any host is a wildcard without a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Host<'d> {
    is_exact: bool,
    name: &'d str,
}

impl<'d> MatchesByHost<'d> {
    fn new(loaded: &'d LoadedDocuments, hosts: &HashSet<Host<'_>>) -> Self {
        let mut by_host = HashMap::<_, Vec<_>>::new();
        for (_, tenant) in tenants(loaded) {
            for claim in claims(tenant).filter(|claim| hosts.contains(&Host::of(claim))) {
                by_host.entry(Host::of(claim)).or_default().push((tenant, claim));
            }
        }
        Self { by_host, comparisons: COMPARISONS_MAX }
    }

    /// Returns the tenants that get requests of `claim` if no more specific claim applies to them;
    /// `None` if there are too many claims to compare.
    fn of(&mut self, claim: &TenantMatch) -> Option<impl Iterator<Item = TenantVersion<'d>> + use<'d>> {
        let mut candidates = Vec::new();
        for host in Host::of(claim).and_wildcards() {
            let claims = self.by_host.get(&host).map_or(&[][..], Vec::as_slice);
            self.comparisons = self.comparisons.checked_sub(claims.len())?;
            let is_candidate =
                |other: &TenantMatch| specificity(other) <= specificity(claim) && other.overlaps(claim);
            candidates.extend(claims.iter().filter(|(_, other)| is_candidate(other)));
        }
        candidates.sort_by_key(|(_, claim)| Reverse(specificity(claim)));
        // Less specific claims get nothing if one of these applies to all requests.
        let covering = candidates.iter().position(|(_, other)| covers(other, claim));
        candidates.truncate(covering.map_or(candidates.len(), |at| at + 1));
        Some(candidates.into_iter().map(|(tenant, _)| tenant))
    }
}

impl<'d> Host<'d> {
    fn of(claim: &'d TenantMatch) -> Self {
        match &claim.host {
            Some(HostPattern::Exact(name)) => Self { is_exact: true, name },
            Some(HostPattern::Wildcard(name)) => Self { is_exact: false, name },
            None => Self { is_exact: false, name: "" },
        }
    }

    /// Returns the host itself, and all wildcards that include it.
    fn and_wildcards(self) -> impl Iterator<Item = Self> {
        let shorter = |name: &&'d str| {
            (!name.is_empty()).then(|| name.split_once('.').map_or("", |(_, suffix)| suffix))
        };
        let wildcards = std::iter::successors(Some(self.name), shorter).skip(1);
        std::iter::once(self).chain(wildcards.map(|name| Self { is_exact: false, name }))
    }
}

/// Returns a claim's position in the order in which claims are matched, the most specific one last.
fn specificity(claim: &TenantMatch) -> (bool, usize, usize, bool, bool) {
    let Host { is_exact, name } = Host::of(claim);
    (is_exact, name.len(), path(claim).len(), claim.credential.is_some(), claim.header.is_some())
}

/// Returns whether all requests of `inner` match `outer`, whose host includes that of `inner`.
fn covers(outer: &TenantMatch, inner: &TenantMatch) -> bool {
    outer.includes_path_of(inner)
        && (outer.header.is_none() || outer.header == inner.header)
        && (outer.credential.is_none() || outer.credential == inner.credential)
}

fn path(claim: &TenantMatch) -> &str {
    claim.path_prefix.as_ref().map_or("", PathPrefix::as_str)
}

/// Maximum number of claims that are compared in each version, which takes a fraction of a second.
const COMPARISONS_MAX: usize = 10_000_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::HeaderMatch;

    #[test]
    fn host_is_included_in_the_wildcards_above_it() {
        let hosts = Host { is_exact: true, name: "a.b.example" }.and_wildcards();
        let hosts: Vec<_> = hosts.map(|host| (host.is_exact, host.name)).collect();
        assert_eq!(hosts, [(true, "a.b.example"), (false, "b.example"), (false, "example"), (false, "")]);
        assert_eq!(Host { is_exact: false, name: "" }.and_wildcards().count(), 1, "any host");
    }

    #[test]
    fn claim_covers_those_with_longer_paths_and_its_header() {
        let claim = |path, header: Option<&'static str>| TenantMatch {
            credential: None,
            port: None,
            is_portal: false,
            listener: None,
            host: None,
            path_prefix: PathPrefix::new(path),
            header: header.map(|value| {
                Box::new(HeaderMatch {
                    name: http::HeaderName::from_static("x-tenant"),
                    value: http::HeaderValue::from_static(value),
                })
            }),
        };
        let api = claim("/api", None);
        let version = claim("/api/v1", Some("acme"));
        assert!(covers(&api, &version) && !covers(&version, &api) && version.overlaps(&api));
        assert!(specificity(&version) > specificity(&api));
        assert!(!version.overlaps(&claim("/api", Some("beta"))), "a header has one value");
        assert!(!api.overlaps(&claim("/shop", None)));
    }
}
