//! Combines tenants, and detects conflicts: duplicate ids or claims, and shared hosts that must not be
//! shared.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Located, Location};

use super::fleet::FleetDocument;
use super::tenant::TenantDocument;
use crate::digest::Canonical;
use crate::policy::{
    ClientAuthorities, Digest, HostPattern, MatchConflict, Policy, Tenant, TenantId, TenantIndex,
    TenantMatch, TenantMatcher,
};

/// The parts of a tenant's document that can conflict with other tenants.
#[derive(Debug, Clone, Copy)]
pub(super) struct Claimant<'d> {
    pub(super) file: &'d str,
    pub(super) id: &'d Located<TenantId>,
    pub(super) claims: &'d [Located<TenantMatch>],
    /// The location of `receive = "allowed"`, which forbids sharing hosts, if it is set.
    pub(super) exclusive_hosts: Option<Location>,
}

/// A conflict between two tenants, which are given as positions in the checked list.
#[derive(Debug)]
pub(super) struct Conflict {
    pub(super) first: usize,
    /// The second tenant; the same as the first if a document conflicts with itself.
    pub(super) second: usize,
    /// The diagnostic for the second tenant's document.
    pub(super) diagnostic: Diagnostic,
}

/// Returns all conflicts between `tenants`, which must be ordered by id.
pub(super) fn conflicts(tenants: &[Claimant<'_>]) -> Vec<Conflict> {
    let mut conflicts = same_ids(tenants);
    // Equal claims in two documents for one tenant are not reported, because the duplicate id already
    // is.
    let claims =
        tenants.iter().enumerate().map(|(at, tenant)| (TenantIndex(at as u32), claim_values(tenant.claims)));
    if let Err(found) = TenantMatcher::build(claims) {
        let of_two = |conflict: &MatchConflict| {
            let first = conflict.first.0 as usize;
            let second = conflict.second.0 as usize;
            first == second || tenants[first].id.value != tenants[second].id.value
        };
        conflicts.extend(found.iter().filter(|found| of_two(found)).map(|found| same_claim(tenants, found)));
    }
    conflicts.extend(shared_hosts(tenants));
    conflicts
}

fn same_ids(tenants: &[Claimant<'_>]) -> Vec<Conflict> {
    let pairs = tenants.windows(2).enumerate().filter(|(_, pair)| pair[0].id.value == pair[1].id.value);
    let conflict = |(at, pair): (usize, &[Claimant<'_>])| {
        let message = format!("a second document for the tenant `{}`", pair[1].id.value);
        let help = format!("the first is {}:{}", pair[0].file, pair[0].id.location);
        Conflict { first: at, second: at + 1, diagnostic: pair[1].error(pair[1].id.location, message, help) }
    };
    pairs.map(conflict).collect()
}

fn same_claim(tenants: &[Claimant<'_>], found: &MatchConflict) -> Conflict {
    let first = found.first.0 as usize;
    let second = found.second.0 as usize;
    let location = |tenant: usize, claim: usize| tenants[tenant].claims[claim].location;
    let first_claimant = &tenants[first];
    let claimant = &tenants[second];
    let there = location(first, found.first_claim);
    let here = location(second, found.second_claim);
    let same = first_claimant.claims[found.first_claim].value == claimant.claims[found.second_claim].value;
    let by = if same { "" } else { " by another header" };
    let (message, help) = if first == second {
        let message = format!("{} is claimed already{by}", found.claim);
        (message, format!("the first claim is {}:{there}", first_claimant.file))
    } else {
        let message = format!(
            "tenant `{}` claims {}, which tenant `{}` claims already{by}",
            claimant.id.value, found.claim, first_claimant.id.value
        );
        let remedy = if same {
            "give one of them another host, path_prefix or header value"
        } else {
            "use one header name for all tenants of this host and path"
        };
        (message, format!("the first claim is {}:{there}; {remedy}", first_claimant.file))
    };
    Conflict { first, second, diagnostic: claimant.error(here, message, help) }
}

/// Claims by host. Labels are in reverse order, so that hosts with the same suffix are adjacent.
type Hosts<'d> = BTreeMap<String, Vec<(usize, &'d Located<TenantMatch>)>>;

/// Returns the tenants that share a host although they must not.
fn shared_hosts(tenants: &[Claimant<'_>]) -> Vec<Conflict> {
    let mut hosts = Hosts::new();
    for (at, tenant) in tenants.iter().enumerate() {
        for claim in tenant.claims {
            if let Some(host) = &claim.value.host {
                hosts.entry(reversed_labels(host)).or_default().push((at, claim));
            }
        }
    }
    let exclusive = tenants.iter().enumerate().filter_map(|(at, tenant)| Some((at, tenant.exclusive_hosts?)));
    exclusive.filter_map(|(at, location)| shared_host(tenants, &hosts, at, location)).collect()
}

/// Returns the first reason why tenant `at` cannot have `receive = "allowed"`.
fn shared_host(
    tenants: &[Claimant<'_>],
    hosts: &Hosts<'_>,
    at: usize,
    location: Location,
) -> Option<Conflict> {
    let tenant = &tenants[at];
    tenant.claims.iter().find_map(|claim| {
        let Some(host) = &claim.value.host else {
            let message = "`receive = \"allowed\"` for a tenant that is not known by host".to_owned();
            let help = format!("add `host` to the match at {}", claim.location);
            return Some(Conflict {
                first: at,
                second: at,
                diagnostic: tenant.error(location, message, help),
            });
        };
        let (first, other_host) = overlapping(hosts, host, at)?;
        let other = &tenants[first].id.value;
        let own = &tenant.id.value;
        let message = format!(
            "`receive = \"allowed\"`, but tenant `{other}` shares the host `{host}` of tenant `{own}`"
        );
        let help = format!("see {}:{}: give it a host of its own", tenants[first].file, other_host.location);
        Some(Conflict { first, second: at, diagnostic: tenant.error(location, message, help) })
    })
}

/// Returns a claim of a tenant other than `at` that matches some of the hosts that `host` matches.
fn overlapping<'d>(
    hosts: &Hosts<'d>,
    host: &HostPattern,
    at: usize,
) -> Option<(usize, &'d Located<TenantMatch>)> {
    let other = |claims: &Vec<(usize, &'d Located<TenantMatch>)>| {
        claims.iter().find(|(tenant, _)| *tenant != at).copied()
    };
    let name = reversed_labels(host);
    let same = hosts.get(&name).and_then(other);
    let under = || {
        let HostPattern::Wildcard(_) = host else { return None };
        hosts
            .range::<String, _>(&name..)
            .take_while(|(key, _)| key.starts_with(&name))
            .find_map(|(_, claims)| other(claims))
    };
    let above = || {
        let ends = name.match_indices('.').map(|(dot, _)| dot + 1);
        ends.filter(|end| *end < name.len()).find_map(|end| hosts.get(&name[..end]).and_then(other))
    };
    same.or_else(under).or_else(above)
}

/// Returns `example.shop` for `shop.example`, and `example.shop.` for `*.shop.example`, a prefix of all
/// names under it.
fn reversed_labels(host: &HostPattern) -> String {
    let labels: Vec<&str> = host.name().rsplit('.').collect();
    let wildcard = matches!(host, HostPattern::Wildcard(_));
    format!("{}{}", labels.join("."), if wildcard { "." } else { "" })
}

impl Claimant<'_> {
    fn error(&self, location: Location, message: String, help: String) -> Diagnostic {
        let diagnostics = Diagnostics::new(self.file);
        diagnostics.error_with(location, message, help);
        diagnostics.into_diagnostics().remove(0)
    }
}

fn claim_values(claims: &[Located<TenantMatch>]) -> Vec<TenantMatch> {
    claims.iter().map(|claim| claim.value.clone()).collect()
}

/// Returns the policy of `tenants`, which must be ordered by id; `None` if they conflict.
pub(super) fn build_policy(
    fleet: &FleetDocument,
    tenants: Vec<(&TenantDocument, Arc<Tenant>)>,
) -> Option<Policy> {
    let digest = digest(fleet, tenants.iter().map(|(document, _)| *document));
    let claims = tenants.iter().enumerate();
    let claims = claims.map(|(at, (document, _))| (TenantIndex(at as u32), claim_values(&document.claims)));
    let gates = tenants.iter().filter_map(|(document, tenant)| {
        Some((tenant.gate.as_deref()?, document.claims.iter().map(|claim| &claim.value)))
    });
    Some(Policy {
        client_authorities: ClientAuthorities::build(gates),
        fleet: fleet.fleet().clone(),
        claims: TenantMatcher::build(claims).ok()?,
        tenants: tenants.into_iter().map(|(_, tenant)| tenant).collect(),
        digest,
    })
}

/// Returns a digest of all documents.
fn digest<'d>(fleet: &FleetDocument, tenants: impl Iterator<Item = &'d TenantDocument>) -> Digest {
    let tenant = |document: &TenantDocument| {
        Canonical::default().text(document.id().as_str()).bytes(&document.digest().0)
    };
    Canonical::of("policy/1").bytes(&fleet.digest().0).list(tenants.map(tenant)).digest()
}

#[cfg(test)]
mod tests;
