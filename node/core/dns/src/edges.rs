//! Selects the addresses for a client: those of the nearest region among the allowed ones with the best standing.

use std::net::IpAddr;

use graticule_geo::{Coordinates, Country, Location};
use graticule_node_base::resolved::Family;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_policy::policy::Fleet;

use crate::directory::{Edge, Standing};
use crate::zone::Receivers;

/// The nodes with public addresses, arranged by the regions of one fleet document.
#[derive(Debug)]
pub(crate) struct Edges {
    pub(crate) all: Vec<Edge>,
    places: Vec<(Country, Direction)>,
    here: RegionIndex,
    ipv4: Addresses,
    ipv6: Addresses,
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
        Self {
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
        receivers: &Receivers,
        family: Family,
        client: Location,
    ) -> Option<&[IpAddr]> {
        if self.lacks(receivers, family) {
            return Some(&[]);
        }
        let addresses = if family == Family::Ipv4 { &self.ipv4 } else { &self.ipv6 };
        let allowed = receivers.for_client(client);
        let tier =
            addresses.tiers.iter().map(|tier| tier.intersection(allowed)).find(|tier| !tier.is_empty())?;
        Some(&addresses.best[self.nearest(tier, client)?.position()])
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

    pub(crate) fn explain(
        &self,
        fleet: &Fleet,
        receivers: &Receivers,
        location: Location,
    ) -> Explanation<'_> {
        let addresses = [Family::Ipv4, Family::Ipv6]
            .map(|family| self.select(receivers, family, location).unwrap_or_default())
            .concat();
        let allowed = receivers.for_client(location);
        let explained = self.all.iter().filter_map(|edge| {
            let region = fleet.region_by_name(&edge.region)?;
            let origin = match location {
                Location::Known { coordinates: Some(point), .. } => point,
                _ => fleet.region(self.here)?.coordinates,
            };
            let verdict = if !allowed.contains(region) {
                "not-receiving"
            } else if edge.standing != Standing::Healthy {
                edge.standing.label()
            } else if edge.addresses.iter().any(|address| addresses.contains(address)) {
                "chosen"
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
