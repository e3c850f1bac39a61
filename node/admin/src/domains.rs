//! Shows the state of domains, and has their certificates replaced.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_gossip_core::NodeName;
use graticule_node_acme::{Acme, report};
use graticule_node_acme_core::Request;
use graticule_node_acme_core::why_unmanaged;
use graticule_node_api::{Domain, DomainQuery, Domains, Problem, RenewQuery};
use graticule_node_dns::{check_zone, describe_zone};
use graticule_node_policy::policy::{HostPattern, MisplacedKey, Tenant};

use super::problems::{self, bad_query, by_a_page, parameters};
use super::{AdminState, problem, responses};

pub(super) async fn get(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<DomainQuery>, QueryRejection>,
) -> Response {
    let listing = async {
        let DomainQuery { tenant, check } = parameters(query)?;
        list(state, tenant, check).await
    };
    listing.await.unwrap_or_else(problems::problem)
}

/// Responds with the domains of one tenant, or of all.
async fn list(state: Arc<AdminState>, id: Option<String>, checks: bool) -> Result<Response, Problem> {
    let snapshot = state.shared.snapshot();
    if snapshot.policy.fleet.dns.is_none() && state.uploads.is_empty() {
        enabled(&state)?;
    }
    if let Some(id) = &id {
        responses::find_tenant(&snapshot, id)?;
    }
    drop(snapshot);
    let is_for_one = id.is_some();
    let mut domains = collect(&state, id).await?;
    if let Some(zone) = domains.zone.as_mut().filter(|_| checks) {
        check_zone(&state.world, zone, is_for_one).await;
    }
    Ok(problems::in_background(state, move |_: &AdminState| Json(domains).into_response()).await)
}

/// Returns what this node knows about the domains of one tenant or of all, without looking anything up.
pub(super) async fn collect(state: &AdminState, id: Option<String>) -> Result<Domains, Problem> {
    let snapshot = state.shared.snapshot();
    let acme = state.acme.clone();
    let uploads = Arc::clone(&state.uploads);
    let served = state.name_server.authority.load().served.clone();
    let certificates = state.certificates.clone();
    let node = state.node.clone();
    let listing = state.background.run(move || {
        let is_selected = |tenant: &Tenant| id.as_ref().is_none_or(|id| tenant.id.as_str() == id);
        let known = match &acme {
            Some(acme) => report(acme, is_selected),
            None => Domains { domains: uploads.domains(id.as_deref()), ..Domains::default() },
        };
        let below_wildcards = known.domains.iter().filter(|domain| domain.wildcard.is_some());
        let below_wildcards: BTreeSet<_> = below_wildcards.map(|domain| domain.host.as_str()).collect();
        let is_ordered = |tenant: &Tenant, host: &HostPattern| {
            acme.is_some()
                && why_unmanaged(&snapshot.policy.fleet, tenant, host).is_none()
                && !below_wildcards.contains(host.to_string().as_str())
        };
        let zone = describe_zone(&snapshot.policy, is_ordered, is_selected);
        drop(below_wildcards);
        let mut domains = Domains { zone, ..known };
        let tenants: Vec<_> =
            snapshot.policy.tenants.iter().filter(|tenant| is_selected(tenant)).cloned().collect();
        add_warnings(
            &mut domains.domains,
            &certificates.misplaced_keys(&tenants, snapshot.here.region),
            &node,
        );
        domains.domains.extend(tenants.iter().flat_map(|tenant| unproven(tenant)));
        domains
            .addresses
            .extend(served.iter().flat_map(|served| served.edges()).flat_map(|edge| &edge.addresses));
        domains.addresses.sort_unstable();
        domains.addresses.dedup();
        domains
    });
    listing.await.ok_or_else(problems::panicked)
}

/// Returns the public addresses of the nodes, as far as this one knows them.
pub(super) async fn fleet_addresses(state: &AdminState) -> Vec<IpAddr> {
    // No tenant has the empty id.
    collect(state, Some(String::new())).await.map(|domains| domains.addresses).unwrap_or_default()
}

fn unproven(tenant: &Tenant) -> impl Iterator<Item = Domain> {
    tenant.proofs.iter().filter(|proof| !proof.state.is_proven()).map(|proof| Domain {
        host: proof.host.to_string(),
        tenant: tenant.id.to_string(),
        state: UNPROVEN.to_owned(),
        error: Some(format!("DNS has not proven it; see `graticule tenant domain list {}`", tenant.id)),
        ..Domain::default()
    })
}

fn add_warnings(domains: &mut [Domain], misplaced: &[MisplacedKey], node: &NodeName) {
    let hosts: BTreeSet<_> = misplaced.iter().map(|key| key.host.to_string()).collect();
    for domain in domains.iter_mut().filter(|domain| hosts.contains(&domain.host)) {
        let warning =
            format!("node `{node}` has a key for this host, but its region may not receive the tenant");
        // Earlier clients show only `error`, but would take it for the failure of a renewal.
        if domain.serial.is_none() && !domain.busy {
            domain.error.get_or_insert_with(|| warning.clone());
        }
        domain.warning = Some(warning);
    }
}

pub(super) async fn post_renew(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<RenewQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(by_a_page());
    }
    let renewing = async { renew(&state, enabled(&state)?, parameters(query)?).await };
    renewing.await.map_or_else(problems::problem, |domain| Json(domain).into_response())
}

async fn renew(state: &AdminState, acme: Arc<Acme>, query: RenewQuery) -> Result<Domain, Problem> {
    let pattern: HostPattern = query.host.parse().map_err(bad_query)?;
    let host = pattern.to_string();
    let reporter = Arc::clone(&acme);
    let finding = state.background.run(move || {
        let domains = report(&reporter, |tenant| {
            tenant.claims.iter().any(|claim| claim.host.as_ref() == Some(&pattern))
        })
        .domains;
        domains.into_iter().find(|domain| domain.host == pattern.to_string())
    });
    let Some(domain) = finding.await.flatten().filter(|domain| {
        domain.orderer.is_some() || !matches!(domain.state.as_str(), "file" | "uploaded" | "unmanaged")
    }) else {
        let detail =
            format!("`{host}` gets no automatic certificate; `graticule domains` lists the hosts that do");
        return Err(problem(404, "unknown-domain", "Unknown domain", detail));
    };
    if !acme.renew(host.clone(), if query.revoke { Request::RenewAndRevoke } else { Request::Renew }).await {
        let detail = format!(
            "no node that can order for `{host}` has answered; see `graticule domains`, and try again"
        );
        return Err(problem(503, "no-orderer", "No orderer", detail));
    }
    tracing::info!(host, revoke = query.revoke, "requested a new certificate");
    Ok(domain)
}

pub(super) fn enabled(state: &AdminState) -> Result<Arc<Acme>, Problem> {
    let detail = "this node has no automatic certificates; add `[acme]` with `email` to its node.toml";
    state.acme.clone().ok_or_else(|| problem(409, "no-acme", "No ACME", detail.to_owned()))
}

/// The state of a host whose claim is not in force.
pub(super) const UNPROVEN: &str = "unproven";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn misplaced_key_is_a_warning_and_never_looks_like_a_failed_renewal() {
        let hosts = [("file.example", None), ("renewed.example", Some("01")), ("other.example", None)];
        let mut domains = hosts.map(|(host, serial)| Domain {
            host: host.to_owned(),
            serial: serial.map(str::to_owned),
            ..Domain::default()
        });
        let misplaced = ["file.example", "renewed.example"].map(|host| MisplacedKey {
            tenant: "acme".parse().unwrap(),
            host: host.parse().unwrap(),
            file: "all.pem".to_owned(),
        });
        add_warnings(&mut domains, &misplaced, &"us-1".parse().unwrap());
        let shown = domains.map(|domain| (domain.warning.is_some(), domain.error.is_some()));
        assert_eq!(shown, [(true, true), (true, false), (false, false)]);
    }
}
