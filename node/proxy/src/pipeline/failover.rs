//! Routes a request around what it has already tried, and finds out what follows a failed attempt.

use graticule_node_atomics::PeerId;
use graticule_node_base::{Reason, RegionIndex, RegionSet};
use graticule_node_mesh::mesh::{PeerUse, SUSPECT_WAIT_MAX, TenantLookup};
use graticule_node_policy::policy::Tenant;
use graticule_node_routing::decide::{
    Decision, ExplainedDecision, Repeat, Request, Snapshot, awaited_until, decide, peers,
};
use graticule_node_routing::retry::{
    Alternative, Attempt, Cost, Failure, Outcome, Replay, Retries, Step, Target,
};
use smallvec::SmallVec;
use tokio::time::Instant;

use super::AttemptResult;
use super::parse::RequestFacts;
use crate::body::RequestBody;
use crate::gateway::Gateway;

/// The attempts of one request at the edge.
pub(super) struct Failover {
    /// The regions that are not tried again.
    tried_regions: RegionSet,
    /// The regions that have declined the request when it was spilled to them.
    declined: RegionSet,
    /// The response that a read has, while another region is sought for it.
    pub(super) repeat: Option<Repeat>,
    /// The other nodes that the request was sent to.
    tried_peers: SmallVec<[PeerId; 4]>,
    /// The last of them that the request has left for an alternative because it was late, and its region.
    left_peer: Option<(PeerId, RegionIndex)>,
    /// Whether this node's own pool has failed, so that the other nodes of its region take its place.
    has_tried_here: bool,
    /// Whether the request has waited for its tenant's primary.
    was_held: bool,
    /// How often the request has stayed in a region in which a node has found no backend.
    neighbour_retries: u8,
    retries: Retries,
    /// The same number for all decisions about the request.
    random: u32,
    /// When the request began to wait for a suspect node, if it has.
    waiting_since: Option<Instant>,
}

impl Failover {
    pub(super) fn new(random: u32) -> Self {
        Self {
            tried_regions: RegionSet::EMPTY,
            declined: RegionSet::EMPTY,
            repeat: None,
            tried_peers: SmallVec::new(),
            left_peer: None,
            has_tried_here: false,
            was_held: false,
            neighbour_retries: 0,
            retries: Retries::default(),
            random,
            waiting_since: None,
        }
    }

    /// Decides where the next attempt goes.
    pub(super) fn route(&self, snapshot: &Snapshot, facts: &RequestFacts) -> ExplainedDecision {
        let mut routed = decide(snapshot, &self.request(facts, self.tried_regions));
        if self.has_tried_here
            && let Decision::Local { tenant, .. } = routed.decision
        {
            routed.decision = Decision::Relay { tenant, region: snapshot.here.region };
        }
        routed
    }

    /// Returns the step that follows an attempt, and excludes what has failed from the next decision.
    pub(super) fn next_step(
        &mut self,
        gateway: &Gateway,
        snapshot: &Snapshot,
        facts: &RequestFacts,
        body: &RequestBody,
        decision: Decision,
        result: &AttemptResult,
    ) -> Step<Alternative> {
        let outcome = result.as_ref().map(|response| response.status().as_u16()).map_err(|failure| *failure);
        self.step_after(
            gateway,
            snapshot,
            facts,
            decision,
            outcome,
            body.replay(facts.request.is_repeatable()),
        )
    }

    /// Like [`next_step`](Self::next_step), for any kind of attempt.
    #[inline]
    pub(super) fn step_after(
        &mut self,
        gateway: &Gateway,
        snapshot: &Snapshot,
        facts: &RequestFacts,
        decision: Decision,
        outcome: Outcome,
        replay: Replay,
    ) -> Step<Alternative> {
        let (target, index, region) = match decision {
            Decision::Local { tenant, .. } => (Target::Pool, tenant, snapshot.here.region),
            Decision::Relay { tenant, region } => (Target::Node, tenant, region),
            Decision::Redirect { .. } | Decision::Respond { .. } | Decision::Refuse(_) => return Step::Stop,
        };
        let attempt = Attempt { target, outcome, replay };
        let tenant = snapshot.policy.tenant(index);
        let budget = snapshot.pools.of(index).map(|pools| &*pools.budget);
        let mut retries = self.retries;
        let step = retries.handle_outcome(&attempt, budget, |alternative, cost| {
            // The next decision finds the alternative, if any. It must be known before only if the retry
            // is paid for.
            let is_possible = cost == Cost::Free
                || alternative == Alternative::OtherNode
                    && tenant.is_some_and(|tenant| self.has_other_node(gateway, tenant, region))
                || self.has_other_region(gateway, facts, region);
            is_possible.then_some(alternative)
        });
        self.retries = retries;
        if let Step::Retry { to, .. } = step
            && to != Alternative::OtherNode
        {
            if let (Err(failure), Some(tenant)) = (outcome, tenant)
                && self.prefers_neighbour(gateway, facts, tenant, region, failure)
            {
                self.neighbour_retries += 1;
                self.has_tried_here |= target == Target::Pool;
            } else {
                self.tried_regions.insert(region);
            }
        }
        if target == Target::Node
            && region == snapshot.here.region
            && outcome.is_ok_and(|status| status < 500)
            && !gateway.shared.drain.is_draining()
            && let Some(budget) = budget
        {
            budget.count_served_by_neighbour();
        }
        step
    }

    /// Returns whether another node of `region` gets a request that one has failed to take to a backend.
    ///
    /// The fault may be that node's own. If a second one fails too, it is probably that of the backends, so further nodes
    /// are tried only instead of a refusal.
    #[cold]
    fn prefers_neighbour(
        &self,
        gateway: &Gateway,
        facts: &RequestFacts,
        tenant: &Tenant,
        region: RegionIndex,
        failure: Failure,
    ) -> bool {
        if !matches!(failure.reason, Reason::BackendUnreachable | Reason::Draining)
            || self.neighbour_retries >= NEIGHBOUR_RETRIES_MAX
        {
            return false;
        }
        let snapshot = gateway.snapshot();
        let is_unreachable = failure.reason == Reason::BackendUnreachable;
        // Each further node would let the request wait for a first backend again.
        if is_unreachable && tenant.waits_for_backends_in(region) {
            return false;
        }
        peers::choose(&snapshot, region, &tenant.id, &self.tried_peers, |_| 0, self.random).is_some_and(
            |peer| {
                is_unreachable && self.neighbour_retries == 0 && !snapshot.is_cordoned(&peer.node, region)
                    || !self.has_other_region(gateway, facts, region)
            },
        )
    }

    /// Returns until when a request without a usable region waits for a suspect node; `None` if it is refused now.
    pub(super) fn await_suspect_until(
        &mut self,
        gateway: &Gateway,
        snapshot: &Snapshot,
        facts: &RequestFacts,
        routed: &ExplainedDecision,
        deadline: Option<Instant>,
    ) -> Option<Instant> {
        let tenant = snapshot.policy.tenant(routed.rationale.tenant?)?;
        let moment = gateway.world.clock.now();
        let request = self.request(facts, self.tried_regions);
        let awaited_until = awaited_until(snapshot, &request, &self.tried_peers, moment)?;
        let now = Instant::now();
        let wait_max =
            tenant.limits.request_timeout.map_or(SUSPECT_WAIT_MAX, |timeout| timeout.min(SUSPECT_WAIT_MAX));
        let own_limit = *self.waiting_since.get_or_insert(now) + wait_max;
        let until = own_limit.min(now + awaited_until.since(moment));
        Some(deadline.map_or(until, |deadline| deadline.min(until))).filter(|until| *until > now)
    }

    pub(super) fn random(&self) -> u32 {
        self.random
    }

    pub(super) fn waiting_since(&self) -> Option<Instant> {
        self.waiting_since
    }

    pub(super) fn has_backend_failure(&self) -> bool {
        self.retries.has_backend_failure()
    }

    /// Returns the reason that the client gets if the last attempt has failed for `reason`.
    pub(super) fn refusal(&self, reason: Reason) -> Reason {
        self.retries.refusal(reason)
    }

    /// Like [`refusal`](Self::refusal), for an HTTP request. One that may have changed something is not refused as untried.
    pub(super) fn refusal_of(&self, facts: &RequestFacts, reason: Reason) -> Reason {
        if facts.request.method.is_safe() {
            self.refusal(reason)
        } else {
            self.retries.refusal_of_write(reason)
        }
    }

    /// Records that a node which has failed for `reason` may have forwarded the request.
    pub(super) fn note_doubt(&mut self, reason: Reason) {
        self.retries.note_doubt(reason);
    }

    /// Records how far an attempt has come that no step follows, and returns why it has failed.
    pub(super) fn note_failure(&mut self, failure: Failure) -> Reason {
        if !failure.is_unprocessed() {
            self.note_doubt(failure.reason);
        }
        failure.reason
    }

    /// Returns whether a backend may have processed the request.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.retries.is_in_doubt()
    }

    /// Records that a spilled request has reached no backend of `region`, which can still get it by a failover.
    pub(super) fn note_decline(&mut self, snapshot: &Snapshot, region: RegionIndex) {
        self.declined.insert(region);
        for peer in snapshot.mesh.region(region).into_iter().flat_map(|state| &state.peers) {
            self.remove_tried_peer(peer.id);
        }
    }

    /// Records that a node of `region` has had no room for a failover. Its neighbours probably have none either, so one of
    /// them is asked only instead of a refusal.
    pub(super) fn note_full(&mut self, gateway: &Gateway, facts: &RequestFacts, region: RegionIndex) {
        if self.declined.contains(region) || self.has_other_region(gateway, facts, region) {
            self.tried_regions.insert(region);
        }
        self.declined.insert(region);
    }

    /// Records that the request has left a node that was only late, because it had an alternative.
    pub(super) fn note_leaving(&mut self, peer: PeerId, region: RegionIndex) {
        self.left_peer = Some((peer, region));
    }

    /// Lets a request whose alternatives have failed go to that node again. Returns whether there is one.
    pub(super) fn return_to_left_peer(&mut self) -> bool {
        let Some((peer, region)) = self.left_peer.take() else { return false };
        self.remove_tried_peer(peer);
        self.tried_regions.remove(region);
        true
    }

    /// Records that the request waits for its tenant's primary. It may then go to any node again.
    pub(super) fn note_hold(&mut self) {
        self.was_held = true;
        self.tried_regions = RegionSet::EMPTY;
        self.tried_peers.clear();
        self.has_tried_here = false;
    }

    /// Records that the request was handed back. The node that has done so may get it again, with its pin.
    pub(super) fn note_replay(&mut self) {
        self.tried_peers.clear();
    }

    pub(super) fn was_held(&self) -> bool {
        self.was_held
    }

    pub(super) fn tried_peers(&self) -> &[PeerId] {
        &self.tried_peers
    }

    pub(super) fn add_tried_peer(&mut self, peer: PeerId) {
        self.tried_peers.push(peer);
    }

    pub(super) fn remove_tried_peer(&mut self, peer: PeerId) {
        self.tried_peers.retain(|tried| *tried != peer);
    }

    /// Returns whether `region` currently has a node that can serve the request and that it was not sent
    /// to.
    pub(super) fn has_other_node(&self, gateway: &Gateway, tenant: &Tenant, region: RegionIndex) -> bool {
        let snapshot = gateway.snapshot();
        let lookup = TenantLookup::new(&tenant.id);
        snapshot.mesh.regions.get(region.position()).is_some_and(|state| {
            let mut peers = state.peers.iter().filter(|peer| peer.can_serve(&lookup));
            peers.any(|peer| !self.tried_peers.contains(&peer.id))
        })
    }

    /// Returns whether the request could currently be sent to a region other than `region`.
    pub(super) fn has_other_region(
        &self,
        gateway: &Gateway,
        facts: &RequestFacts,
        region: RegionIndex,
    ) -> bool {
        let mut tried = self.tried_regions;
        tried.insert(region);
        let routed = decide(&gateway.snapshot(), &self.request(facts, tried));
        !matches!(routed.decision, Decision::Refuse(_))
    }

    /// Tells the control runtime where the request would be relayed if `region` failed.
    #[cold]
    pub(super) fn report_next_region(&self, gateway: &Gateway, facts: &RequestFacts, region: RegionIndex) {
        let snapshot = gateway.snapshot();
        let mut tried = self.tried_regions;
        tried.insert(region);
        if let Decision::Relay { region: next, .. } = decide(&snapshot, &self.request(facts, tried)).decision
            && let Some(peer) = snapshot.mesh.region(next).and_then(|next| next.peers.first())
        {
            gateway.shared.peers.report_use(peer.id, PeerUse::Next);
        }
    }

    fn request<'f>(&self, facts: &'f RequestFacts, tried: RegionSet) -> Request<'f> {
        Request {
            host: facts.host(),
            method: &facts.request.method,
            path: facts.path(),
            alternatives: &facts.alternatives,
            query: facts.request.target.query().unwrap_or_default(),
            headers: &facts.request.headers,
            arrival: facts.transport(),
            has_https: facts.has_https,
            listener: facts.listener,
            client: facts.client,
            is_client_hidden: facts.is_client_hidden,
            pin: facts.pin_name(),
            tried,
            declined: self.declined,
            repeat: self.repeat,
            random: self.random,
        }
    }
}

/// Each such retry can take several connect timeouts.
const NEIGHBOUR_RETRIES_MAX: u8 = 3;
