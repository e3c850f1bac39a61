//! Decides how far a change is rolled out: to one node, then to one node of each region, then to all.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;
use graticule_node_base::RegionSet;
use graticule_node_policy::document::LoadedDocuments;
use graticule_node_policy::policy::{NamedPools, TenantId};

use super::catalogue::{Catalogue, ChangeRecord};
use super::entry::{Scope, Stage};
use super::permission::versions;

mod observed;
mod report;
mod trial;

use observed::{FAILURES_MIN, Observed, Outcomes};
pub use report::{ChangeReport, TenantReport};
use trial::Verdict;
pub use trial::{MoveCheck, Trial, moving_tenants};

/// The rollouts that the leader conducts.
#[derive(Debug)]
pub struct Rollouts {
    /// How long a stage has to last without a complaint.
    stage_time: Duration,
    by_change: BTreeMap<u64, Rollout>,
}

/// What the leader does next about a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStep {
    /// Puts it into force on more nodes.
    Stage(Stage),
    /// Ends the rollout because of this complaint.
    Halt { change: u64, reason: String },
}

#[derive(Debug, Default)]
struct Rollout {
    /// The regions that can serve its tenants.
    regions: BTreeSet<RegionName>,
    /// When the leader began to observe the current stage.
    since: Moment,
    /// The nodes of the current stage.
    stage: Vec<NodeName>,
    nodes: BTreeMap<NodeName, Observed>,
    /// Whether failed requests are only reported.
    is_restriction: bool,
    /// The first failures of such a change.
    failures: Option<String>,
    /// `None` unless it is a move.
    trial: Option<Trial>,
    /// Since when requests fail that have yet to be compared with those of other nodes.
    suspected_since: Option<Moment>,
    /// The positions of the tenants whose requests also fail without the change.
    excused: BTreeSet<usize>,
}

/// A node that can receive requests, with its region.
type LiveNode = (NodeName, RegionName);

/// Returns the regions that can serve the tenants of a change according to the new documents, and its trial if it is a move.
pub fn examine_change(catalogue: &Catalogue, change: u64) -> (BTreeSet<RegionName>, Option<Trial>) {
    let revisions = catalogue.candidates(change);
    let [before, Some(LoadedDocuments { policy, .. })] = versions(catalogue, &revisions) else {
        return (BTreeSet::new(), None);
    };
    let is_changed = |shared: &&NamedPools| {
        let old = before.as_ref().and_then(|before| before.policy.fleet.shared_pool(&shared.name));
        old.is_none_or(|old| old.pools != shared.pools)
    };
    let of_shared_pools = policy.fleet.pools.iter().filter(is_changed).map(|shared| shared.regions);
    let of_tenants = policy.tenants.iter().map(|tenant| tenant.served_in());
    let served = of_tenants.chain(of_shared_pools).fold(RegionSet::EMPTY, RegionSet::union);
    let regions =
        served.iter().filter_map(|region| Some(policy.fleet.region(region)?.name.clone())).collect();
    (regions, before.as_ref().and_then(|before| Trial::between(&before.policy, &policy, &revisions)))
}

impl Rollouts {
    /// Conducts rollouts whose stages each have to last `stage_time` without a complaint.
    pub fn new(stage_time: Duration) -> Self {
        Self { stage_time, by_change: BTreeMap::new() }
    }

    /// Returns whether [`Rollouts::begin`] was called for a change.
    pub fn is_known(&self, change: u64) -> bool {
        self.by_change.contains_key(&change)
    }

    /// Begins to conduct a change. `regions` are those of [`examine_change`].
    pub fn begin(&mut self, change: u64, regions: BTreeSet<RegionName>, now: Moment) {
        self.by_change.insert(change, Rollout { regions, since: now, ..Rollout::default() });
    }

    /// Lets a change that has begun continue if requests fail, because it is a [restriction](super::is_restriction).
    pub fn tolerate_failures(&mut self, change: u64) {
        if let Some(rollout) = self.by_change.get_mut(&change) {
            rollout.is_restriction = true;
        }
    }

    /// Conducts a change that has begun as a move, whose only stage is its trial. Once the old regions have it, they refuse
    /// the requests of every node that has not. One that `is_forced` goes on whatever its trial shows.
    pub fn conduct_move(&mut self, change: u64, trial: Trial, is_forced: bool) {
        if let Some(rollout) = self.by_change.get_mut(&change) {
            rollout.is_restriction |= is_forced;
            rollout.trial = Some(if is_forced { trial.forced() } else { trial });
        }
    }

    /// Tells the moves which nodes may be serving clients, also those that are not `live`.
    pub fn handle_members(&mut self, known: &[(NodeName, RegionName)], live: &[(NodeName, RegionName)]) {
        for trial in self.by_change.values_mut().filter_map(|rollout| rollout.trial.as_mut()) {
            trial.handle_members(known, live);
        }
    }

    /// Returns the nodes to ask now whether a move may end, each with the tenants whose backends it has to reach.
    pub fn due_checks(
        &self,
        change: u64,
        live: &[(NodeName, RegionName)],
    ) -> Vec<(NodeName, BTreeSet<TenantId>)> {
        let Some(Rollout { trial: Some(trial), stage, .. }) = self.by_change.get(&change) else {
            return Vec::new();
        };
        let arrivals = |node: &NodeName| {
            let (_, region) = live.iter().find(|(name, _)| name == node && stage.contains(node))?;
            trial.arrivals(region).cloned()
        };
        let unconfirmed = trial.unconfirmed(stage).into_iter();
        unconfirmed.map(|node| (node.clone(), arrivals(node).unwrap_or_default())).collect()
    }

    /// Takes the answer to one of the [`due_checks`](Self::due_checks).
    pub fn handle_check(&mut self, change: u64, node: NodeName, check: MoveCheck) {
        if let Some(Rollout { trial: Some(trial), .. }) = self.by_change.get_mut(&change) {
            trial.handle_check(node, check);
        }
    }

    /// Adds a node's report about a change.
    pub fn report(&mut self, change: u64, node: NodeName, report: ChangeReport, now: Moment) {
        let Some(rollout) = self.by_change.get_mut(&change) else { return };
        rollout.nodes.entry(node).or_default().add(report, now);
    }

    /// Returns the next step of each change that is being rolled out, if one is due. `live` are the nodes
    /// that can receive requests, with their regions.
    pub fn next(
        &mut self,
        catalogue: &Catalogue,
        live: &[(NodeName, RegionName)],
        now: Moment,
    ) -> Vec<RolloutStep> {
        let rolling: Vec<_> = catalogue.changes().filter(|change| change.state.is_rolling()).collect();
        self.by_change.retain(|index, _| rolling.iter().any(|change| change.index == *index));
        rolling
            .into_iter()
            .filter_map(|change| {
                self.by_change.get_mut(&change.index)?.step(change, live, self.stage_time, now)
            })
            .collect()
    }
}

impl Rollout {
    fn step(
        &mut self,
        change: &ChangeRecord,
        live: &[LiveNode],
        stage_time: Duration,
        now: Moment,
    ) -> Option<RolloutStep> {
        if self.stage != change.state.nodes() {
            self.since = now;
            self.stage = change.state.nodes().to_vec();
        }
        if !self.stage.is_empty() {
            self.nodes.values_mut().for_each(Observed::begin_stages);
        }
        let mut reason = self.halt_reason(now);
        let failures = self.lost_backends().or_else(|| self.failed_requests(now));
        if self.is_restriction {
            self.failures = self.failures.take().or(failures);
        } else {
            reason = reason.or(failures);
        }
        if let Some(reason) = reason {
            return Some(RolloutStep::Halt { change: change.index, reason });
        }
        // Writes wait during the stage of a move, so only other documents are given time to show their faults.
        let is_only_move = self.trial.as_ref().is_some_and(Trial::is_whole_change);
        let stage_time = if is_only_move { Duration::ZERO } else { stage_time };
        let is_undecided = self.suspected_since.is_some() && self.failures.is_none();
        if is_undecided || !self.has_passed(live, stage_time, now) {
            return None;
        }
        let scope = match self.judge_move(live, now) {
            Verdict::Passed => self.next_scope(live)?,
            Verdict::Pending => return None,
            Verdict::Failed(reason) => return Some(RolloutStep::Halt { change: change.index, reason }),
        };
        let failures = self.failures.clone();
        let is_move = self.trial.is_some().then_some(true);
        Some(RolloutStep::Stage(Stage {
            change: change.index,
            scope,
            requests: self.requests(),
            failures,
            is_move,
        }))
    }

    /// Decides whether the old and new regions of a move permit its next stage. Other changes always pass.
    fn judge_move(&mut self, live: &[LiveNode], now: Moment) -> Verdict {
        let Some(trial) = &mut self.trial else { return Verdict::Passed };
        if !self.stage.is_empty() {
            return trial.verdict(&self.stage, now);
        }
        let region = |(_, region): &LiveNode| region.clone();
        let reporting = live.iter().filter(|(node, _)| self.nodes.contains_key(node));
        let obstacle = trial.obstacle(&reporting.map(region).collect()).or_else(|| trial.absent_writer(live));
        let Some(obstacle) = obstacle else { return Verdict::Passed };
        let may_yet_report = trial.obstacle(&live.iter().map(region).collect()).is_none();
        let time = if may_yet_report { SURVEY_TIME_MAX } else { RECONNECT_TIME_MAX };
        if now.since(self.since) < time { Verdict::Pending } else { Verdict::Failed(obstacle) }
    }

    /// Names a node of the stage whose backends have become unusable. Other regions may serve the requests as long as
    /// they have the previous documents.
    fn lost_backends(&self) -> Option<String> {
        let has_lost = |observed: &Observed| (0..observed.tenants()).any(|at| observed.has_lost_backends(at));
        let node = self.stage.iter().find(|node| self.nodes.get(*node).is_some_and(has_lost))?;
        Some(format!("{node}: no backend in its region is usable since the change"))
    }

    /// Returns the failures at a node of the stage that nodes without the change do not have.
    fn failed_requests(&mut self, now: Moment) -> Option<String> {
        let suspected_since = self.suspected_since.take().unwrap_or(now);
        for (node, observed) in self.nodes.iter().filter(|(node, _)| self.stage.contains(node)) {
            for (at, failing) in (0..observed.tenants()).filter_map(|at| Some((at, observed.failing(at)?))) {
                let others = self.nodes.iter().filter(|(other, _)| *other != node);
                let unchanged =
                    others.map(|(_, other)| other.unchanged(at)).fold(Outcomes::default(), Outcomes::plus);
                if self.excused.contains(&at) || failing.is_shared_by(unchanged) {
                    // Later stages leave no node to compare with.
                    self.excused.extend((unchanged.failures >= FAILURES_MIN).then_some(at));
                } else if unchanged.requests == 0 || now.since(suspected_since) >= COMPARISON_TIME {
                    return Some(format!("{node}: {failing}"));
                } else {
                    self.suspected_since = Some(suspected_since);
                }
            }
        }
        None
    }

    /// Returns the first complaint about a node of the stage, with the name of the node.
    fn halt_reason(&self, now: Moment) -> Option<String> {
        self.stage.iter().find_map(|node| Some(format!("{node}: {}", self.complaint(node, now)?)))
    }

    /// Returns why a node of the stage does not use the change, or that it is silent.
    fn complaint(&self, node: &NodeName, now: Moment) -> Option<String> {
        let observed = self.nodes.get(node);
        if let Some(refusal) = observed.and_then(Observed::refusal) {
            return Some(refusal.to_owned());
        }
        let is_late = now.since(self.since) >= SILENCE_MAX;
        let seconds = SILENCE_MAX.as_secs();
        match observed.filter(|observed| observed.active.is_some()) {
            None if is_late => {
                Some(format!("the node does not use the change after {seconds} s; see its log"))
            }
            Some(observed) if is_late && now.since(observed.reported_at) >= SILENCE_MAX => {
                Some(format!("the node has not responded for {seconds} s"))
            }
            _ => None,
        }
    }

    /// Returns whether all nodes of the stage have used the change for long enough.
    fn has_passed(&self, live: &[LiveNode], stage_time: Duration, now: Moment) -> bool {
        if self.stage.is_empty() {
            // Gives the nodes time to report how much traffic they have.
            let time = if self.awaits_serving_region(live) { SURVEY_TIME_MAX } else { SURVEY_TIME };
            return now.since(self.since) >= time;
        }
        let has_passed = |node: &NodeName| {
            let active = self.nodes.get(node).and_then(|observed| observed.active);
            let is_live = live.iter().any(|(name, _)| name == node);
            is_live && active.is_some_and(|active| now.since(active) >= stage_time)
        };
        now.since(self.since) >= stage_time && self.stage.iter().all(has_passed)
    }

    /// Returns whether regions that serve the tenants have live nodes, of which none has reported yet. Another node cannot
    /// test the change, and in a region that a tenant leaves, it would refuse the requests of all others.
    fn awaits_serving_region(&self, live: &[LiveNode]) -> bool {
        let mut serving = live.iter().filter(|(_, region)| self.regions.contains(region)).peekable();
        serving.peek().is_some() && !serving.any(|(node, _)| self.nodes.contains_key(node))
    }

    /// Returns the nodes of the next stage. Nodes that have not reported anything take no part in the history.
    fn next_scope(&self, live: &[LiveNode]) -> Option<Scope> {
        let live: Vec<_> = live.iter().filter(|(node, _)| self.nodes.contains_key(node)).collect();
        if self.stage.is_empty() {
            let is_destination = |(_, region): &&LiveNode| {
                self.regions.contains(region)
                    && self.trial.as_ref().is_some_and(|trial| trial.may_run_in(region))
            };
            let destinations: Vec<_> = live.iter().copied().filter(is_destination).collect();
            let nodes = self.nodes_of_missing_regions(&destinations);
            return Some(Scope::Nodes(if nodes.is_empty() { vec![self.first_node(&live)?] } else { nodes }));
        }
        let added = self.nodes_of_missing_regions(&live);
        Some(if added.is_empty() || self.trial.is_some() {
            Scope::All
        } else {
            Scope::Nodes([self.stage.as_slice(), &added].concat())
        })
    }

    /// Prefers a region with a pool: others would relay the requests to nodes with the previous documents.
    fn first_node(&self, live: &[&LiveNode]) -> Option<NodeName> {
        let in_pool_regions = live.iter().copied().filter(|(_, region)| self.regions.contains(region));
        self.busiest(in_pool_regions).or_else(|| self.busiest(live.iter().copied()))
    }

    /// Returns the busiest node of each region that has no live node in the stage.
    fn nodes_of_missing_regions(&self, live: &[&LiveNode]) -> Vec<NodeName> {
        let regions: BTreeSet<_> = live.iter().map(|(_, region)| region).collect();
        let is_staged =
            |region: &RegionName| live.iter().any(|(node, of)| of == region && self.stage.contains(node));
        let missing = regions.into_iter().filter(|region| !is_staged(region));
        missing
            .filter_map(|region| self.busiest(live.iter().copied().filter(|(_, of)| of == region)))
            .collect()
    }

    /// Returns the node with the most requests for the tenants; of two equally busy nodes, the first by name.
    fn busiest<'n>(&self, among: impl Iterator<Item = &'n LiveNode>) -> Option<NodeName> {
        let traffic = |node: &NodeName| self.nodes.get(node).map_or(0, Observed::all_requests);
        among.map(|(node, _)| node).max_by_key(|node| (traffic(node), Reverse(*node))).cloned()
    }

    /// Returns the number of requests that have used the change.
    fn requests(&self) -> u64 {
        self.nodes.values().map(Observed::requests_with_change).sum()
    }
}

/// How long a node of the stage may be silent, or take to use the change. Some never do, for example because
/// they refuse a signature.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long nodes without the change get to report the same failures.
const COMPARISON_TIME: Duration = Duration::from_millis(1_500);
/// How long the leader collects reports before it selects the first node.
const SURVEY_TIME: Duration = Duration::from_secs(2);
/// How long it waits for the first report from a region that serves the tenants. Nodes without a history send none.
const SURVEY_TIME_MAX: Duration = Duration::from_secs(20);
/// How long a move waits for a destination without a live node, whose tunnel may only have been interrupted.
const RECONNECT_TIME_MAX: Duration = Duration::from_secs(8);

#[cfg(test)]
mod tests;
