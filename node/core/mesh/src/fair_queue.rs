//! Decides whose data a full tunnel takes next: tenants get equal bandwidth, however many streams each has.
//!
//! This is start-time fair queueing. Each tenant has a position, which advances by the bytes that it sends, and the tenant
//! that is furthest behind is next. Among the parts of one tenant, urgent ones come first.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use graticule_node_policy::policy::TenantId;

/// The parts of bodies that wait for room in one tunnel. `W` is what wakes their writers.
#[derive(Debug)]
pub struct FairQueue<W> {
    lanes: BTreeMap<TenantId, Lane<W>>,
    /// The tenants with waiting parts, by position.
    waiting: BTreeSet<(u64, TenantId)>,
    /// The position at which the part began that left the queue last.
    position: u64,
}

/// A part of a body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part {
    /// Its size.
    pub bytes: u64,
    /// Whether it belongs to a short body, or is a short message in a long one.
    pub is_urgent: bool,
}

/// The parts of one tenant.
#[derive(Debug)]
struct Lane<W> {
    position: u64,
    urgent: VecDeque<(u64, W)>,
    bulk: VecDeque<(u64, W)>,
    /// The number of urgent parts that have left since the last other one.
    overtaken: u8,
}

impl<W> Default for FairQueue<W> {
    fn default() -> Self {
        Self { lanes: BTreeMap::new(), waiting: BTreeSet::new(), position: LAG_BYTES_MAX }
    }
}

impl<W> FairQueue<W> {
    /// Returns whether no part waits.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns whether a part may be sent without waiting although the tunnel is full, and if so, counts it. This is the
    /// case if its tenant has had less than the others, or not much more and the part is urgent.
    pub fn try_pass(&mut self, tenant: &TenantId, part: Part) -> bool {
        let position = self.position;
        self.with_lane(tenant, |lane| {
            let passes = if part.is_urgent {
                // Large parts leave some of the lead to small ones.
                lane.position + 2 * part.bytes <= position + LEAD_BYTES_MAX
            } else {
                lane.position < position && !lane.is_waiting()
            };
            if passes {
                lane.position += part.bytes;
            }
            passes
        })
    }

    /// Adds a part that waits.
    pub fn push(&mut self, tenant: &TenantId, part: Part, writer: W) {
        self.with_lane(tenant, |lane| {
            let queue = if part.is_urgent { &mut lane.urgent } else { &mut lane.bulk };
            queue.push_back((part.bytes, writer));
        });
    }

    /// Removes the next part, and returns its size; `None` if none waits. `wake` returns whether the writer still exists.
    /// Parts without a writer are skipped and not counted.
    pub fn pop(&mut self, mut wake: impl FnMut(W) -> bool) -> Option<u64> {
        loop {
            let (position, tenant) = self.waiting.first()?.clone();
            let sent = self.with_lane(&tenant, |lane| {
                let (bytes, writer) = lane.pop()?;
                wake(writer).then(|| {
                    lane.position += bytes;
                    bytes
                })
            });
            if sent.is_some() {
                self.position = self.position.max(position);
                return sent;
            }
        }
    }

    /// Changes the lane of `tenant`, and keeps `waiting` in order.
    fn with_lane<T>(&mut self, tenant: &TenantId, change: impl FnOnce(&mut Lane<W>) -> T) -> T {
        let position_min = self.position - LAG_BYTES_MAX;
        if self.lanes.len() >= 2 * self.waiting.len() + IDLE_LANES_MAX {
            self.lanes.retain(|other, lane| lane.is_waiting() || other == tenant);
        }
        let lane = self.lanes.entry(tenant.clone()).or_insert_with(Lane::new);
        if lane.is_waiting() {
            self.waiting.remove(&(lane.position, tenant.clone()));
        }
        lane.position = lane.position.max(position_min);
        let result = change(lane);
        if lane.is_waiting() {
            self.waiting.insert((lane.position, tenant.clone()));
        }
        result
    }
}

impl<W> Lane<W> {
    fn new() -> Self {
        Self { position: 0, urgent: VecDeque::new(), bulk: VecDeque::new(), overtaken: 0 }
    }

    fn is_waiting(&self) -> bool {
        !self.urgent.is_empty() || !self.bulk.is_empty()
    }

    fn pop(&mut self) -> Option<(u64, W)> {
        if self.urgent.is_empty() || self.overtaken >= OVERTAKEN_MAX && !self.bulk.is_empty() {
            self.overtaken = 0;
            self.bulk.pop_front()
        } else {
            self.overtaken = self.overtaken.saturating_add(1);
            self.urgent.pop_front()
        }
    }
}

/// How much of its unused share a tenant can claim later. A single stream has only one part waiting, and would otherwise
/// lose turns while it fetches the next one.
const LAG_BYTES_MAX: u64 = 128 * 1024;
/// How far urgent parts can take a tenant beyond its share.
const LEAD_BYTES_MAX: u64 = 128 * 1024;
/// After this many urgent parts, another one of the same tenant is next, so that its long bodies do not stall.
const OVERTAKEN_MAX: u8 = 32;
/// The number of tenants without waiting parts whose positions are always kept.
const IDLE_LANES_MAX: usize = 256;

#[cfg(test)]
mod tests;
