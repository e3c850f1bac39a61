//! Selects the addresses in a DNS answer: those of the nearest region among the allowed ones with the best standing.
//!
//! An *edge* is a node with public addresses, and its *standing* is its health, from healthy to unreachable. Nodes that reach
//! none of the regions that serve the tenant, or whose rules are too old for it, come after all others. Nodes without a port of a
//! service are never named for it.

use std::borrow::Cow;
use std::net::IpAddr;
use std::time::Duration;

use graticule_geo::{Coordinates, Country, Location};
use graticule_node_base::resolved::Family;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_policy::policy::Fleet;

use crate::directory::{Edge, Standing};
use crate::ports::{Coverage, Ports};
use crate::reach::RegionKey;
use crate::zone::{Profile, Receivers};

/// The nodes with public addresses, arranged by the regions of one fleet document.
#[derive(Debug)]
pub(crate) struct Edges {
    pub(crate) all: Vec<Edge>,
    places: Vec<(Country, Direction)>,
    here: RegionIndex,
    ipv4: Addresses,
    ipv6: Addresses,
    /// For each of `all`; `None` if the fleet document lacks its region.
    reaches: Vec<Option<EdgeReach>>,
    /// The regions that every responding node reaches.
    reached_by_all: RegionSet,
    /// The longest `unconfirmed_max` that has passed at any responding node.
    expired_limit: Option<Duration>,
    /// The listeners that every node is known to have.
    ports_of_all: Ports,
    everywhere: Receivers,
}

#[derive(Debug, Clone, Copy)]
struct EdgeReach {
    region: RegionIndex,
    reached: RegionSet,
    expired_limit: Option<Duration>,
}

/// How fit a node is for the clients of a service. The least value is the best, and earlier fields count more.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Fitness {
    is_cut_off: bool,
    is_out_of_service: bool,
    coverage: Coverage,
    standing: Standing,
}

/// The addresses of one family.
#[derive(Debug)]
struct Addresses {
    /// For each region, those of its nodes with the best standing.
    best: Vec<Vec<IpAddr>>,
    /// The regions by that standing.
    tiers: [RegionSet; Standing::ALL.len()],
    regions: RegionSet,
}

/// A unit vector from the centre of the Earth. Comparing distances then needs no trigonometry for each region.
#[derive(Debug, Clone, Copy)]
struct Direction([f64; 3]);

/// Why a client gets its answers.
#[derive(Debug)]
pub struct Explanation<'e> {
    pub location: Location,
    /// The addresses of both families that take turns in answers.
    pub addresses: Vec<IpAddr>,
    /// The nearest first.
    pub edges: Vec<ExplainedEdge<'e>>,
}

#[derive(Debug)]
pub struct ExplainedEdge<'e> {
    pub edge: &'e Edge,
    /// From the client, or from this node if the client's location is unknown.
    pub distance_km: f64,
    pub verdict: &'static str,
}

impl Edges {
    pub(crate) fn new(fleet: &Fleet, here: RegionIndex, all: Vec<Edge>) -> Self {
        let keys: Vec<_> = fleet.regions.iter().map(|region| RegionKey::of(&region.name)).collect();
        let reaches: Vec<_> = all.iter().map(|edge| EdgeReach::of(edge, fleet, &keys)).collect();
        let responding = all.iter().zip(&reaches).filter(|(edge, _)| edge.standing != Standing::Unreachable);
        let sets = responding.filter_map(|(_, reach)| Some(reach.as_ref()?.reached));
        Self {
            reached_by_all: sets.fold(fleet.all_regions(), RegionSet::intersection),
            expired_limit: reaches.iter().flatten().filter_map(|reach| reach.expired_limit).max(),
            reaches,
            everywhere: Receivers::Fixed(fleet.all_regions()),
            ports_of_all: Ports::common(all.iter().map(|edge| &edge.ports)),
            places: fleet
                .regions
                .iter()
                .map(|region| (region.country, Direction::of(region.coordinates)))
                .collect(),
            here,
            ipv4: Addresses::new(fleet, &all, IpAddr::is_ipv4),
            ipv6: Addresses::new(fleet, &all, IpAddr::is_ipv6),
            all,
        }
    }

    /// Returns no addresses if the name lacks this family, and `None` if none is known for this client.
    pub(crate) fn select(
        &self,
        profile: &Profile,
        family: Family,
        client: Location,
    ) -> Option<Cow<'_, [IpAddr]>> {
        let receivers = self.receivers(profile, client);
        if self.lacks(receivers, family) {
            return Some(Cow::default());
        }
        let allowed = receivers.for_client(client);
        if profile.coverage(&self.ports_of_all) != Some(Coverage::Complete) {
            return self.select_listening(profile, allowed, family, client).map(Cow::Owned);
        }
        if (!profile.is_served_within(self.reached_by_all) || profile.has_expired(self.expired_limit))
            && let Some(addresses) = self.select_connected(profile, allowed, family, client)
        {
            return Some(addresses.into());
        }
        let addresses = if family == Family::Ipv4 { &self.ipv4 } else { &self.ipv6 };
        let tier =
            addresses.tiers.iter().map(|tier| tier.intersection(allowed)).find(|tier| !tier.is_empty())?;
        Some(Cow::Borrowed(&addresses.best[self.nearest(tier, client)?.position()]))
    }

    /// Returns whom answers may name. If no receiving region has a public address, the others forward its connections.
    fn receivers<'a>(&'a self, profile: &'a Profile, client: Location) -> &'a Receivers {
        let public = self.ipv4.regions.union(self.ipv6.regions);
        if profile.is_sealed || !profile.receivers.for_client(client).intersection(public).is_empty() {
            &profile.receivers
        } else {
            &self.everywhere
        }
    }

    /// Selects among the nodes that reach one of the tenant's regions, and do not refuse it. Returns `None` if there is
    /// no such node.
    fn select_connected(
        &self,
        profile: &Profile,
        allowed: RegionSet,
        family: Family,
        client: Location,
    ) -> Option<Vec<IpAddr>> {
        let connected = |family| {
            self.with_reach().filter(move |(edge, reach)| {
                allowed.contains(reach.region)
                    && profile.is_served_within(reach.reached)
                    && !profile.has_expired(reach.expired_limit)
                    && edge.addresses.iter().any(|address| is_of(family, address))
            })
        };
        let best = |family| connected(family).map(|(edge, _)| edge.standing).min();
        let serves = |family| best(family).is_some_and(|standing| standing <= Standing::Overloaded);
        // Clients prefer IPv6, and would not try the nodes that can serve them.
        if family == Family::Ipv6 && !serves(Family::Ipv6) && serves(Family::Ipv4) {
            return Some(Vec::new());
        }
        let standing = best(family)?;
        self.nearest_addresses(
            connected(family).filter(|(edge, _)| edge.standing == standing),
            family,
            client,
        )
    }

    /// Selects among the nodes that may have a port of a service. Returns `None` if there is no such node.
    fn select_listening(
        &self,
        profile: &Profile,
        allowed: RegionSet,
        family: Family,
        client: Location,
    ) -> Option<Vec<IpAddr>> {
        let fitness = |family, (edge, reach): (&Edge, &EdgeReach)| {
            if !allowed.contains(reach.region) || !edge.addresses.iter().any(|address| is_of(family, address))
            {
                return None;
            }
            Some(Fitness {
                is_cut_off: !profile.is_served_within(reach.reached)
                    || profile.has_expired(reach.expired_limit),
                is_out_of_service: edge.standing > Standing::Cordoned,
                coverage: profile.coverage(&edge.ports)?,
                standing: edge.standing,
            })
        };
        let best = |family| self.with_reach().filter_map(|node| fitness(family, node)).min();
        let Some(fittest) = best(family) else {
            return best(Family::Ipv4).or(best(Family::Ipv6)).map(|_| Vec::new());
        };
        // Clients prefer IPv6, and would not try the nodes that can serve them. Load alone hides no family.
        let ignoring_load = |of: Fitness| Fitness { standing: of.standing.max(Standing::Overloaded), ..of };
        if family == Family::Ipv6
            && best(Family::Ipv4).is_some_and(|ipv4| ignoring_load(ipv4) < ignoring_load(fittest))
        {
            return Some(Vec::new());
        }
        self.nearest_addresses(
            self.with_reach().filter(|node| fitness(family, *node) == Some(fittest)),
            family,
            client,
        )
    }

    /// Returns the addresses of those `nodes` that are in the nearest of their regions.
    fn nearest_addresses<'e>(
        &self,
        nodes: impl Iterator<Item = (&'e Edge, &'e EdgeReach)> + Clone,
        family: Family,
        client: Location,
    ) -> Option<Vec<IpAddr>> {
        let region = self.nearest(nodes.clone().map(|(_, reach)| reach.region).collect(), client)?;
        let chosen = nodes.filter(|(_, reach)| reach.region == region).flat_map(|(edge, _)| &edge.addresses);
        let mut addresses: Vec<_> = chosen.copied().filter(|address| is_of(family, address)).collect();
        addresses.sort_unstable();
        addresses.dedup();
        Some(addresses)
    }

    fn with_reach(&self) -> impl Iterator<Item = (&Edge, &EdgeReach)> + Clone {
        self.all.iter().zip(&self.reaches).filter_map(|(edge, reach)| Some((edge, reach.as_ref()?)))
    }

    /// Resolvers apply a negative answer to all of their clients, and clients prefer IPv6. So if the regions of one
    /// country serve only IPv4, no client gets IPv6, unless some have nothing else.
    fn lacks(&self, receivers: &Receivers, family: Family) -> bool {
        let has = |regions: RegionSet, others: RegionSet| !regions.intersection(others).is_empty();
        let some_have_only = |one: &Addresses, other: &Addresses| {
            [(one.regions, other.regions), (one.serving(), other.serving())].into_iter().any(
                |(one, other)| {
                    !one.difference(other).is_empty()
                        && receivers.any(|regions| has(regions, one) && !has(regions, other))
                },
            )
        };
        match family {
            Family::Ipv4 => {
                some_have_only(&self.ipv6, &self.ipv4)
                    && !receivers.any(|regions| has(regions, self.ipv4.regions))
            }
            Family::Ipv6 => some_have_only(&self.ipv4, &self.ipv6) && !some_have_only(&self.ipv6, &self.ipv4),
        }
    }

    fn nearest(&self, mut regions: RegionSet, client: Location) -> Option<RegionIndex> {
        let mut point = None;
        if let Location::Known { country, coordinates } = client {
            point = coordinates;
            // The database knows only the country. Resolvers prefer the name server that is nearest to them.
            if coordinates == country.middle() {
                let domestic: RegionSet =
                    regions.iter().filter(|region| self.places[region.position()].0 == country).collect();
                if domestic.contains(self.here) {
                    return Some(self.here);
                } else if !domestic.is_empty() {
                    regions = domestic;
                }
            }
        }
        if regions.len() == 1 {
            return regions.iter().next();
        }
        let origin = point.map_or(self.places.get(self.here.position())?.1, Direction::of);
        let chords =
            regions.iter().map(|region| (region, origin.squared_chord(self.places[region.position()].1)));
        chords.min_by(|one, other| one.1.total_cmp(&other.1)).map(|(region, _)| region)
    }

    pub(crate) fn explain(&self, fleet: &Fleet, profile: &Profile, location: Location) -> Explanation<'_> {
        let addresses = [Family::Ipv4, Family::Ipv6]
            .map(|family| self.select(profile, family, location).unwrap_or_default())
            .concat();
        let allowed = self.receivers(profile, location).for_client(location);
        let explained =
            self.with_reach().filter_map(|(edge, &EdgeReach { region, reached, expired_limit })| {
                let origin = match location {
                    Location::Known { coordinates: Some(point), .. } => point,
                    _ => fleet.region(self.here)?.coordinates,
                };
                let coverage = profile.coverage(&edge.ports);
                let is_chosen = edge.addresses.iter().any(|address| addresses.contains(address));
                let verdict = if !allowed.contains(region) {
                    "not-receiving"
                } else if coverage.is_none() {
                    "no-port"
                } else if edge.standing != Standing::Healthy {
                    edge.standing.into_str()
                } else if !profile.is_served_within(reached) {
                    "cut-off"
                } else if profile.has_expired(expired_limit) {
                    "rules-unconfirmed"
                } else if is_chosen {
                    "chosen"
                } else if coverage != Some(Coverage::Complete) {
                    "no-port"
                } else {
                    "farther"
                };
                Some(ExplainedEdge {
                    edge,
                    distance_km: origin.distance(fleet.region(region)?.coordinates).0,
                    verdict,
                })
            });
        let mut edges: Vec<_> = explained.collect();
        edges.sort_by(|one, other| one.distance_km.total_cmp(&other.distance_km));
        Explanation { location, addresses, edges }
    }
}

fn is_of(family: Family, address: &IpAddr) -> bool {
    address.is_ipv4() == (family == Family::Ipv4)
}

impl EdgeReach {
    /// `keys` are those of the fleet's regions. What a silent node has last said is outdated, so it counts only for its
    /// own region.
    fn of(edge: &Edge, fleet: &Fleet, keys: &[RegionKey]) -> Option<Self> {
        let region = fleet.region_by_name(&edge.region)?;
        let responds = edge.standing != Standing::Unreachable;
        let others = keys.iter().enumerate().filter(|(_, key)| responds && !edge.unreached.contains(key));
        Some(Self {
            region,
            reached: others.filter_map(|(at, _)| RegionIndex::new(at)).chain([region]).collect(),
            expired_limit: if responds { edge.expired_limit } else { None },
        })
    }
}

impl Addresses {
    fn new(fleet: &Fleet, edges: &[Edge], is_of_family: fn(&IpAddr) -> bool) -> Self {
        let mut table = Self {
            best: vec![Vec::new(); fleet.regions.len()],
            tiers: Default::default(),
            regions: RegionSet::EMPTY,
        };
        for (standing, tier) in Standing::ALL.into_iter().zip(&mut table.tiers) {
            for edge in edges
                .iter()
                .filter(|edge| edge.standing == standing && edge.addresses.iter().any(is_of_family))
            {
                if let Some(region) =
                    fleet.region_by_name(&edge.region).filter(|region| !table.regions.contains(*region))
                {
                    tier.insert(region);
                    table.best[region.position()].extend(edge.addresses.iter().copied().filter(is_of_family));
                }
            }
            table.regions = table.regions.union(*tier);
        }
        // Nodes behind one load balancer have the same address.
        for addresses in &mut table.best {
            addresses.sort_unstable();
            addresses.dedup();
        }
        table
    }

    fn serving(&self) -> RegionSet {
        self.tiers[Standing::Healthy as usize].union(self.tiers[Standing::Overloaded as usize])
    }
}

impl Direction {
    fn of(point: Coordinates) -> Self {
        let (height, radius) = point.latitude().to_radians().sin_cos();
        let (east, front) = point.longitude().to_radians().sin_cos();
        Self([radius * front, radius * east, height])
    }

    fn squared_chord(self, other: Self) -> f64 {
        self.0.into_iter().zip(other.0).map(|(own, other)| (own - other).powi(2)).sum()
    }
}
