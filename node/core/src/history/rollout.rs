//! Decides how far a change is rolled out: to one node, then to one node of each region, then to all.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use minicbor::{Decode, Encode};

use super::catalogue::{Catalogue, ChangeRecord};
use super::document_path::{DocumentKind, DocumentPath};
use super::entry::{Scope, Stage};
use super::signature::SignedDocument;
use crate::Moment;
use crate::RegionSet;
use crate::document::{LoadedDocuments, load};

/// The rollouts that the leader conducts.
#[derive(Debug, Default)]
pub struct Rollouts(BTreeMap<u64, Rollout>);

/// What a node reports about the documents of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct ChangeReport {
    /// Whether the node uses the new documents.
    #[n(0)]
    pub is_active: bool,
    /// Why the node does not accept them, if that is so.
    #[n(1)]
    pub refusal: Option<String>,
    /// The tenants of the change in its order; one element for all of them together if there are more than
    /// [`ChangeReport::TENANTS_MAX`].
    #[n(2)]
    pub tenants: Vec<TenantReport>,
}

/// How the requests of a tenant end. Counters are totals since the start of the node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Encode, Decode)]
pub struct TenantReport {
    /// Requests of clients and of other nodes.
    #[n(0)]
    pub requests: u64,
    /// Those of them that failed: responses with 5xx, except for causes that are no tenant's fault.
    #[n(1)]
    pub failures: u64,
    /// Whether the tenant has pools in the node's region, but no usable backend there.
    #[n(2)]
    pub lacks_backends: bool,
}

impl ChangeReport {
    /// The maximum number of tenants that are reported separately.
    pub const TENANTS_MAX: usize = 256;

    fn requests(&self) -> u64 {
        self.tenants.iter().map(|tenant| tenant.requests).sum()
    }

    fn tenant(&self, at: usize) -> TenantReport {
        self.tenants.get(at).copied().unwrap_or_default()
    }
}

/// What the leader does next about a change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RolloutStep {
    /// Puts it into force on more nodes.
    Stage(Stage),
    /// Ends the rollout because of this complaint.
    Halt {
        /// The change.
        change: u64,
        /// The reason.
        reason: String,
    },
}

#[derive(Debug)]
struct Rollout {
    /// The regions that can serve its tenants.
    regions: BTreeSet<RegionName>,
    /// When the leader began to observe the current stage.
    since: Moment,
    /// The nodes of the current stage.
    stage: Vec<NodeName>,
    nodes: BTreeMap<NodeName, Observed>,
}

/// The reports of one node.
#[derive(Debug, Default)]
struct Observed {
    /// The first report that this leader has received.
    first: Option<ChangeReport>,
    /// The last report before the change was active there, or the first one.
    before: Option<ChangeReport>,
    /// When the change was first reported as active.
    active: Option<Moment>,
    last: ChangeReport,
    /// When the last report was received.
    heard: Moment,
}

/// Returns the regions that can serve the tenants of a change according to the new documents.
pub fn serving_regions(catalogue: &Catalogue, change: u64) -> BTreeSet<RegionName> {
    let new = catalogue.candidates(change);
    let sources = || new.iter().map(|revision| &revision.document);
    let fleet = sources().find(|new| new.path == DocumentPath::fleet());
    let fleet = fleet.or_else(|| catalogue.active(&DocumentPath::fleet())).and_then(SignedDocument::source);
    let tenants = sources().filter(|new| matches!(new.path.kind(), DocumentKind::Tenant(_)));
    let tenants: Vec<_> = tenants.filter_map(SignedDocument::source).collect();
    let Some(Ok(LoadedDocuments { policy, .. })) = fleet.map(|fleet| load(&fleet, &tenants)) else {
        return BTreeSet::new();
    };
    let served =
        policy.tenants.iter().map(|tenant| tenant.served_in()).fold(RegionSet::EMPTY, RegionSet::union);
    served.iter().filter_map(|region| Some(policy.fleet.region(region)?.name.clone())).collect()
}

impl Rollouts {
    /// Returns whether [`Rollouts::begin`] was called for a change.
    pub fn is_known(&self, change: u64) -> bool {
        self.0.contains_key(&change)
    }

    /// Begins to conduct a change. `regions` are its [`serving_regions`].
    pub fn begin(&mut self, change: u64, regions: BTreeSet<RegionName>, now: Moment) {
        self.0.insert(change, Rollout { regions, since: now, stage: Vec::new(), nodes: BTreeMap::new() });
    }

    /// Adds a node's report about a change.
    pub fn report(&mut self, change: u64, node: NodeName, report: ChangeReport, now: Moment) {
        let Some(rollout) = self.0.get_mut(&change) else { return };
        let observed = rollout.nodes.entry(node).or_default();
        if report.is_active {
            observed.active.get_or_insert(now);
        }
        observed.first.get_or_insert_with(|| report.clone());
        // What has failed before this node led is not necessarily due to the change.
        if !report.is_active || observed.before.is_none() {
            observed.before = Some(report.clone());
        }
        (observed.last, observed.heard) = (report, now);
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
        self.0.retain(|index, _| rolling.iter().any(|change| change.index == *index));
        rolling.into_iter().filter_map(|change| self.step(change, live, now)).collect()
    }

    fn step(
        &mut self,
        change: &ChangeRecord,
        live: &[(NodeName, RegionName)],
        now: Moment,
    ) -> Option<RolloutStep> {
        let stage = change.state.nodes().to_vec();
        let rollout = self.0.get_mut(&change.index)?;
        if rollout.stage != stage {
            (rollout.since, rollout.stage) = (now, stage);
        }
        let complaints = rollout.stage.iter().filter_map(|node| Some((node, rollout.complaint(node, now)?)));
        if let Some((node, complaint)) = { complaints }.next() {
            return Some(RolloutStep::Halt { change: change.index, reason: format!("{node}: {complaint}") });
        }
        let is_settled = if rollout.stage.is_empty() {
            // Gives the nodes time to report how much traffic they have.
            now.since(rollout.since) >= SURVEY_TIME
        } else {
            rollout.has_passed(live, now)
        };
        let scope = rollout.next_scope(live).filter(|_| is_settled)?;
        Some(RolloutStep::Stage(Stage { change: change.index, scope, requests: rollout.requests() }))
    }
}

impl Rollout {
    /// Returns why the change is harmful at a node of the stage, or that the node does not use it.
    fn complaint(&self, node: &NodeName, now: Moment) -> Option<String> {
        let observed = self.nodes.get(node);
        if let Some(complaint) = observed.and_then(Observed::complaint) {
            return Some(complaint);
        }
        let is_late = now.since(self.since) >= SILENCE_MAX;
        let seconds = SILENCE_MAX.as_secs();
        match observed.filter(|observed| observed.active.is_some()) {
            None if is_late => {
                Some(format!("the node does not use the change after {seconds} s; see its log"))
            }
            Some(observed) if is_late && now.since(observed.heard) >= SILENCE_MAX => {
                Some(format!("the node has not responded for {seconds} s"))
            }
            _ => None,
        }
    }

    /// Returns whether all nodes of the stage have used the change for long enough.
    fn has_passed(&self, live: &[(NodeName, RegionName)], now: Moment) -> bool {
        let has_passed = |node: &NodeName| {
            let active = self.nodes.get(node).and_then(|observed| observed.active);
            let is_live = live.iter().any(|(name, _)| name == node);
            is_live && active.is_some_and(|active| now.since(active) >= STAGE_TIME)
        };
        now.since(self.since) >= STAGE_TIME && self.stage.iter().all(has_passed)
    }

    /// Returns the nodes of the next stage, preferring those with the most requests for the tenants. The first
    /// node is in a region with a pool: others would relay the requests to nodes with the previous documents.
    /// Nodes that have not reported anything take no part in the history.
    fn next_scope(&self, live: &[(NodeName, RegionName)]) -> Option<Scope> {
        let live: Vec<_> = live.iter().filter(|(node, _)| self.nodes.contains_key(node)).cloned().collect();
        let traffic = |node: &NodeName| self.nodes.get(node).map_or(0, |observed| observed.last.requests());
        let busiest = |among: &mut dyn Iterator<Item = &(NodeName, RegionName)>| {
            // Of two equally busy nodes, the first by name.
            let busiest = among.max_by(|(a, _), (b, _)| traffic(a).cmp(&traffic(b)).then_with(|| b.cmp(a)));
            busiest.map(|(node, _)| node.clone())
        };
        if self.stage.is_empty() {
            let mut in_pool_regions = live.iter().filter(|(_, region)| self.regions.contains(region));
            let first = busiest(&mut in_pool_regions).or_else(|| busiest(&mut live.iter()))?;
            return Some(Scope::Nodes(vec![first]));
        }
        let regions: BTreeSet<_> = live.iter().map(|(_, region)| region).collect();
        let staged =
            |region: &RegionName| live.iter().any(|(node, of)| of == region && self.stage.contains(node));
        let missing = regions.into_iter().filter(|region| !staged(region));
        let added: Vec<_> =
            missing.filter_map(|region| busiest(&mut live.iter().filter(|(_, of)| of == region))).collect();
        let is_last = added.is_empty();
        Some(if is_last { Scope::All } else { Scope::Nodes([self.stage.as_slice(), &added].concat()) })
    }

    /// Returns the number of requests that have used the change.
    fn requests(&self) -> u64 {
        let of = |observed: &Observed| -> u64 {
            (0..observed.last.tenants.len()).map(|at| observed.since_activation(at).0).sum()
        };
        self.nodes.values().map(of).sum()
    }
}

impl Observed {
    /// Returns the requests and failures of a tenant since the change became active.
    fn since_activation(&self, at: usize) -> (u64, u64) {
        if self.active.is_none() {
            return (0, 0);
        }
        let before = self.before.as_ref().map(|before| before.tenant(at)).unwrap_or_default();
        since(self.last.tenant(at), before)
    }

    /// Returns the share of a tenant's requests that failed before the change: during the rollout, or since the
    /// start of the node if that is more.
    fn usual_failures(&self, at: usize) -> f64 {
        let Some(before) = &self.before else { return 0.0 };
        let first = self.first.as_ref().unwrap_or(before).tenant(at);
        let before = before.tenant(at);
        share(since(before, first)).max(share((before.requests, before.failures)))
    }

    /// Returns why the change is harmful at this node, if it is.
    fn complaint(&self) -> Option<String> {
        let tenants = || 0..self.last.tenants.len();
        self.last.refusal.clone().or_else(|| { tenants() }.find_map(|at| self.complaint_of(at)))
    }

    fn complaint_of(&self, at: usize) -> Option<String> {
        let had_backends = self.before.as_ref().is_some_and(|before| !before.tenant(at).lacks_backends);
        if self.active.is_some() && self.last.tenant(at).lacks_backends && had_backends {
            // Other regions may serve the requests as long as they have the previous documents.
            return Some("no backend in its region is usable since the change".to_owned());
        }
        let (requests, failures) = self.since_activation(at);
        let is_worse = share((requests, failures)) > self.usual_failures(at) + FAILURE_SHARE_MAX;
        (failures >= FAILURES_MIN && is_worse)
            .then(|| format!("{failures} of {requests} requests failed since the change"))
    }
}

/// Returns the requests and failures between two reports.
fn since(last: TenantReport, before: TenantReport) -> (u64, u64) {
    (last.requests.saturating_sub(before.requests), last.failures.saturating_sub(before.failures))
}

fn share((requests, failures): (u64, u64)) -> f64 {
    failures as f64 / requests.max(1) as f64
}

/// How long a stage has to last without a complaint.
const STAGE_TIME: Duration = Duration::from_secs(10);
/// How long a node of the stage may be silent, or take to use the change. Some never do, for example because
/// they refuse a signature.
const SILENCE_MAX: Duration = Duration::from_secs(30);
/// How long the leader collects reports before it selects the first node.
const SURVEY_TIME: Duration = Duration::from_secs(2);
/// Fewer failures are no complaint, because single requests always fail.
const FAILURES_MIN: u64 = 5;
/// How much the share of failed requests may rise.
const FAILURE_SHARE_MAX: f64 = 0.05;

#[cfg(test)]
mod tests;
