//! The public addresses of nodes and their health, as this node knows them first-hand.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;
use graticule_node_base::{RegionIndex, RegionSet};
use graticule_node_mesh::mesh::{Condition, LOAD_HARD_LIMIT, LOAD_SOFT_LIMIT};
use graticule_node_policy::policy::Fleet;

use crate::messages::Description;
use crate::ports::Ports;
use crate::reach::RegionKey;

/// How fit a node is for new clients, the best first. A node is named only if no allowed one is better.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Standing {
    Healthy,
    Overloaded,
    Cordoned,
    Starting,
    Draining,
    Unreachable,
}

impl Standing {
    pub const ALL: [Self; 6] =
        [Self::Healthy, Self::Overloaded, Self::Cordoned, Self::Starting, Self::Draining, Self::Unreachable];
}

/// A node with public addresses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Edge {
    pub node: NodeName,
    /// The region in its certificate.
    pub region: RegionName,
    pub addresses: Vec<IpAddr>,
    pub standing: Standing,
    /// The regions that it says it cannot reach.
    pub unreached: BTreeSet<RegionKey>,
    /// It says that it refuses the tenants whose `unconfirmed_max` is at most this long.
    pub expired_limit: Option<Duration>,
    /// Its listeners for services.
    pub ports: Ports,
    /// The UDP port at which clients reach it by HTTP/3.
    pub http3_port: Option<u16>,
}

/// What probes show of a node.
#[derive(Debug, Clone, Copy)]
pub struct Observation {
    pub condition: Condition,
    pub is_cordoned: bool,
    pub region_load: f32,
}

#[derive(Debug, Default)]
pub struct Directory(BTreeMap<NodeName, Entry>);

#[derive(Debug)]
struct Entry {
    edge: Edge,
    has_joined: bool,
    last_responsive: Moment,
    last_relaxed: Moment,
}

impl Directory {
    pub fn handle_description(
        &mut self,
        node: &NodeName,
        region: &RegionName,
        description: Description,
        now: Moment,
    ) {
        let before = self.0.remove(node);
        if self.0.len() >= NODES_MAX {
            return;
        }
        let addresses = description.addresses.into_iter().map(|address| address.to_canonical());
        let addresses: BTreeSet<_> = addresses
            .filter(|address| !address.is_unspecified() && !address.is_multicast())
            .take(ADDRESSES_MAX)
            .collect();
        let edge = Edge {
            node: node.clone(),
            region: region.clone(),
            addresses: addresses.into_iter().collect(),
            standing: before.as_ref().map_or(Standing::Starting, |before| before.edge.standing),
            unreached: description.unreached.into_iter().take(RegionSet::REGIONS_MAX).collect(),
            expired_limit: description.expired_limit_ms.map(Duration::from_millis),
            ports: description.ports,
            http3_port: description.http3_port.filter(|port| *port != 0),
        };
        let last_responsive = before.as_ref().map_or(now, |before| before.last_responsive);
        let last_relaxed =
            before.filter(|before| before.has_joined).map_or(now, |before| before.last_relaxed);
        let entry = Entry { edge, has_joined: description.has_joined, last_responsive, last_relaxed };
        self.0.insert(node.clone(), entry);
    }

    /// Returns whether a node has joined according to its description; `None` without one.
    pub fn has_joined(&self, node: &NodeName) -> Option<bool> {
        self.0.get(node).map(|entry| entry.has_joined)
    }

    /// Updates the standings. `observe` returns `None` for a node that is not probed.
    pub fn update(
        &mut self,
        fleet: &Fleet,
        observe: impl Fn(&NodeName, RegionIndex) -> Option<Observation>,
        now: Moment,
    ) {
        self.0.retain(|node, entry| {
            let Some(region) = fleet.region_by_name(&entry.edge.region) else { return false };
            entry.edge.standing = entry.next_standing(observe(node, region), now);
            !fleet.revoked.contains(node) && now.since(entry.last_responsive) < MEMORY
        });
    }

    pub fn edges(&self) -> impl Iterator<Item = &Edge> {
        self.0.values().map(|entry| &entry.edge).filter(|edge| !edge.addresses.is_empty())
    }
}

impl Entry {
    fn next_standing(&mut self, observation: Option<Observation>, now: Moment) -> Standing {
        let before = self.edge.standing;
        let condition = observation.map_or(Condition::Unreachable, |observation| observation.condition);
        // The next tunnel may lead to a new process.
        self.has_joined &= condition != Condition::Unreachable;
        let (Some(Observation { is_cordoned, region_load, .. }), Condition::Usable | Condition::Draining) =
            (observation, condition)
        else {
            return if now.since(self.last_responsive) < PATIENCE { before } else { Standing::Unreachable };
        };
        self.last_responsive = now;
        if region_load < if before == Standing::Overloaded { LOAD_SOFT_LIMIT } else { LOAD_HARD_LIMIT } {
            self.last_relaxed = now;
        }
        if condition == Condition::Draining {
            Standing::Draining
        } else if !self.has_joined {
            Standing::Starting
        } else if is_cordoned {
            Standing::Cordoned
        } else if now.since(self.last_relaxed) >= PATIENCE {
            Standing::Overloaded
        } else {
            Standing::Healthy
        }
    }
}

/// Resolvers keep an answer for its TTL, so a short silence or peak of load must not change it.
const PATIENCE: Duration = Duration::from_secs(3);
/// After this time, the addresses of a silent node may belong to somebody else.
const MEMORY: Duration = Duration::from_hours(1);
const NODES_MAX: usize = 4_096;
const ADDRESSES_MAX: usize = 16;
