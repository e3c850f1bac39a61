//! The ground truth of a run: which components are affected by faults, and where each tenant may be
//! served. The nodes cannot access it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::plan::{FleetPlan, RegionPlan};
use crate::scenario::{Fault, IssuerFault, Rules, Scenario};

pub(super) mod gates;
pub(super) mod life;
mod residency;

use gates::GateHistory;
use life::{HealthChange, ProcessState};
pub(super) use residency::{ClientLocation, permitted, permitted_to_anybody, receiving};

/// The state of all components and its history.
#[derive(Debug, Default)]
pub(super) struct GroundTruth {
    parts: BTreeMap<Component, ComponentFaults>,
    /// When the last fault started.
    last_started: Option<Duration>,
    /// When the last fault ended.
    last_ended: Option<Duration>,
    /// The process of every node.
    lives: BTreeMap<String, ProcessState>,
    /// Every document version that a node had on its disk, with the time of the change.
    documents: BTreeMap<(String, String), Vec<(Duration, Rules)>>,
    /// The request policies in these documents.
    pub(super) gates: GateHistory,
}

/// A component that a fault can affect.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Component {
    /// The link from one node to another.
    Way(String, String),
    /// The backends of a region, for one tenant or for all.
    Backends(String, Option<String>),
    /// A node's geo database.
    Geo(String),
    /// A node's document of a tenant.
    Document(String, String),
    /// An issuer of tokens.
    Issuer(String),
}

impl Component {
    /// Returns the link from one node to another.
    pub(super) fn way(from: &str, to: &str) -> Self {
        Self::Way(from.to_owned(), to.to_owned())
    }
}

#[derive(Debug, Default)]
struct ComponentFaults {
    /// The active faults that affect the component, by number.
    open: BTreeSet<u64>,
    /// When one of them last started or ended.
    last: Duration,
}

/// A version of a tenant's document that a node gets.
pub(super) struct DocumentChange<'c> {
    pub(super) node: &'c str,
    pub(super) tenant: &'c str,
    pub(super) version: u64,
    pub(super) rules: &'c Rules,
    pub(super) at: Duration,
}

impl GroundTruth {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let nodes = scenario.fleet.node_names();
        let documents = nodes.flat_map(|node| {
            let rules = scenario.rules.iter();
            rules.map(move |(tenant, rules)| {
                ((node.clone(), tenant.clone()), vec![(Duration::ZERO, rules.clone())])
            })
        });
        Self { documents: documents.collect(), gates: GateHistory::new(scenario), ..Self::default() }
    }

    /// Marks components as affected by a fault.
    pub(super) fn fault_started(&mut self, parts: &[Component], fault: u64, now: Duration) {
        self.last_started = Some(now);
        for part in parts {
            let wounds = self.parts.entry(part.clone()).or_default();
            wounds.open.insert(fault);
            wounds.last = now;
        }
    }

    /// Marks components as not affected by a fault any more.
    pub(super) fn fault_ended(&mut self, parts: &[Component], fault: u64, now: Duration) {
        self.last_ended = Some(now);
        for part in parts {
            if let Some(wounds) = self.parts.get_mut(part).filter(|wounds| wounds.open.contains(&fault)) {
                wounds.open.remove(&fault);
                wounds.last = now;
            }
        }
    }

    /// Marks a component as repaired although its faults are still active.
    pub(super) fn mark_repaired(&mut self, part: &Component, now: Duration) {
        if let Some(wounds) = self.parts.get_mut(part).filter(|wounds| !wounds.open.is_empty()) {
            wounds.open.clear();
            wounds.last = now;
        }
    }

    /// Returns whether a component has been healthy since the given time.
    pub(super) fn is_sound(&self, part: &Component, since: Option<Duration>) -> bool {
        self.parts
            .get(part)
            .is_none_or(|wounds| wounds.open.is_empty() && since.is_some_and(|since| wounds.last < since))
    }

    /// Returns whether a component is healthy at the moment.
    pub(super) fn is_healthy(&self, part: &Component) -> bool {
        self.parts.get(part).is_none_or(|wounds| wounds.open.is_empty())
    }

    /// Returns whether a node's process has been healthy since the given time.
    pub(super) fn is_node_sound(&self, node: &str, since: Option<Duration>) -> bool {
        self.life(node).is_none_or(|life| life.is_sound(since))
    }

    /// Returns whether a node's process is healthy at the moment.
    pub(super) fn is_node_healthy(&self, node: &str) -> bool {
        self.life(node).is_none_or(ProcessState::is_well)
    }

    /// Returns whether any link is affected by a fault at the moment.
    pub(super) fn is_any_link_affected(&self) -> bool {
        self.parts.iter().any(|(part, wounds)| matches!(part, Component::Way(..)) && !wounds.open.is_empty())
    }

    /// Returns when the last fault started and when the last one ended.
    pub(super) fn last_changes(&self) -> (Option<Duration>, Option<Duration>) {
        (self.last_started, self.last_ended)
    }

    /// Applies a change to a node's process.
    pub(super) fn update_process<R>(
        &mut self,
        node: &str,
        now: Duration,
        what: impl FnOnce(&mut ProcessState) -> R,
    ) -> R {
        let life = self.lives.entry(node.to_owned()).or_default();
        let was_well = life.is_well();
        let became = what(life);
        match life.turn(was_well, now) {
            Some(HealthChange::Ill) => self.last_started = Some(now),
            Some(HealthChange::Well) => self.last_ended = Some(now),
            None => {}
        }
        became
    }

    /// Returns the state of a node's process, or `None` if it has never changed.
    pub(super) fn life(&self, node: &str) -> Option<&ProcessState> {
        self.lives.get(node)
    }

    /// Returns whether a node can respond: it is running and not stalled.
    pub(super) fn can_respond(&self, node: &str) -> bool {
        self.life(node).is_none_or(|life| life.runs() && !life.stands_still())
    }

    /// Returns since when a node has been draining.
    pub(super) fn draining_since(&self, node: &str) -> Option<Duration> {
        self.life(node)?.draining_since()
    }

    /// Returns the latest time from which a node has been running for `time` until `at`.
    pub(super) fn had(&self, node: &str, time: Duration, at: Duration) -> Duration {
        self.life(node).map_or(at.saturating_sub(time), |life| life.had(time, at))
    }

    /// Records that a node has another document of a tenant on its disk.
    pub(super) fn document_replaced(&mut self, change: &DocumentChange<'_>) {
        self.set_rules(change.node, change.tenant, change.rules.clone(), change.at);
        self.gates.set(change);
    }

    fn set_rules(&mut self, node: &str, tenant: &str, rules: Rules, now: Duration) {
        self.documents.entry((node.to_owned(), tenant.to_owned())).or_default().push((now, rules));
    }

    /// Records that a node uses another version of a tenant's document, which may not work.
    pub(super) fn document_changed(&mut self, change: &DocumentChange<'_>, works: bool) {
        let part = Component::Document(change.node.to_owned(), change.tenant.to_owned());
        let faults = self.parts.entry(part).or_default();
        faults.last = change.at;
        if works {
            faults.open.remove(&BROKEN_DOCUMENT);
        } else {
            faults.open.insert(BROKEN_DOCUMENT);
        }
        self.document_replaced(change);
    }

    /// Returns every document of a tenant that a node may have applied since the given time.
    pub(super) fn rules_since(&self, node: &str, tenant: &str, since: Duration) -> Vec<&Rules> {
        let Some(known) = self.documents.get(&(node.to_owned(), tenant.to_owned())) else {
            return Vec::new();
        };
        let old = known.iter().rposition(|(at, _)| *at <= since).unwrap_or(0);
        known[old..].iter().map(|(_, rules)| rules).collect()
    }
}

/// The number of the fault that lasts while a node uses a document that does not work.
const BROKEN_DOCUMENT: u64 = u64::MAX;

/// Returns the components that a fault affects while it is active.
pub(super) fn parts_of(fault: &Fault) -> Vec<Component> {
    match fault {
        Fault::Cut { from, to } | Fault::Link { from, to, .. } => ways(from, to),
        Fault::Partition { groups } => ways_between(groups),
        Fault::Backends { regions, tenant, .. } => {
            regions.iter().map(|region| Component::Backends(region.clone(), tenant.clone())).collect()
        }
        Fault::Geo { nodes, .. } => nodes.iter().cloned().map(Component::Geo).collect(),
        Fault::Document { nodes, tenant, .. } => {
            nodes.iter().map(|node| Component::Document(node.clone(), tenant.clone())).collect()
        }
        Fault::Issuer { issuer, how: IssuerFault::Down | IssuerFault::Slow { .. } } => vec![Component::Issuer(issuer.clone())],
        // The state of a node's process determines whether the node is affected. Drifting clocks and
        // wrong names may have no effect: routing compares no clocks, and only a node that knows no peers
        // needs names.
        Fault::Crash { .. }
        | Fault::Stall { .. }
        | Fault::Drain { .. }
        | Fault::Upgrade { .. }
        | Fault::Clock { .. }
        | Fault::Names { .. }
        | Fault::Hold { .. }
        | Fault::Move { .. }
        | Fault::Failover { .. }
        // A cordoned node still serves what no other can.
        | Fault::Cordon { .. }
        | Fault::Dial { .. }
        // It is never active: see `ways_across_nat`.
        | Fault::Nat { .. }
        // A rotation is part of normal operation.
        | Fault::Issuer { .. }
        // Each node is affected when it uses the new document.
        | Fault::Publish { .. } => Vec::new(),
    }
}

/// Returns the links that pass the router of a region behind NAT, which its faults affect for a moment.
pub(super) fn ways_across_nat(fleet: &FleetPlan, region: &str) -> Vec<Component> {
    let inside = fleet.region(region).into_iter().flat_map(RegionPlan::node_names).collect();
    let outside = fleet.public_regions().flat_map(RegionPlan::node_names).collect();
    ways_between(&[inside, outside])
}

/// Returns the links from some nodes to others.
fn ways(from: &[String], to: &[String]) -> Vec<Component> {
    let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (from, to)));
    pairs.filter(|(from, to)| from != to).map(|(from, to)| Component::way(from, to)).collect()
}

/// Returns the links between nodes of different groups, in both directions.
fn ways_between(groups: &[Vec<String>]) -> Vec<Component> {
    let pairs = groups.iter().flat_map(|one| groups.iter().map(move |other| (one, other)));
    pairs.filter(|(one, other)| one != other).flat_map(|(one, other)| ways(one, other)).collect()
}

#[cfg(test)]
mod tests;
