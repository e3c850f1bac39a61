//! Finds the addresses at which clients reach a listener of the nodes.

use std::net::IpAddr;

use crate::model::Name;
use crate::resources::Resources;
use crate::settings::Addresses;

impl Addresses {
    /// Returns the IP addresses or names. A Service may have none yet.
    pub fn resolve(&self, resources: &Resources) -> Vec<String> {
        match self {
            Self::Fixed(addresses) => addresses.clone(),
            Self::OfService(name) => service_addresses(resources, name),
        }
    }
}

fn service_addresses(resources: &Resources, name: &Name) -> Vec<String> {
    let Some(service) = resources.services.get(name) else { return Vec::new() };
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref()?.ingress.as_ref());
    let assigned =
        balancer.into_iter().flatten().filter_map(|one| one.ip.clone().or_else(|| one.hostname.clone()));
    let mut addresses: Vec<_> = assigned.collect();
    if let Some(spec) = &service.spec {
        if addresses.is_empty() {
            addresses.extend(spec.external_ips.iter().flatten().cloned());
        }
        if addresses.is_empty() && spec.type_.as_deref() != Some("LoadBalancer") {
            addresses.extend(spec.cluster_ip.clone().filter(|address| is_ip(address)));
        }
    }
    addresses.sort();
    addresses.truncate(ADDRESSES_MAX);
    addresses
}

pub(crate) fn is_ip(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok()
}

/// The limit of the Gateway API's schema.
const ADDRESSES_MAX: usize = 16;
