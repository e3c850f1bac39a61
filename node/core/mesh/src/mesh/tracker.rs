//! Tracks all peers of all regions, and derives the state that routing decisions use.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_atomics::{Moment, PeerId};
use graticule_node_policy::policy::{Fleet, TenantId};

use super::preference::UPDATE_INTERVAL;
use super::{Exceptions, MeshState, Peer, PreferenceMachine, RegionMetrics};
use crate::mesh::Probe;

mod event;
mod member;
mod reach;
mod refusals;
mod regions;
mod uses;

use event::Events;
pub use event::MeshEvent;
use member::Member;
use reach::ReachableRegions;
use regions::Regions;
use uses::RegionUses;
pub use uses::{PeerUse, SMALL_FLEET_NODES_MAX};

/// Tracks all peers. The caller reports events, calls [`Tracker::handle_timeout`] at the time that
/// [`Tracker::poll_timeout`] returns, and after either publishes [`Tracker::poll_state`] and records
/// [`Tracker::poll_event`].
#[derive(Debug)]
pub struct Tracker {
    members: BTreeMap<PeerId, Member>,
    ids_given: u32,
    /// Numbers of removed peers, in the order of their removal.
    ids_free: VecDeque<PeerId>,
    regions: Regions,
    own_load: f32,
    preference: PreferenceMachine,
    started_at: Moment,
    next_update: Moment,
    changed: bool,
    state: Arc<MeshState>,
    reach: ReachableRegions,
    /// `None` while all peers are probed often.
    uses: Option<RegionUses>,
    events: Events,
}

impl Tracker {
    /// Creates a tracker without peers, for a node in region `here`.
    pub fn new(here: &RegionName, fleet: &Fleet, now: Moment) -> Self {
        let mut tracker = Self {
            members: BTreeMap::new(),
            ids_given: 0,
            ids_free: VecDeque::new(),
            regions: Regions::new(here, fleet),
            own_load: 0.0,
            preference: PreferenceMachine::default(),
            started_at: now,
            next_update: now,
            changed: true,
            state: Arc::default(),
            reach: ReachableRegions::default(),
            uses: None,
            events: Events::default(),
        };
        tracker.update(now);
        tracker
    }

    /// Replaces the fleet document. Regions get new indices, and those that remain keep their state.
    pub fn set_fleet(&mut self, fleet: &Fleet, now: Moment) {
        let regions = self.regions.of_fleet(fleet);
        self.preference.renumber(&self.regions.renumbering(&regions));
        self.regions = regions;
        self.update(now);
    }

    /// Adds a node of a region. Returns its number, which is below 4,096; `None` if that many nodes are
    /// tracked already. A known node keeps its number unless its region has changed.
    pub fn add(&mut self, node: &NodeName, region: &RegionName) -> Option<PeerId> {
        match self.find(node) {
            Some((id, member)) if member.region == *region => return Some(id),
            Some((id, _)) => self.remove(id),
            None => {}
        }
        let id = self.free_id()?;
        let peer = Peer::new(self.regions.rtt_guess(region)).lost_since(self.started_at);
        self.members.insert(id, Member::new(node.clone(), region.clone(), peer));
        self.changed = true;
        Some(id)
    }

    /// Removes a peer. Later events of this peer are ignored.
    pub fn remove(&mut self, id: PeerId) {
        if self.members.remove(&id).is_some() {
            self.ids_free.push_back(id);
            self.changed = true;
        }
    }

    /// Sets this node's own load, which counts towards the load of its region.
    pub fn set_own_load(&mut self, load: f32) {
        self.own_load = load;
    }

    /// Sets whether the peers that this node neither uses nor would use next are probed rarely.
    pub fn set_sparing(&mut self, is_sparing: bool, now: Moment) {
        if is_sparing == self.is_sparing() {
            return;
        }
        self.uses = is_sparing.then(RegionUses::default);
        for member in self.members.values_mut() {
            member.unused_for = Duration::ZERO;
            member.watch(now, &mut self.events, |peer| peer.set_needed(true, now));
        }
        self.update_needs(now);
        self.changed = true;
    }

    /// See [`Tracker::set_sparing`].
    pub fn is_sparing(&self) -> bool {
        self.uses.is_some()
    }

    /// Records a use of the region of a peer.
    pub fn used(&mut self, id: PeerId, how: PeerUse, now: Moment) {
        if let Some((uses, member)) = self.uses.as_mut().zip(self.members.get(&id)) {
            uses.record(&member.region, how, now);
            self.update_needs(now);
        }
    }

    /// Returns whether the rest of a peer has ended since the last call, so that it must be probed at once.
    pub fn take_woken(&mut self) -> bool {
        std::mem::take(&mut self.events.has_woken)
    }

    /// See [`Peer::connected`].
    pub fn connected(&mut self, id: PeerId, now: Moment) {
        self.with(id, now, |peer| peer.connected(now));
    }

    /// See [`Peer::detoured`].
    pub fn detoured(&mut self, id: PeerId, rtt: Duration, now: Moment) {
        self.with(id, now, |peer| peer.detoured(rtt, now));
        self.changed = true;
    }

    /// See [`Peer::disconnected`].
    pub fn disconnected(&mut self, id: PeerId, now: Moment) {
        self.with(id, now, |peer| peer.disconnected(now));
    }

    /// See [`Peer::probe_sent`].
    pub fn probe_sent(&mut self, id: PeerId, seq: u64, now: Moment) {
        self.with(id, now, |peer| peer.probe_sent(seq, now));
    }

    /// See [`Peer::received`].
    pub fn received(&mut self, id: PeerId, probe: &Probe, now: Moment) {
        self.with(id, now, |peer| peer.received(probe, now));
    }

    /// See [`Peer::acknowledged`]. `latest` returns the time for a node.
    pub fn acknowledged(&mut self, id: PeerId, latest: impl FnOnce(&NodeName) -> Option<Moment>) {
        if let Some(member) = self.members.get_mut(&id)
            && let Some(at) = latest(&member.node)
        {
            member.peer.acknowledged(at);
        }
    }

    /// Returns the peers that are overdue, see [`Peer::is_overdue`].
    pub fn overdue(&self, now: Moment) -> Vec<PeerId> {
        self.members.iter().filter(|(_, member)| member.peer.is_overdue(now)).map(|(id, _)| *id).collect()
    }

    /// See [`Peer::set_exceptions`].
    pub fn set_exceptions(&mut self, id: PeerId, exceptions: Exceptions, now: Moment) {
        self.with(id, now, |peer| peer.set_exceptions(exceptions));
    }

    /// See [`Peer::request_timed_out`].
    pub fn request_timed_out(&mut self, id: PeerId, sent_at: Moment, now: Moment) {
        self.with(id, now, |peer| peer.request_timed_out(sent_at, now));
    }

    /// Handles a refusal for lack of a healthy backend. The peer gets no requests of the tenant for a
    /// second.
    pub fn refused(&mut self, id: PeerId, tenant: &TenantId, now: Moment) {
        if let Some(member) = self.members.get_mut(&id) {
            member.refused(tenant, now);
            self.changed = true;
        }
    }

    /// Handles expired timeouts. `lag` is the delay of the caller's timer, see [`Peer::handle_timeout`].
    pub fn handle_timeout(&mut self, now: Moment, lag: Duration) {
        for member in self.members.values_mut() {
            self.changed |= member.forget_refusals(now);
            self.changed |= member.watch(now, &mut self.events, |peer| peer.handle_timeout(now, lag));
        }
        if now >= self.next_update {
            self.update(now);
        }
    }

    /// Returns when to call [`Tracker::handle_timeout`] unless another event comes first.
    pub fn poll_timeout(&self) -> Option<Moment> {
        let members = self.members.values().filter_map(Member::poll_timeout);
        members.chain([self.next_update]).min()
    }

    /// Returns whether there is a new state or an event to poll.
    pub fn has_updates(&self) -> bool {
        self.changed || !self.events.is_empty()
    }

    /// Returns the new state for routing decisions; `None` if it has not changed since the last call.
    pub fn poll_state(&mut self) -> Option<Arc<MeshState>> {
        if !std::mem::take(&mut self.changed) {
            return None;
        }
        let regions = self.regions.states(&self.members, self.own_load);
        self.reach.update(self.regions.here(), self.members.values(), &mut self.events);
        self.state = Arc::new(MeshState { regions, preference: self.preference.preference() });
        Some(Arc::clone(&self.state))
    }

    /// Returns the state that was polled last.
    pub fn state(&self) -> &Arc<MeshState> {
        &self.state
    }

    /// Returns the next event; `None` if there are no more.
    pub fn poll_event(&mut self) -> Option<MeshEvent> {
        self.events.pop()
    }

    /// Returns the state of a peer.
    pub fn peer(&self, id: PeerId) -> Option<&Peer> {
        self.members.get(&id).map(|member| &member.peer)
    }

    /// Returns a number for a new peer. Numbers are reused, so that tables indexed by them stay small,
    /// but as late as possible, so that no events of the previous peer are pending.
    fn free_id(&mut self) -> Option<PeerId> {
        if self.ids_given < PEERS_MAX {
            self.ids_given += 1;
            return Some(PeerId(self.ids_given - 1));
        }
        self.ids_free.pop_front()
    }

    fn find(&self, node: &NodeName) -> Option<(PeerId, &Member)> {
        self.members.iter().find(|(_, member)| member.node == *node).map(|(id, member)| (*id, member))
    }

    fn with(&mut self, id: PeerId, now: Moment, input: impl FnOnce(&mut Peer)) {
        if let Some(member) = self.members.get_mut(&id) {
            self.changed |= member.watch(now, &mut self.events, input);
        }
    }

    /// Tells each peer whether it is needed.
    fn update_needs(&mut self, now: Moment) {
        let Some(uses) = &mut self.uses else { return };
        let needed = uses.needed(&self.members, now);
        for (id, member) in &mut self.members {
            member.unused_for = uses.unused_for(&member.region, now);
            self.changed |=
                member.watch(now, &mut self.events, |peer| peer.set_needed(needed.contains(id), now));
        }
    }

    /// Updates needs, costs, loads and preferences.
    fn update(&mut self, now: Moment) {
        self.update_needs(now);
        let standings: Vec<RegionMetrics> = self.regions.standings(&self.members, self.own_load);
        self.preference.update(&standings, now);
        self.next_update = now + UPDATE_INTERVAL;
        self.changed = true;
    }
}

/// Maximum number of tracked peers. All peer numbers are below this.
const PEERS_MAX: u32 = 4_096;

#[cfg(test)]
mod tests;
