//! Finds out where a request can go after an attempt has failed, or while its only region is suspect.

use std::rc::Rc;

use graticule_node_base::RegionIndex;
use graticule_node_mesh::mesh::{SUSPECT_WAIT_MAX, TenantLookup};
use graticule_node_policy::policy::Tenant;
use graticule_node_routing::decide::{Decision, Rationale, Snapshot, awaited_until, decide};
use graticule_node_routing::retry::{Alternative, Attempt, Cost, Step, Target};
use tokio::time::{Instant, timeout_at};

use super::{Pending, Sent};
use crate::gateway::SharedSnapshot;

impl Pending {
    /// Returns the step that follows an attempt, and excludes what has failed from the next decision.
    pub(super) fn next_step(
        &mut self,
        snapshot: &Snapshot,
        decision: Decision,
        sent: &Sent,
    ) -> Step<Alternative> {
        let (target, tenant, region) = match decision {
            Decision::Local { tenant, .. } => (Target::Pool, tenant, snapshot.here.region),
            Decision::Relay { tenant, region } => (Target::Node, tenant, region),
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => return Step::Stop,
        };
        let attempt = Attempt {
            target,
            outcome: sent.as_ref().map(|response| response.status().as_u16()).map_err(|failure| *failure),
            replay: self.body.replay(self.facts.request.method.is_idempotent()),
        };
        let owner = snapshot.policy.tenant(tenant);
        let budget = snapshot.pools.of(tenant).map(|pools| &*pools.budget);
        let mut retries = self.retries;
        let step = retries.handle_outcome(&attempt, budget, |alternative, cost| {
            // The next decision finds the alternative, if any. It must be known before only if the retry
            // is paid for.
            let is_possible = cost == Cost::Free
                || alternative == Alternative::OtherNode
                    && owner.is_some_and(|owner| self.has_other_node(owner, region))
                || self.has_other_region(region);
            is_possible.then_some(alternative)
        });
        self.retries = retries;
        if let Step::Retry { to, .. } = step {
            self.end_attempt(target);
            if to != Alternative::OtherNode {
                self.tried.insert(region);
            }
        }
        step
    }

    /// Returns until when a request without a usable region waits for a suspect node; `None` if it is refused now.
    pub(super) fn suspect_awaited_until(
        &mut self,
        snapshot: &Snapshot,
        rationale: &Rationale,
    ) -> Option<Instant> {
        let tenant = snapshot.policy.tenant(rationale.tenant?)?;
        let moment = self.gateway.world.clock.now();
        let awaited_until = awaited_until(snapshot, &self.request(self.tried), &self.tried_peers, moment)?;
        let now = Instant::now();
        let wait_max =
            tenant.limits.request_timeout.map_or(SUSPECT_WAIT_MAX, |timeout| timeout.min(SUSPECT_WAIT_MAX));
        let own_limit = *self.waiting_since.get_or_insert(now) + wait_max;
        let until = own_limit.min(now + awaited_until.since(moment));
        Some(self.deadline.map_or(until, |deadline| deadline.min(until))).filter(|until| *until > now)
    }

    /// Waits until `snapshot` has been replaced, at most `until`.
    pub(super) async fn next_snapshot(&self, snapshot: &SharedSnapshot, until: Instant) {
        let mut published = self.gateway.shared.published();
        if Rc::ptr_eq(snapshot, &self.gateway.snapshot()) {
            // Either way, the next decision shows whether the node is back.
            let _ = timeout_at(until, published.changed()).await;
        }
    }

    /// Releases what a failed attempt holds.
    fn end_attempt(&self, target: Target) {
        self.body.end_reader();
        if target == Target::Pool {
            self.account.slot().leave_pool();
        }
    }

    /// Returns whether `region` currently has a node that can serve the request and that it was not sent
    /// to.
    pub(super) fn has_other_node(&self, owner: &Tenant, region: RegionIndex) -> bool {
        let snapshot = self.gateway.snapshot();
        let sought = TenantLookup::new(&owner.id);
        snapshot.mesh.regions.get(region.position()).is_some_and(|state| {
            let mut peers = state.peers.iter().filter(|peer| peer.can_serve(&sought));
            peers.any(|peer| !self.tried_peers.contains(&peer.id))
        })
    }

    /// Returns whether the request could currently be sent to a region other than `region`.
    pub(super) fn has_other_region(&self, region: RegionIndex) -> bool {
        let mut tried = self.tried;
        tried.insert(region);
        let decided = decide(&self.gateway.snapshot(), &self.request(tried));
        !matches!(decided.decision, Decision::Refuse(_))
    }
}
