//! The only stage of a change that moves tenants: nodes of the new regions try it, while the old regions keep
//! their rules and their data. So it can always be rolled back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_policy::document::changes::Move;
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_shared::Moment;

/// The moves of one change, and what their destinations have said.
#[derive(Debug, Default)]
pub struct Trial {
    /// One move for each distinct set of destinations.
    moves: BTreeMap<BTreeSet<RegionName>, Move>,
    /// The regions that some tenant leaves.
    left: BTreeSet<RegionName>,
    /// The tenants whose backends are checked in each destination.
    arrivals: BTreeMap<RegionName, BTreeSet<TenantId>>,
    /// When the stage has passed, apart from those checks.
    checking_since: Option<Moment>,
    /// Why a node cannot serve its tenants; `None` if it can.
    obstacles: BTreeMap<NodeName, Option<String>>,
}

pub(super) enum Verdict {
    Passed,
    Pending,
    Failed(String),
}

impl Trial {
    /// The maximum number of tenants whose backends are checked in one region.
    pub const TENANTS_MAX: usize = 64;

    /// Returns `None` unless a tenant moves.
    pub(super) fn between(before: &Policy, after: &Policy) -> Option<Self> {
        let mut trial = Self::default();
        for found in Move::between(before, after) {
            trial.left.extend(found.left.iter().cloned());
            for region in &found.destinations {
                let tenants = trial.arrivals.entry(region.clone()).or_default();
                if tenants.len() < Self::TENANTS_MAX {
                    tenants.insert(found.tenant.clone());
                }
            }
            trial.moves.entry(found.destinations.clone()).or_insert(found);
        }
        (!trial.moves.is_empty()).then_some(trial)
    }

    /// A node deletes the data of a tenant that leaves its region as soon as it has the change.
    pub(super) fn may_run_in(&self, region: &RegionName) -> bool {
        !self.left.contains(region)
    }

    /// Says why the stage cannot begin with nodes of these regions.
    pub(super) fn obstacle(&self, regions: &BTreeSet<RegionName>) -> Option<String> {
        let usable = regions - &self.left;
        let blocked = self.moves.values().find(|found| found.destinations.is_disjoint(&usable))?;
        Some(match blocked.obstacle(regions) {
            Some(obstacle) => format!("{obstacle}; {ADVICE}"),
            None => format!(
                "`{}` moves to a region that another tenant or route leaves; publish one move at a time, or force the change",
                blocked.tenant
            ),
        })
    }

    /// Returns the tenants that a node of the stage has yet to confirm, once that is due.
    pub(super) fn unconfirmed(&self, node: &NodeName, region: &RegionName) -> Option<&BTreeSet<TenantId>> {
        let is_due = self.checking_since.is_some() && self.obstacles.get(node) != Some(&None);
        if is_due { self.arrivals.get(region) } else { None }
    }

    pub(super) fn handle_check(&mut self, node: NodeName, obstacle: Option<String>) {
        self.obstacles.insert(node, obstacle);
    }

    /// Judges a stage that has passed otherwise. By then, health checks and registries have had their time.
    pub(super) fn verdict<'n>(
        &mut self,
        mut stage: impl Iterator<Item = &'n (NodeName, RegionName)>,
        now: Moment,
    ) -> Verdict {
        let since = *self.checking_since.get_or_insert(now);
        let Some((node, _)) = stage.find(|(node, region)| self.unconfirmed(node, region).is_some()) else {
            return Verdict::Passed;
        };
        let (obstacle, time) = match self.obstacles.get(node).and_then(Option::as_deref) {
            Some(obstacle) => (obstacle, CHECK_TIME_MAX),
            None => ("it has not checked its backends", REPLY_TIME_MAX),
        };
        if now.since(since) < time {
            Verdict::Pending
        } else {
            Verdict::Failed(format!("{node}: {obstacle}; {ADVICE}"))
        }
    }
}

const ADVICE: &str = "repair that and repeat the change, or force it";
/// For how long a failed check is repeated.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);
/// How long the first check may take on a busy node.
const REPLY_TIME_MAX: Duration = Duration::from_secs(30);
