//! The addresses that a tenant's document makes nodes connect to, as far as they are known without DNS.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use graticule_gossip_core::RegionName;
use graticule_node_base::network_set::NetworkSet;
use graticule_node_http::url::IssuerUrl;
use graticule_node_reader::diagnostics::{Diagnostic, Located, Location};

use super::TenantDocument;
use crate::destination::DestinationCheck;
use crate::policy::{Backend, BackendHost, Mode, Pool};

/// An address in a document.
struct Destination<'d> {
    address: SocketAddr,
    /// The region whose nodes connect to it; `None` for all.
    region: Option<&'d RegionName>,
    /// What it is the address of.
    role: &'static str,
    location: Location,
}

impl TenantDocument {
    /// Returns an error for each address that a node of `region` would refuse to connect to.
    pub fn refused_destinations(&self, region: &RegionName, check: &dyn DestinationCheck) -> Vec<Diagnostic> {
        let diagnostics = self.diagnostics();
        let here =
            self.destinations().filter(|destination| destination.region.is_none_or(|own| own == region));
        for Destination { address, role, location, .. } in here {
            if let Some(refusal) = check.refusal(address) {
                diagnostics.error(location, format!("this node refuses the {role} `{address}`: {refusal}"));
            }
        }
        diagnostics.into_diagnostics()
    }

    /// Returns an error for each pool in `region` that would pass the bytes of clients to the port of admin APIs.
    pub fn admin_port_faults(&self, region: &RegionName, admin_port: u16) -> Vec<Diagnostic> {
        let diagnostics = self.diagnostics();
        if let Some(pool) = self.pools.get(region).filter(|_| self.mode.value != Mode::Http)
            && let Some(backend) = pool.value.backends.iter().find(|backend| backend.port == admin_port)
        {
            let message =
                format!("this node passes no connection to `{backend}`, which has the port of its admin API");
            diagnostics.error_with(pool.location, message, "give the backend or `admin.listen` another port");
        }
        diagnostics.into_diagnostics()
    }

    /// Returns the backends of its own pools and of those of its plan.
    pub fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.all_pools().flat_map(|(_, pool)| &pool.value.backends)
    }

    /// Returns the errors that `inspect` finds in the pools of `region`, with their locations.
    pub fn pool_faults(
        &self,
        region: &RegionName,
        inspect: impl Fn(&Pool) -> Vec<String>,
    ) -> Vec<Diagnostic> {
        let diagnostics = self.diagnostics();
        for (_, pool) in self.all_pools().filter(|(of, _)| *of == region) {
            for problem in inspect(&pool.value) {
                diagnostics.error(pool.location, problem);
            }
        }
        diagnostics.into_diagnostics()
    }

    /// Returns the first address that is not in `networks`.
    pub fn destination_outside(&self, networks: &NetworkSet) -> Option<SocketAddr> {
        self.destinations()
            .map(|destination| destination.address)
            .find(|address| !networks.contains(address.ip()))
    }

    /// Describes each backend, shared pool and issuer that it makes nodes connect to.
    pub(in crate::document) fn servers(&self) -> impl Iterator<Item = Located<String>> {
        let shared =
            self.shared_pools().map(|name| name.clone().map(|name| format!("the shared pool `{name}`")));
        self.backends_and_issuers().chain(shared)
    }

    /// Describes its backends with their regions, because a private address is another machine in each, and its issuers.
    pub(in crate::document) fn backends_and_issuers(&self) -> impl Iterator<Item = Located<String>> {
        let backends = self.all_pools().flat_map(|(region, pool)| {
            pool.value.backends.iter().map(move |backend| Located {
                value: format!("the backend `{backend}` in `{region}`"),
                location: pool.location,
            })
        });
        let issuers = self
            .issuer_urls()
            .map(|url| Located { value: format!("the issuer `{url}`"), location: Location::Document });
        backends.chain(issuers)
    }

    fn issuer_urls(&self) -> impl Iterator<Item = &str> {
        let key_sources = self.gate.iter().flat_map(|written| written.gate.consumers.key_sources());
        let of_portal = self.portal.iter().filter_map(|written| written.portal.sign_in.as_ref());
        key_sources.map(|source| source.location.url()).chain(of_portal.map(|sign_in| &*sign_in.issuer))
    }

    fn destinations(&self) -> impl Iterator<Item = Destination<'_>> {
        let backends = self.all_pools().flat_map(|(region, pool)| {
            pool.value.backends.iter().filter_map(move |backend| {
                let address = match &backend.host {
                    BackendHost::Address(address) => *address,
                    BackendHost::Name(name) => address_of_host(name)?,
                    BackendHost::Service(_) => return None,
                };
                let address = SocketAddr::new(address, backend.port);
                Some(Destination { address, region: Some(region), role: "backend", location: pool.location })
            })
        });
        backends.chain(self.issuer_urls().filter_map(|url| {
            let url = IssuerUrl::parse(url)?;
            let address = SocketAddr::new(address_of_host(url.server_name())?, url.port());
            Some(Destination { address, region: None, role: "issuer", location: Location::Document })
        }))
    }
}

/// Returns the address of a host that is an address or `localhost`.
fn address_of_host(host: &str) -> Option<IpAddr> {
    let is_localhost = host.trim_end_matches('.').eq_ignore_ascii_case("localhost");
    if is_localhost { Some(Ipv4Addr::LOCALHOST.into()) } else { host.parse().ok() }
}
