//! Chooses the TLS Secret of each host, and keeps the uploaded certificate for a while if that Secret is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::hosts::Hosts;
use crate::key_pair::KeyPair;
use crate::memory::{Memory, Supplier, Upload};
use crate::model::{Host, HostCertificate, Kind};
use crate::report::{Objection, Reports};
use crate::tenant::{Certificate, Tenant, Traffic};

/// The usable Secrets for each host, the oldest resource first.
type Offers<'o> = BTreeMap<&'o Host, Vec<(&'o HostCertificate, &'o Arc<KeyPair>)>>;

/// Gives the tenants their certificates, and records these in `memory`.
pub(crate) fn assign(
    all: &[HostCertificate],
    hosts: &mut Hosts<'_>,
    memory: &mut Memory,
    reports: &mut Reports,
) {
    let resources = hosts.ownership.input.resources;
    let mut offers = Offers::new();
    let mut seen = BTreeSet::new();
    for offer in
        all.iter().filter(|offer| seen.insert((&offer.host, &offer.source, &offer.secret, &offer.claimant)))
    {
        match resources.key_pair(&offer.secret) {
            Ok(pair) => offers.entry(&offer.host).or_default().push((offer, pair)),
            Err(error) => {
                let message = format!("the Secret {} {error}", offer.secret);
                reports.note(&offer.source, Objection::new("InvalidCertificateRef", message));
            }
        }
    }
    for offers in offers.values_mut() {
        offers.sort_by_key(|(offer, _)| &offer.source);
    }
    add_certified_hosts(&offers, hosts);
    let mut choices = Vec::new();
    for tenant in hosts.tenants.values() {
        let (supplier, certificate) = choose(tenant, &offers, hosts, reports).unzip();
        choices.push((next_upload(&tenant.host, supplier.unwrap_or(Supplier::Nobody), hosts), certificate));
    }
    for (tenant, (upload, certificate)) in hosts.tenants.values_mut().zip(choices) {
        if tenant.is_passthrough() {
            continue;
        }
        tenant.certificate = certificate;
        tenant.keeps_certificate = upload.deadline.is_some();
        memory.uploads.insert((hosts.settings.listener, tenant.host.clone()), upload);
    }
}

/// A tenant's certificate serves only hosts that it names, so that of all hosts can have none. The names in the
/// certificates of listeners without a host get tenants of their own.
fn add_certified_hosts(offers: &Offers<'_>, hosts: &mut Hosts<'_>) {
    let input = hosts.ownership.input;
    for (offer, pair) in offers.get(&Host::ANY).into_iter().flatten() {
        let is_used = offer.claimant.is_none()
            || hosts.tenants.get(&Host::ANY).is_some_and(|tenant| may_supply(offer, tenant, hosts));
        if is_used && offer.source.kind == Kind::Gateway {
            for name in &pair.names {
                hosts.add_without_routes(name, input.plan(offer.source.namespace()));
            }
        }
    }
    for (listener, host) in input.memory.uploads.keys() {
        if *listener == hosts.settings.listener
            && input.memory.owner(host).is_none()
            && next_upload(host, Supplier::Nobody, hosts).deadline.is_some()
        {
            hosts.add_without_routes(host, None);
        }
    }
}

fn choose(
    tenant: &Tenant,
    offers: &Offers<'_>,
    hosts: &Hosts<'_>,
    reports: &mut Reports,
) -> Option<(Supplier, Certificate)> {
    let host = &tenant.host;
    if host.is_any() {
        return None;
    }
    let is_of_guest = |offer: &HostCertificate| {
        tenant.owner().is_some_and(|owner| offer.claimant.as_deref() != Some(owner))
    };
    let wider = host.and_wider();
    let offers = wider.iter().filter_map(|wider| offers.get(wider)).flatten();
    let mut offers: Vec<_> = offers.filter(|(offer, _)| may_supply(offer, tenant, hosts)).collect();
    offers.sort_by_key(|(offer, _)| is_of_guest(offer));
    let has_own_name =
        |pair: &KeyPair| pair.names.iter().any(|name| host.covers(name) && !hosts.tenants.contains_key(name));
    if let Some((offer, pair)) = offers.iter().find(|(_, pair)| pair.is_valid_for(host) || has_own_name(pair))
    {
        let supplier = if is_of_guest(offer) { Supplier::Guest } else { Supplier::Owner };
        let (source, secret) = (offer.source.clone(), offer.secret.clone());
        return Some((supplier, Certificate { source, secret, pair: Arc::clone(pair) }));
    }
    if let Some((offer, _)) = offers.first().filter(|(offer, _)| offer.host == *host) {
        let message = format!("the certificate in the Secret {} is not valid for {host}", offer.secret);
        reports.note(&offer.source, Objection::new("InvalidCertificateRef", message));
    }
    None
}

/// A namespace supplies a certificate only where it has rules.
fn may_supply(offer: &HostCertificate, tenant: &Tenant, hosts: &Hosts<'_>) -> bool {
    let Traffic::Http(entries) = &tenant.traffic else { return false };
    let Some(claimant) = offer.claimant.as_deref() else {
        return hosts.may_reach(&offer.source, &tenant.host);
    };
    let is_of_gateway = offer.source.kind == Kind::Gateway;
    let is_for_unknown_hosts = is_of_gateway && offer.host.is_any();
    let mut rules = entries.iter().map(|entry| &entry.rule).filter(|rule| is_of_gateway || !rule.yields);
    (!is_for_unknown_hosts || tenant.host.is_any() || tenant.owner().is_none())
        && hosts.ownership.input.plan(claimant) == Some(tenant.plan.as_str())
        && rules.any(|rule| rule.source.namespace() == claimant)
}

/// Returns what the nodes will have, given who offers a certificate now. The next owner of a host inherits none.
fn next_upload(host: &Host, supplier: Supplier, hosts: &Hosts<'_>) -> Upload {
    let input = hosts.ownership.input;
    let owner = hosts.tenants.get(host).and_then(Tenant::owner);
    if let Some(earlier) = input.memory.uploads.get(&(hosts.settings.listener, host.clone()))
        && earlier.supplier > supplier
        && input.memory.owner(host).is_none_or(|former| owner == Some(former))
        && let Some(deadline) = input.deadline(earlier.deadline)
    {
        return Upload { deadline: Some(deadline), ..*earlier };
    }
    Upload { supplier, deadline: None }
}
