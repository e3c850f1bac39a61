//! The only stage of a change that moves tenants: nodes of the new regions try it, while the old regions keep
//! their rules and their data. So it can always be rolled back.
//!
//! Meanwhile all nodes hold the writes of those tenants, and the new regions copy their keys. The stage ends when the old
//! regions have confirmed that no write is in flight, so that none reaches them after the first has reached a new one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::Moment;
use graticule_node_policy::document::changes::{Move, MovingTenants};
use graticule_node_policy::policy::{Policy, TenantId};

use crate::history::catalogue::Catalogue;
use crate::history::document_path::DocumentPath;
use crate::history::entry::Revision;
use crate::history::permission::versions;
use crate::history::signer_rights::{RejectedDocument, SignerRights};

/// The moves of one change, and what their regions have said.
#[derive(Debug, Default)]
pub struct Trial {
    /// One move for each distinct set of destinations.
    moves: BTreeMap<BTreeSet<RegionName>, Move>,
    /// The regions that some tenant leaves.
    left: BTreeSet<RegionName>,
    /// The regions in which writes have to end.
    origins: BTreeSet<RegionName>,
    /// The nodes of those regions.
    writers: Vec<(NodeName, RegionName)>,
    /// The tenants whose backends are checked in each destination.
    arrivals: BTreeMap<RegionName, BTreeSet<TenantId>>,
    /// The documents of the change that move no tenant.
    other_documents: BTreeSet<DocumentPath>,
    is_forced: bool,
    /// When the stage has passed, apart from the checks.
    checking_since: Option<Moment>,
    checks: BTreeMap<NodeName, MoveCheck>,
}

/// What a node says about a move.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MoveCheck {
    /// It holds the writes, has none in flight, and has the keys and backends that it needs.
    Ready,
    /// Why it is not ready yet.
    Waiting(String),
    /// Why it cannot serve a tenant that arrives.
    Unable(String),
}

pub(super) enum Verdict {
    Passed,
    Pending,
    Failed(String),
}

/// Returns the tenants that a change moves while it is being rolled out. Keys follow them, so there are none unless this
/// node accepts the signatures of their documents. `rejected` are the versions in force that it does not accept.
pub fn moving_tenants(
    catalogue: &Catalogue,
    change: u64,
    rights: &SignerRights,
    rejected: &[RejectedDocument],
) -> Option<MovingTenants> {
    let revisions = catalogue.candidates(change);
    let [Some(before), Some(after)] = versions(catalogue, &revisions) else { return None };
    let tenants: BTreeMap<_, _> =
        Move::between(&before.policy, &after.policy).map(|found| (found.tenant.to_string(), found)).collect();
    let is_accepted = revisions.iter().all(|revision| rights.check(&revision.document).is_ok())
        && rejected.iter().all(|other| other.path.tenant_id().is_some_and(|id| !tenants.contains_key(id)));
    is_accepted.then(|| Arc::new(tenants))
}

impl Trial {
    /// The maximum number of tenants whose backends are checked in one region.
    pub const TENANTS_MAX: usize = 64;

    /// Returns `None` unless a tenant moves.
    pub(super) fn between(before: &Policy, after: &Policy, revisions: &[Revision]) -> Option<Self> {
        let other_documents = revisions.iter().map(|revision| revision.document.path.clone()).collect();
        let mut trial = Self { other_documents, ..Self::default() };
        for found in Move::between(before, after) {
            trial.left.extend(found.left.iter().cloned());
            trial.origins.extend(found.origins.iter().cloned());
            for region in &found.destinations {
                let tenants = trial.arrivals.entry(region.clone()).or_default();
                if tenants.len() < Self::TENANTS_MAX {
                    tenants.insert(found.tenant.clone());
                }
            }
            trial.other_documents.remove(&DocumentPath::tenant(&found.tenant));
            let tenant = after.tenant_by_id(&found.tenant).and_then(|index| after.tenant(index));
            if let Some(plan) = tenant.and_then(|tenant| tenant.plan.as_ref()) {
                trial.other_documents.remove(&DocumentPath::plan(plan));
            }
            trial.moves.entry(found.destinations.clone()).or_insert(found);
        }
        (!trial.moves.is_empty()).then_some(trial)
    }

    /// Checks no destination, and waits for writes and keys only at live nodes and for a limited time.
    pub(super) fn forced(self) -> Self {
        Self { is_forced: true, moves: BTreeMap::new(), arrivals: BTreeMap::new(), ..self }
    }

    /// Returns whether every document of the change moves a tenant.
    pub(super) fn is_whole_change(&self) -> bool {
        self.other_documents.is_empty()
    }

    /// A node deletes the data of a tenant that leaves its region as soon as it has the change.
    pub(super) fn may_run_in(&self, region: &RegionName) -> bool {
        !self.left.contains(region)
    }

    pub(super) fn arrivals(&self, region: &RegionName) -> Option<&BTreeSet<TenantId>> {
        self.arrivals.get(region)
    }

    pub(super) fn handle_members(
        &mut self,
        known: &[(NodeName, RegionName)],
        live: &[(NodeName, RegionName)],
    ) {
        let members = if self.is_forced { live } else { known };
        self.writers = members.iter().filter(|(_, region)| self.origins.contains(region)).cloned().collect();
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

    /// Names a node that could not confirm the hold. It may only be cut off, or start while it is.
    pub(super) fn absent_writer(&self, live: &[(NodeName, RegionName)]) -> Option<String> {
        let (node, region) = self.writers.iter().find(|writer| !live.contains(writer))?;
        Some(format!(
            "`{node}` does not respond, and might go on accepting writes in `{region}`; start it, run \
             `graticule forget {node}` if it is gone, or force the change, which can lose the keys of its certificates"
        ))
    }

    /// Returns the nodes of the stage and of the old regions that have yet to confirm, once that is due.
    pub(super) fn unconfirmed<'t>(&'t self, stage: &'t [NodeName]) -> BTreeSet<&'t NodeName> {
        let nodes = stage.iter().chain(self.writers.iter().map(|(node, _)| node));
        let is_due = |node: &&NodeName| {
            self.checking_since.is_some() && self.checks.get(*node) != Some(&MoveCheck::Ready)
        };
        nodes.filter(is_due).collect()
    }

    pub(super) fn handle_check(&mut self, node: NodeName, check: MoveCheck) {
        self.checks.insert(node, check);
    }

    /// Judges a stage that has passed otherwise.
    pub(super) fn verdict(&mut self, stage: &[NodeName], now: Moment) -> Verdict {
        let waited = now.since(*self.checking_since.get_or_insert(now));
        let mut verdict = Verdict::Passed;
        for node in self.unconfirmed(stage) {
            let (obstacle, time) = match self.checks.get(node) {
                Some(MoveCheck::Unable(obstacle)) => (obstacle.as_str(), CHECK_TIME_MAX),
                Some(MoveCheck::Waiting(obstacle)) => (obstacle.as_str(), WAIT_MAX),
                Some(MoveCheck::Ready) | None => ("it has not confirmed the move", WAIT_MAX),
            };
            if waited < time {
                verdict = Verdict::Pending;
            } else if !self.is_forced {
                return Verdict::Failed(format!("{node}: {obstacle}; {ADVICE}"));
            }
        }
        verdict
    }
}

const ADVICE: &str = "repair that and repeat the change, or force it";
/// For how long a failed check of backends is repeated.
const CHECK_TIME_MAX: Duration = Duration::from_secs(5);
/// Longer than workers let a write go on during a hold, and shorter than edges let one wait.
const WAIT_MAX: Duration = Duration::from_secs(20);
