//! The receiving regions of a tenant's hosts: where their keys may be, and their connections may be decrypted.
//!
//! The path of a request is unknown before decryption, so all rules without `receive = "any"` apply at once.

use std::sync::Arc;

use graticule_geo::{Country, CountrySet};
use graticule_node_base::{RegionIndex, RegionSet};

use super::{ClientCountry, Mode, Receive, Residency, Tenant, UnknownLocation};

/// The rules of a tenant that restrict where it is received.
#[derive(Debug, Clone, Copy)]
pub struct Receiving<'t> {
    tenant: &'t Tenant,
    /// The widest value of `receive` whose rules count.
    widest: Receive,
}

impl Tenant {
    /// Returns whether the keys of its hosts belong into other regions only.
    pub fn forbids_keys_in(&self, region: RegionIndex) -> bool {
        let regions = Receiving::of(self).map(Receiving::key_regions);
        regions.is_some_and(|regions| !regions.is_empty() && !regions.contains(region))
    }

    /// Returns whether some of its rules have `receive = "allowed"`. It then needs certificates of its own, and does not
    /// rely on other regions to pass on its requests.
    pub fn is_sealed(&self) -> bool {
        Receiving::by_rules_from(Receive::Allowed, self).is_some()
    }

    /// Returns whether every region that may decrypt a client's connection to it may also do so for `other`.
    pub(crate) fn is_received_within(&self, other: &Self, everywhere: RegionSet) -> bool {
        if Arc::ptr_eq(&self.settings, &other.settings) {
            return true;
        }
        let Some(bound) = Receiving::of(other) else { return true };
        let own = Receiving::of(self);
        let named = own.into_iter().chain([bound]).flat_map(Receiving::named_countries);
        let clients = named.map(ClientCountry::Known).chain([ClientCountry::Unknown]);
        let of_clients = clients
            .map(|client| (own.map_or(everywhere, |own| own.regions_for(client)), bound.regions_for(client)));
        let of_others = (own.map_or(everywhere, Receiving::for_other_countries), bound.for_other_countries());
        of_clients.chain([of_others]).all(|(own, bound)| own.difference(bound).is_empty())
    }
}

impl<'t> Receiving<'t> {
    /// Returns `None` if every region may receive the tenant.
    ///
    /// The default does not count for a service, which no node decrypts. Nor does it if it leaves no region, because all
    /// nodes would then delete the tenant's keys.
    pub fn of(tenant: &'t Tenant) -> Option<Self> {
        let all = Self::by_rules_from(Receive::Encrypted, tenant)?;
        if tenant.mode == Mode::Http && all.by_country().any(|regions| !regions.is_empty()) {
            return Some(all);
        }
        Self::by_rules_from(Receive::Allowed, tenant)
    }

    fn by_rules_from(widest: Receive, tenant: &'t Tenant) -> Option<Self> {
        let receiving = Self { tenant, widest };
        receiving.rules().next().map(|_| receiving)
    }

    pub fn depends_on_country(self) -> bool {
        self.rules().any(|rules| !rules.by_client.is_empty())
    }

    /// Returns the regions that may decrypt the connection of a client. If its country has none, or cannot be known
    /// yet, these are all regions with the key, so that one of them can send the refusal.
    pub fn regions_for(self, client: ClientCountry) -> RegionSet {
        let regions = self.permitted_for(client);
        if regions.is_empty() { self.key_regions() } else { regions }
    }

    /// Returns the regions that may decrypt the connections of some client. There are none if the rules of routes
    /// exclude each other.
    pub fn key_regions(self) -> RegionSet {
        self.by_country().fold(RegionSet::EMPTY, RegionSet::union)
    }

    /// Returns the regions for other countries, and then those for each country that a rule names.
    pub fn by_country(self) -> impl Iterator<Item = RegionSet> {
        let of_named =
            self.named_countries().map(move |country| self.permitted_for(ClientCountry::Known(country)));
        std::iter::once(self.for_other_countries()).chain(of_named)
    }

    fn named_countries(self) -> impl Iterator<Item = Country> {
        let named =
            self.rules().flat_map(|rules| &rules.by_client).flat_map(|(countries, _)| countries.iter());
        let mut seen = CountrySet::default();
        named.filter(move |country| {
            let is_new = !seen.contains(*country);
            seen.insert(*country);
            is_new
        })
    }

    fn for_other_countries(self) -> RegionSet {
        self.intersection(|rules| rules.permission.all)
    }

    fn permitted_for(self, client: ClientCountry) -> RegionSet {
        self.intersection(|rules| match (client, rules.unknown) {
            _ if rules.by_client.is_empty() => rules.permission.all,
            (ClientCountry::Known(country), _) => rules.regions_for(country),
            (ClientCountry::Unknown, UnknownLocation::Home(home)) => RegionSet::from_iter([home]),
            (ClientCountry::Unknown | ClientCountry::NotAsked, _) => RegionSet::EMPTY,
        })
    }

    fn intersection(self, regions: impl Fn(&Residency) -> RegionSet) -> RegionSet {
        self.rules().map(regions).reduce(RegionSet::intersection).unwrap_or(RegionSet::EMPTY)
    }

    fn rules(self) -> impl Iterator<Item = &'t Residency> {
        let Self { tenant, widest } = self;
        let distinct = tenant.routes.summary().map_or(&[][..], |routes| &routes.distinct);
        let all = distinct.iter().map(move |at| &tenant.routes[*at].residency).chain([&tenant.residency]);
        all.filter(move |rules| rules.receive >= widest)
    }
}
