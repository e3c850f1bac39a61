//! The regions of the fleet, with their distance, load and nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_geo::Coordinates;
use graticule_gossip_core::RegionName;
use graticule_node_atomics::PeerId;
use graticule_node_base::RegionIndex;
use graticule_node_policy::policy::Fleet;

use super::member::Member;
use crate::mesh::{Condition, Cost, RegionMetrics, RegionState, rtt_by_distance};

/// The regions of the fleet document, as seen from this node's region.
#[derive(Debug)]
pub(super) struct Regions {
    here: RegionName,
    /// Indexed by [`RegionIndex`].
    regions: Vec<Region>,
}

#[derive(Debug)]
struct Region {
    name: RegionName,
    /// The estimated round-trip time until one has been measured; the maximum if this node's own region
    /// is unknown.
    rtt_guess: Duration,
}

/// The combined measurements of all peers of a region.
#[derive(Debug, Clone, Copy, Default)]
struct Sum {
    /// The lowest round-trip time of connected nodes.
    rtt: Option<Duration>,
    /// The lowest round-trip time of nodes that have been connected.
    rtt_once: Option<Duration>,
    load: f32,
    loads: u16,
}

impl Regions {
    pub(super) fn new(here: &RegionName, fleet: &Fleet) -> Self {
        let own = fleet.regions.iter().find(|region| region.name == *here).map(|region| region.coordinates);
        let guess = |there: Coordinates| own.map_or(RTT_UNKNOWN_REGION, |own| rtt_by_distance(own, there));
        let known = |region: &graticule_node_policy::policy::Region| Region {
            name: region.name.clone(),
            rtt_guess: guess(region.coordinates),
        };
        Self { here: here.clone(), regions: fleet.regions.iter().map(known).collect() }
    }

    /// Returns the regions of another fleet document, as seen from the same region.
    pub(super) fn of_fleet(&self, fleet: &Fleet) -> Self {
        Self::new(&self.here, fleet)
    }

    /// Returns the index in `self` of every region of `next`.
    pub(super) fn renumbering(&self, next: &Self) -> Vec<Option<RegionIndex>> {
        next.regions.iter().map(|region| self.position(&region.name).and_then(RegionIndex::new)).collect()
    }

    /// Returns the name of this node's region.
    pub(super) fn here(&self) -> &RegionName {
        &self.here
    }

    /// Returns the estimated round-trip time to a region, for use until one has been measured.
    pub(super) fn rtt_guess(&self, region: &RegionName) -> Duration {
        self.position(region).map_or(RTT_UNKNOWN_REGION, |at| self.regions[at].rtt_guess)
    }

    /// Returns the cost and load of every region.
    pub(super) fn standings(&self, members: &BTreeMap<PeerId, Member>, own_load: f32) -> Vec<RegionMetrics> {
        let sums = self.sums(members, own_load);
        self.regions.iter().zip(sums).map(|(region, sum)| self.standing(region, sum)).collect()
    }

    /// Returns the state of every region for routing decisions.
    pub(super) fn states(&self, members: &BTreeMap<PeerId, Member>, own_load: f32) -> Vec<RegionState> {
        let standings = self.standings(members, own_load).into_iter();
        let mut states: Vec<_> = standings
            .map(|standing| RegionState { cost: standing.cost, load: standing.load, peers: Vec::new() })
            .collect();
        for (id, member) in members {
            if let Some(at) = self.position(&member.region) {
                states[at].peers.push(member.state(*id));
            }
        }
        for state in &mut states {
            state.peers.sort_by(|a, b| a.node.cmp(&b.node));
        }
        states
    }

    /// This node counts as a node of its own region, with a round-trip time of zero.
    fn standing(&self, region: &Region, sum: Sum) -> RegionMetrics {
        let load = if sum.loads == 0 { 0.0 } else { sum.load / f32::from(sum.loads) };
        let own = region.name == self.here;
        let measured = if own { Some(Duration::ZERO) } else { sum.rtt.or(sum.rtt_once) };
        let rtt = measured.unwrap_or(region.rtt_guess);
        RegionMetrics { cost: Cost::of(rtt, load), load, measured: measured.is_some() }
    }

    fn sums(&self, members: &BTreeMap<PeerId, Member>, own_load: f32) -> Vec<Sum> {
        let mut sums = vec![Sum::default(); self.regions.len()];
        if let Some(own) = self.position(&self.here) {
            sums[own].count(Some(own_load));
        }
        for member in members.values() {
            let Some(at) = self.position(&member.region) else { continue };
            let condition = member.peer.condition();
            sums[at].measured(member.peer.rtt(), condition);
            sums[at].count(member.peer.load().filter(|_| condition == Condition::Usable));
        }
        sums
    }

    fn position(&self, name: &RegionName) -> Option<usize> {
        self.regions.binary_search_by(|region| region.name.cmp(name)).ok()
    }
}

impl Sum {
    fn measured(&mut self, rtt: Option<Duration>, condition: Condition) {
        let lowest = if condition == Condition::Unreachable { &mut self.rtt_once } else { &mut self.rtt };
        *lowest = lowest.iter().copied().chain(rtt).min();
    }

    fn count(&mut self, load: Option<f32>) {
        if let Some(load) = load {
            self.load += load;
            self.loads += 1;
        }
    }
}

/// For regions that are not in the fleet document: longer than to any place on Earth.
const RTT_UNKNOWN_REGION: Duration = Duration::from_millis(500);
