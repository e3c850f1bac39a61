//! Residency rules: the regions in which a tenant's requests may be served, recorded and received.

use graticule_geo::{Country, CountrySet};
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_http::path_prefix::PathPrefix;

use super::{ProviderName, Venue};
use crate::index::{Key, Keyed};
use crate::prefix_match::{PrefixMatch, depth};

/// Where a tenant's requests may be served, recorded and received.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Residency {
    /// For clients that no rule in `by_client` matches.
    pub permission: Permission,
    /// By the client's country; the first match applies. Empty if no rule depends on the country.
    pub by_client: Vec<(CountrySet, Permission)>,
    /// What to do with a client whose country is unknown; used only if `by_client` is not empty.
    pub unknown: UnknownLocation,
    /// Which nodes may receive the tenant's requests.
    pub receive: Receive,
}

/// Residency rules for some of a tenant's paths.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Route {
    /// The paths that they apply to.
    pub path_prefix: PathPrefix,
    pub residency: Residency,
}

impl Route {
    /// Returns whether it is for a part of the paths below `prefix`, in some spelling.
    pub fn is_below(&self, prefix: &PathPrefix) -> bool {
        depth(&self.path_prefix) > depth(prefix)
            && PrefixMatch::of(prefix, self.path_prefix.as_str()).is_some()
    }
}

/// What the routes of a tenant have together.
pub struct RouteSummary {
    /// The regions that some route permits.
    pub(super) reach: RegionSet,
    /// The positions of the routes whose rules no earlier one has. Many paths usually share a few rules.
    pub(super) distinct: Box<[usize]>,
}

impl Keyed for Route {
    type Summary = RouteSummary;

    fn keys(&self) -> Vec<Key> {
        Key::path(self.path_prefix.as_str()).into_iter().collect()
    }

    fn summarize(all: &[Self]) -> RouteSummary {
        let is_first = |at: &usize| all[..*at].iter().all(|earlier| earlier.residency != all[*at].residency);
        RouteSummary {
            reach: all.iter().map(|route| route.residency.reach()).fold(RegionSet::EMPTY, RegionSet::union),
            distinct: (0..all.len()).filter(is_first).collect(),
        }
    }
}

/// Permitted regions, in order of preference.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permission {
    /// Disjoint sets, first choice first; each is used only if every region before it is unavailable.
    pub tiers: Vec<RegionSet>,
    /// The union of all tiers.
    pub all: RegionSet,
    /// The permitted providers of the tenant's models, with their tiers. Those with a list occur model by model.
    pub providers: Box<[(Venue, usize)]>,
    /// Where a collector outside the fleet's regions may be.
    pub countries: PermittedCountries,
}

/// The countries that rules permit as a whole, whether or not they have regions.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PermittedCountries {
    /// Whether the listed countries are the forbidden ones, and not the permitted ones.
    pub(crate) is_inverted: bool,
    pub(crate) listed: Box<[Country]>,
}

impl PermittedCountries {
    pub fn has_all(&self) -> bool {
        self.is_inverted && self.listed.is_empty()
    }

    pub fn contains(&self, country: Country) -> bool {
        self.listed.contains(&country) != self.is_inverted
    }

    fn within(&self, other: &Self) -> Self {
        let is_inverted = self.is_inverted && other.is_inverted;
        let named: CountrySet = self.listed.iter().chain(&other.listed).copied().collect();
        let listed = named.iter().filter(|one| (self.contains(*one) && other.contains(*one)) != is_inverted);
        Self { is_inverted, listed: listed.collect() }
    }
}

/// What to do with clients whose country is unknown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnknownLocation {
    /// Refuse them.
    Refuse,
    /// Serve them in the home region only.
    Home(RegionIndex),
}

/// Which nodes may receive a tenant's requests, from wide to strict.
/// `into_str` returns the name that the admin API and commands show. Documents cannot write `encrypted`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Receive {
    /// All nodes, because the document says so, or permits every country. Those outside the permitted regions relay
    /// requests in memory, and record only counters.
    Any,
    /// The default of restricted rules. Nodes outside the permitted regions forward TLS connections without
    /// decrypting them, and relay the requests that arrive readable.
    Encrypted,
    /// Only nodes in permitted regions. Others forward TLS connections without decrypting them, and respond to
    /// requests with 421 before they read a body.
    Allowed,
}

impl Residency {
    /// Creates rules that do not depend on the client's country, and let all nodes receive requests.
    pub(super) fn for_all_clients(permission: Permission) -> Self {
        Self { permission, by_client: Vec::new(), unknown: UnknownLocation::Refuse, receive: Receive::Any }
    }

    /// Returns all regions that are permitted for some client.
    pub fn reach(&self) -> RegionSet {
        let by_client = self.by_client.iter().map(|(_, permission)| permission.all);
        by_client.fold(self.permission.all, RegionSet::union)
    }

    /// Returns the permission of all other clients, and then those of the client rules.
    pub(crate) fn permissions(&self) -> impl Iterator<Item = &Permission> {
        std::iter::once(&self.permission).chain(self.by_client.iter().map(|(_, permission)| permission))
    }

    /// Returns whether every client that is served at all may be served in every country.
    pub(crate) fn permits_every_country(&self) -> bool {
        let mut serving = self.permissions().filter(|permission| !permission.all.is_empty()).peekable();
        let has_home = !self.by_client.is_empty() && self.unknown != UnknownLocation::Refuse;
        !has_home && serving.peek().is_some() && serving.all(|permission| permission.countries.has_all())
    }

    /// Returns the regions that are permitted for the clients of some country, for whom `other` does not permit them.
    pub(crate) fn beyond(&self, other: &Self) -> RegionSet {
        let further = |country| self.regions_for(country).difference(other.regions_for(country));
        let named = self.by_client.iter().chain(&other.by_client).flat_map(|(countries, _)| countries.iter());
        named.map(further).fold(self.permission.all.difference(other.permission.all), RegionSet::union)
    }

    /// Like [`beyond`](Self::beyond), for the first such provider.
    pub(crate) fn provider_beyond(&self, other: &Self) -> Option<&Venue> {
        self.paired_with(other).find_map(|(own, other)| own.provider_beyond(other))
    }

    /// Returns whether they permit nothing that `bound` forbids.
    pub(super) fn is_within(&self, bound: &Self) -> bool {
        let confines_unknown_clients = !self.by_client.is_empty()
            && self.regions_for_unknown().difference(bound.regions_for_unknown()).is_empty();
        self.receive >= bound.receive
            && (bound.by_client.is_empty() || confines_unknown_clients)
            && self.paired_with(bound).all(|(own, bound)| own.is_within(bound))
    }

    /// Returns the permissions of both rules for each country that one of them names, and for all other countries.
    fn paired_with<'own, 'other>(
        &'own self,
        other: &'other Self,
    ) -> impl Iterator<Item = (&'own Permission, &'other Permission)> {
        let by_client = self.by_client.iter().chain(&other.by_client);
        let named: CountrySet = by_client.flat_map(|(countries, _)| countries.iter()).collect();
        let named: Vec<Country> = named.iter().collect();
        let pairs = named
            .into_iter()
            .map(move |country| (self.permission_for(country), other.permission_for(country)));
        pairs.chain([(&self.permission, &other.permission)])
    }

    /// Returns these rules without all that `bound` forbids.
    pub(crate) fn within(&self, bound: &Self) -> Self {
        let named: CountrySet = self
            .by_client
            .iter()
            .chain(&bound.by_client)
            .flat_map(|(countries, _)| countries.iter())
            .collect();
        let by_client = named.iter().map(|country| {
            (
                CountrySet::from_iter([country]),
                self.permission_for(country).within(bound.permission_for(country)),
            )
        });
        // At least one of both has a single home, unless the clients' countries do not matter.
        let home = self.regions_for_unknown().intersection(bound.regions_for_unknown()).iter().next();
        Self {
            permission: self.permission.within(&bound.permission),
            by_client: by_client.collect(),
            unknown: home.map_or(UnknownLocation::Refuse, UnknownLocation::Home),
            receive: self.receive.max(bound.receive),
        }
    }

    /// Returns the regions for clients whose country is unknown.
    pub(crate) fn regions_for_unknown(&self) -> RegionSet {
        match self.unknown {
            _ if self.by_client.is_empty() => self.permission.all,
            UnknownLocation::Refuse => RegionSet::EMPTY,
            UnknownLocation::Home(home) => RegionSet::from_iter([home]),
        }
    }

    pub(super) fn regions_for(&self, country: Country) -> RegionSet {
        self.permission_for(country).all
    }

    pub fn permission_for(&self, country: Country) -> &Permission {
        let rule = self.by_client.iter().find(|(countries, _)| countries.contains(country));
        rule.map_or(&self.permission, |(_, permission)| permission)
    }
}

impl Permission {
    /// Creates a permission from tiers, first choice first. A region in several tiers counts in the
    /// first one only.
    pub fn new(tiers: impl IntoIterator<Item = RegionSet>) -> Self {
        let mut all = RegionSet::EMPTY;
        let disjoint = |tier: RegionSet| {
            let rest = tier.difference(all);
            all = all.union(tier);
            rest
        };
        let tiers = tiers.into_iter().map(disjoint).collect();
        Self { tiers, all, providers: Box::default(), countries: PermittedCountries::default() }
    }

    fn is_within(&self, bound: &Self) -> bool {
        self.all.difference(bound.all).is_empty()
            && self.provider_beyond(bound).is_none()
            && self.countries.within(&bound.countries) == self.countries
    }

    fn provider_beyond(&self, other: &Self) -> Option<&Venue> {
        self.providers.iter().map(|(venue, _)| venue).find(|venue| other.provider_tier(venue).is_none())
    }

    fn within(&self, bound: &Self) -> Self {
        let providers = self.providers.iter().filter(|(venue, _)| bound.provider_tier(venue).is_some());
        Self {
            providers: providers.cloned().collect(),
            countries: self.countries.within(&bound.countries),
            ..Self::new(self.tiers.iter().map(|tier| tier.intersection(bound.all)))
        }
    }

    /// Returns `None` if the provider is not permitted.
    pub fn provider_tier(&self, venue: &Venue) -> Option<usize> {
        self.model_tier(&venue.provider, venue.model.as_deref())
    }

    /// Like [`provider_tier`](Self::provider_tier), for one model, or all of them for `None`.
    pub fn model_tier(&self, provider: &ProviderName, model: Option<&str>) -> Option<usize> {
        self.providers.iter().find_map(|(venue, tier)| venue.includes(provider, model).then_some(*tier))
    }
}
