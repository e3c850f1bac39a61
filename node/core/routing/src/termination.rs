//! Decides where a client's TLS connection ends, from its server name and before any key is used.

use std::net::IpAddr;

use graticule_geo::Location;
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_base::client_key::ClientKey;
use graticule_node_base::text::sip_hash;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_mesh::mesh::{Condition, PeerState, TenantLookup};
use graticule_node_policy::policy::{ClientCountry, ListenerName, Mode, Receiving, Tenant};

use crate::decide::Snapshot;

/// Where a TLS connection is decrypted.
#[derive(Debug, Clone, Copy)]
pub enum Termination<'s> {
    Here,
    /// At a node in one of the host's receiving regions. The tenant stands for all that share the host.
    Elsewhere(&'s Tenant, RegionSet),
    /// At a backend of the tenant.
    Backend,
}

/// `server_name` is in lower case. `client` is `None` for a proxy, whose requests name their own clients.
pub fn decide<'s>(
    snapshot: &'s Snapshot,
    listener: Option<ListenerName>,
    server_name: &str,
    client: Option<IpAddr>,
) -> Termination<'s> {
    let Some(tenant) = snapshot.policy.receiving_tenant(listener, server_name) else {
        return Termination::Here;
    };
    if tenant.mode == Mode::Tls {
        return Termination::Backend;
    }
    match tenant
        .portal_regions_decrypting(server_name)
        .or_else(|| receiving_regions(snapshot, tenant, client))
    {
        Some(regions) if !regions.contains(snapshot.here.region) => Termination::Elsewhere(tenant, regions),
        _ => Termination::Here,
    }
}

/// Like [`decide`] for QUIC, which is never forwarded, and cannot ask only some clients for a certificate. Only
/// the default listener has it.
pub fn serves_http3(snapshot: &Snapshot, server_name: &str, client: Option<IpAddr>) -> bool {
    matches!(decide(snapshot, None, server_name, client), Termination::Here)
        && !snapshot.policy.client_authorities.are_used_at(server_name)
}

/// Returns the regions that may decrypt the connections of a client; `None` for all.
pub fn receiving_regions(snapshot: &Snapshot, tenant: &Tenant, client: Option<IpAddr>) -> Option<RegionSet> {
    let receiving = Receiving::of(tenant)?;
    let location =
        client.filter(|_| receiving.depends_on_country()).map(|client| snapshot.locator.locate(client));
    let regions = receiving.regions_for(match location {
        None => ClientCountry::NotAsked,
        Some(Location::Unknown) => ClientCountry::Unknown,
        Some(Location::Known { country, .. }) => ClientCountry::Known(country),
    });
    (!regions.is_empty()).then_some(regions)
}

/// Returns the node in `regions` that gets the connection of `client`, other than those `tried`.
///
/// Nodes that can serve the tenant themselves come first, which spares requests a second tunnel, and cordoned and
/// suspect ones last. A client keeps its node, because no other one can resume its sessions.
pub fn receiver<'s>(
    snapshot: &'s Snapshot,
    tenant: &Tenant,
    regions: RegionSet,
    client: ClientKey,
    tried: &[PeerId],
    now: Moment,
) -> Option<&'s PeerState> {
    let lookup = TenantLookup::new(&tenant.id);
    let is_candidate = |peer: &&PeerState| {
        let is_awaited = peer.awaited_until.is_some_and(|until| until > now);
        (peer.condition == Condition::Usable || is_awaited) && !tried.contains(&peer.id)
    };
    let best_in = |region: RegionIndex| {
        let tier = tenant.residency.permission.tiers.iter().position(|tier| tier.contains(region));
        let rank = |peer: &PeerState| {
            let can_serve = tenant.backend_regions().contains(region) && peer.can_serve(&lookup);
            (peer.condition, snapshot.is_cordoned(&peer.node, region), !can_serve, tier.unwrap_or(0))
        };
        let peers = snapshot.mesh.region(region)?.peers.iter().filter(is_candidate);
        let peer = peers.min_by_key(|peer| (rank(peer), sip_hash((client, peer.node.as_str()))))?;
        Some((rank(peer), region, peer))
    };
    let candidates = regions.iter().filter_map(best_in);
    let best = candidates.min_by(|(rank, region, _), (other_rank, other, _)| {
        let preferred = snapshot.mesh.prefer(*region, *other, sip_hash(client) as u32);
        (rank, *region != preferred).cmp(&(other_rank, *other != preferred))
    });
    best.map(|(_, _, peer)| peer)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::sync::Arc;

    use graticule_node_policy::document::testing::{loaded, tenant, tenant_known_by};

    use super::*;
    use crate::decide::testing::{exceptions, peer, snapshot};

    /// The regions of the fleet, in the order of their cost.
    const REGIONS: [&str; 5] = ["ch", "de", "fr", "gb", "us"];
    const EU: &str = "allow = ['set:EU']\nreceive = 'allowed'";

    fn in_us(residency: &str) -> Snapshot {
        snapshot(loaded(&[tenant("shop", residency)]).policy, 4)
    }

    fn names(regions: RegionSet) -> String {
        regions.iter().map(|region| REGIONS[region.position()]).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn all_restricted_routes_apply_before_decryption() {
        let route = |rules: &str| format!("\n[[route]]\npath_prefix = '/a'\nresidency = {{ {rules} }}");
        let french = route("allow = ['country:FR', 'country:US'], receive = 'allowed'");
        for (rules, expected) in [
            ("allow = ['set:EU']".to_owned(), "de fr"),
            ("allow = ['set:EU']\nreceive = 'any'".to_owned(), "here"),
            ("allow = ['any']".to_owned(), "here"),
            (EU.to_owned(), "de fr"),
            (format!("{EU}{french}"), "fr"),
            (format!("allow = ['set:EU']{french}"), "fr"),
            (format!("allow = ['set:EU']\nreceive = 'any'{french}"), "here"),
            (format!("allow = ['set:EU']{}", route("allow = ['country:GB']")), "here"),
            (format!("allow = ['set:EU']{}", route("allow = ['country:GB'], receive = 'allowed'")), "gb"),
            (format!("{EU}{}", route("allow = ['any']")), "de fr"),
            (format!("{EU}{}", route("allow = ['country:GB'], receive = 'allowed'")), "here"),
        ] {
            let found = match decide(&in_us(&rules), None, "shop.example", None) {
                Termination::Elsewhere(_, regions) => names(regions),
                Termination::Here => "here".to_owned(),
                Termination::Backend => "backend".to_owned(),
            };
            assert_eq!(found, expected, "{rules}");
        }
    }

    #[test]
    fn shared_host_is_forwarded_only_if_none_of_its_tenants_may_be_decrypted_here() {
        let sharing = |id: &str, rules: &str| {
            tenant_known_by(id, &format!("host = 'api.example'\npath_prefix = '/{id}'"), rules)
        };
        for (second, is_forwarded) in [("allow = ['set:EU']", true), ("allow = ['any']", false)] {
            let snapshot =
                snapshot(loaded(&[sharing("a", "allow = ['set:EU']"), sharing("b", second)]).policy, 4);
            let found = decide(&snapshot, None, "api.example", None);
            assert_eq!(matches!(found, Termination::Elsewhere(..)), is_forwarded, "{second}");
            assert_eq!(serves_http3(&snapshot, "api.example", None), !is_forwarded, "{second}");
        }
    }

    #[test]
    fn country_without_a_region_is_refused_wherever_the_key_is() {
        let snapshot = in_us(&format!(
            "{EU}\nhome = 'de'\nunknown = 'home'
            client = [{{ when = ['country:GB'], allow = ['country:GB'] }}, {{ when = ['country:US'], allow = [] }}]"
        ));
        let receiving = Receiving::of(&snapshot.policy.tenants[0]).unwrap();
        let of = |country: &str| names(receiving.regions_for(ClientCountry::Known(country.parse().unwrap())));
        assert_eq!(["GB", "JP", "US"].map(of), ["gb", "de fr", "de fr gb"]);
        assert_eq!(names(receiving.regions_for(ClientCountry::Unknown)), "de");
        assert_eq!(names(receiving.regions_for(ClientCountry::NotAsked)), "de fr gb");
    }

    #[test]
    fn clients_are_spread_over_the_nearest_nodes_with_backends_and_never_leave_the_regions() {
        let mut snapshot = in_us(EU);
        let without_backends = PeerState { exceptions: exceptions(&["shop"]), ..peer(12, Condition::Usable) };
        Arc::make_mut(&mut snapshot.mesh).regions[1].peers = vec![
            peer(10, Condition::Usable),
            peer(11, Condition::Usable),
            without_backends,
            peer(13, Condition::Draining),
        ];
        let Termination::Elsewhere(tenant, regions) = decide(&snapshot, None, "shop.example", None) else {
            panic!("decrypted here")
        };
        let order = |last: u8| {
            let client = ClientKey::of([192, 0, 2, last].into());
            let mut tried = Vec::new();
            while let Some(peer) = receiver(&snapshot, tenant, regions, client, &tried, Moment::default()) {
                tried.push(peer.id);
            }
            tried.iter().map(|peer| peer.0).collect::<Vec<_>>()
        };
        assert_eq!(
            (0..40).map(order).collect::<BTreeSet<_>>(),
            [vec![10, 11, 2, 12], vec![11, 10, 2, 12]].into()
        );
    }
}
