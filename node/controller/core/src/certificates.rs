//! Chooses the TLS Secret of each host.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::hosts::Hosts;
use crate::key_pair::KeyPair;
use crate::model::{Host, HostCertificate, Kind};
use crate::report::{Objection, Reports};
use crate::resources::Resources;
use crate::settings::Settings;
use crate::tenant::{Certificate, Tenant, Traffic};

pub(crate) fn assign(
    offers: &[HostCertificate],
    hosts: &mut Hosts<'_>,
    resources: &Resources,
    settings: &Settings,
    reports: &mut Reports,
) {
    let mut by_host = BTreeMap::<&Host, Vec<(&HostCertificate, &Arc<KeyPair>)>>::new();
    let mut seen = BTreeSet::new();
    // A route without a host offers no more than its listener, which needs the permission for all hosts.
    let offers = offers.iter().filter(|offer| {
        !offer.host.is_any() || offer.source.kind != Kind::Gateway || offer.claimant.is_none()
    });
    for offer in
        offers.filter(|offer| seen.insert((&offer.host, &offer.source, &offer.secret, &offer.claimant)))
    {
        match resources.key_pair(&offer.secret) {
            Ok(pair) => by_host.entry(&offer.host).or_default().push((offer, pair)),
            Err(error) => {
                let message = format!("the Secret {} {error}", offer.secret);
                reports.note(&offer.source, Objection::new("InvalidCertificateRef", message));
            }
        }
    }
    for offers in by_host.values_mut() {
        offers.sort_by_key(|(offer, _)| &offer.source);
    }
    // A tenant's certificate serves only hosts that it names, so that of all hosts can have none.
    for (offer, pair) in by_host.get(&Host::ANY).into_iter().flatten() {
        if settings.allow_any_host && offer.source.kind == Kind::Gateway {
            for name in &pair.names {
                hosts.add_without_routes(name, &offer.source);
            }
        }
    }
    let claimed: BTreeSet<_> = hosts.tenants.keys().cloned().collect();
    for (host, tenant) in hosts.tenants.iter_mut().filter(|(host, _)| !host.is_any()) {
        let wider = host.and_wider();
        let offers = wider.iter().filter_map(|wider| by_host.get(wider)).flatten();
        let offers: Vec<_> =
            offers.filter(|(offer, _)| may_supply(offer, tenant, resources, settings)).collect();
        let has_own_name =
            |pair: &KeyPair| pair.names.iter().any(|name| host.covers(name) && !claimed.contains(name));
        if let Some((offer, pair)) =
            offers.iter().find(|(_, pair)| pair.is_valid_for(host) || has_own_name(pair))
        {
            let (source, secret) = (offer.source.clone(), offer.secret.clone());
            tenant.certificate = Some(Certificate { source, secret, pair: Arc::clone(pair) });
        } else if let Some((offer, _)) = offers.first().filter(|(offer, _)| offer.host == *host) {
            let message = format!("the certificate in the Secret {} is not valid for {host}", offer.secret);
            reports.note(&offer.source, Objection::new("InvalidCertificateRef", message));
        }
    }
}

/// A resource that is refused for its plan supplies no certificate, and an Ingress only if its namespace has rules there.
fn may_supply(offer: &HostCertificate, tenant: &Tenant, resources: &Resources, settings: &Settings) -> bool {
    if offer
        .claimant
        .as_ref()
        .is_some_and(|namespace| resources.plan(namespace, settings) != Some(tenant.plan.as_str()))
    {
        return false;
    }
    let Traffic::Http(entries) = &tenant.traffic else { return false };
    offer.source.kind == Kind::Gateway
        || entries.iter().any(|entry| {
            entry.rule.source.name.namespace == offer.source.name.namespace && !entry.rule.yields
        })
}
