//! Tracks the requests that hold a worker's slots, and selects the one to evict when a slot is needed.

use std::num::NonZeroU64;

use graticule_node_base::client_key::ClientKey;
use graticule_node_policy::policy::TenantIndex;

use super::{Crowding, HolderKey, Progress, Resource, Sample, WorkerSlotHolders};

/// One worker's requests in flight. `T` is the worker's own state of a request, which it needs to sample
/// and to end it.
#[derive(Debug)]
pub struct Requests<T> {
    slots: Vec<Option<Request<T>>>,
    /// Positions in `slots` without a request.
    free: Vec<u32>,
    holders: WorkerSlotHolders,
    /// Whether any request was slow at the last sample.
    any_slow: bool,
    /// Evicted requests that have not ended yet.
    evicted: u32,
}

/// Orders slow requests; the highest is evicted first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct EvictionRank {
    /// The slots that the request's client holds at this worker.
    held_here: u32,
    idle_samples: u32,
    /// The position of the request.
    at: u32,
}

/// Identifies a request in flight. The id is reused after the request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RequestId(u32);

#[derive(Debug)]
struct Request<T> {
    client: ClientKey,
    tenant: Option<TenantIndex>,
    /// The pool in which the request holds a slot, in addition to the worker's slot.
    pool: Option<NonZeroU64>,
    progress: Progress,
    is_evicted: bool,
    own: T,
}

impl<T> Requests<T> {
    /// Creates an empty set. `holders` counts the slots of each client.
    pub fn new(holders: WorkerSlotHolders) -> Self {
        Self { slots: Vec::new(), free: Vec::new(), holders, any_slow: false, evicted: 0 }
    }

    /// Adds a request of `client`, which takes one of the worker's slots.
    pub fn enter(&mut self, client: ClientKey, own: T) -> RequestId {
        self.holders.enter(HolderKey::new(Resource::Worker, client));
        let request = Request {
            client,
            tenant: None,
            pool: None,
            progress: Progress::default(),
            is_evicted: false,
            own,
        };
        let at = self.free.pop().unwrap_or(self.slots.len() as u32);
        match self.slots.get_mut(at as usize) {
            Some(free) => *free = Some(request),
            None => self.slots.push(Some(request)),
        }
        RequestId(at)
    }

    #[inline]
    pub fn set_tenant(&mut self, id: RequestId, tenant: TenantIndex) {
        if let Some(Some(request)) = self.slots.get_mut(id.0 as usize) {
            request.tenant = Some(tenant);
        }
    }

    /// Returns which tenant and client hold most of the slots. This looks at every request.
    #[inline]
    pub fn crowding(&self) -> Crowding {
        Crowding::of(self.slots.iter().flatten().map(|request| (request.tenant, request.client)))
    }

    /// Moves the request's pool slot to `pool`, and releases the slot of the previous pool.
    #[inline]
    pub fn set_pool(&mut self, id: RequestId, pool: Option<NonZeroU64>) {
        let Some(request) = self.slots.get_mut(id.0 as usize).and_then(Option::as_mut) else { return };
        let before = std::mem::replace(&mut request.pool, pool);
        if before == pool {
            return;
        }
        let holder_key = |pool| HolderKey::new(Resource::Pool(pool), request.client);
        before.map(holder_key).iter().for_each(|holder_key| self.holders.leave(*holder_key));
        pool.map(holder_key).iter().for_each(|holder_key| self.holders.enter(*holder_key));
    }

    /// Removes a finished request and releases its slots. Returns its state; `None` if there is no such
    /// request.
    #[inline]
    pub fn leave(&mut self, id: RequestId) -> Option<T> {
        self.set_pool(id, None);
        let request = self.slots.get_mut(id.0 as usize)?.take()?;
        self.holders.leave(HolderKey::new(Resource::Worker, request.client));
        self.evicted -= u32::from(request.is_evicted);
        self.free.push(id.0);
        Some(request.own)
    }

    /// Returns the worker's own state of a request.
    #[inline]
    pub fn get_mut(&mut self, id: RequestId) -> Option<&mut T> {
        self.slots.get_mut(id.0 as usize)?.as_mut().map(|request| &mut request.own)
    }

    /// Returns the ids that requests in flight can have. Some may be unused.
    pub fn ids(&self) -> impl Iterator<Item = RequestId> + use<T> {
        (0..self.slots.len() as u32).map(RequestId)
    }

    /// Returns the pool in which a request holds a slot, and the worker's own state of the request.
    pub fn at_pool(&self, id: RequestId) -> Option<(NonZeroU64, &T)> {
        let request = self.slots.get(id.0 as usize)?.as_ref()?;
        Some((request.pool?, &request.own))
    }

    /// Returns whether no request is in flight.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.free.len() == self.slots.len()
    }

    /// Samples the progress of all requests. Must be called every
    /// [`SAMPLE_INTERVAL`](super::SAMPLE_INTERVAL).
    pub fn sample(&mut self, sample: impl Fn(&T) -> Sample) {
        self.any_slow = false;
        for request in self.slots.iter_mut().flatten() {
            request.progress.record(sample(&request.own));
            self.any_slow |= request.progress.is_slow();
        }
    }

    /// Returns whether queueing for one of the `slots_max` slots of `resource` can help.
    ///
    /// This is the case if a slot is held by a request that waits for its client, if one client holds
    /// most of the slots, or if most of a pool's slots are held at other workers, which only see their
    /// own requests. Otherwise the resource is simply overloaded, and queueing would only add latency.
    pub fn is_blocked_by_clients(&self, resource: Resource, slots_max: u32) -> bool {
        let mut slots = 0_u32;
        let mut most = 0;
        for request in self.slots.iter().flatten().filter(|request| request.holds(resource)) {
            if request.progress.waits_for_client() {
                return true;
            }
            slots += 1;
            most = most.max(self.holders.on_this_worker(HolderKey::new(resource, request.client)));
        }
        // If this worker has less than half of its share of the pool's slots, the requests that block
        // them are at other workers. Only large numbers of connections are distributed evenly over the
        // workers.
        let is_elsewhere = match resource {
            Resource::Worker => false,
            Resource::Pool(_) => slots.saturating_mul(2 * self.holders.workers()) < slots_max,
        };
        is_elsewhere || most > slots / 2
    }

    /// Returns the request to evict from `resource` for a client that already holds `held` of its slots;
    /// `None` if there is no candidate.
    ///
    /// The first choice is the slowest request of the client with the most slots here. That client must
    /// hold more slots than the requesting one, and at least a sixteenth of the slots taken at this
    /// worker. Otherwise, a stalled request of any client is returned.
    pub fn eviction_candidate(&self, resource: Resource, held: u32) -> Option<RequestId> {
        if !self.any_slow {
            return None;
        }
        let mut slots = 0;
        let mut slow = None;
        let mut stalled = None;
        for (at, request) in (0..).zip(&self.slots) {
            let Some(request) = request.as_ref().filter(|request| request.holds(resource)) else { continue };
            slots += 1;
            if request.is_evicted || !request.progress.is_slow() {
                continue;
            }
            let held_here = self.holders.on_this_worker(HolderKey::new(resource, request.client));
            let rank = Some(EvictionRank { held_here, idle_samples: request.progress.idle_samples(), at });
            slow = slow.max(rank);
            if request.progress.is_stalled() {
                stalled = stalled.max(rank);
            }
        }
        let has_many = |rank: &EvictionRank| {
            rank.held_here.saturating_mul(MANY_DIVISOR) >= slots
                && self.held_by_client_of(RequestId(rank.at), resource) > Some(held)
        };
        slow.filter(has_many).or(stalled).map(|rank| RequestId(rank.at))
    }

    /// Returns how many slots of `resource` the client of a request holds at all workers.
    fn held_by_client_of(&self, id: RequestId, resource: Resource) -> Option<u32> {
        let request = self.slots.get(id.0 as usize)?.as_ref()?;
        Some(self.holders.on_all_workers(HolderKey::new(resource, request.client)))
    }

    /// Marks a request as evicted and returns its state, so that the worker can end it.
    ///
    /// The request is not selected again, and counts as [evicted](Self::evicted) until it is removed by
    /// [`leave`](Self::leave).
    pub fn evict(&mut self, id: RequestId) -> Option<&mut T> {
        let request = self.slots.get_mut(id.0 as usize)?.as_mut()?;
        self.evicted += u32::from(!std::mem::replace(&mut request.is_evicted, true));
        Some(&mut request.own)
    }

    /// Returns whether a request is marked as evicted.
    #[inline]
    pub fn is_evicted(&self, id: RequestId) -> bool {
        self.slots.get(id.0 as usize).and_then(Option::as_ref).is_some_and(|request| request.is_evicted)
    }

    /// Returns the number of evicted requests that have not ended yet.
    pub fn evicted(&self) -> u32 {
        self.evicted
    }
}

impl<T> Request<T> {
    fn holds(&self, resource: Resource) -> bool {
        match resource {
            Resource::Worker => true,
            Resource::Pool(pool) => self.pool == Some(pool),
        }
    }
}

/// A client holds many slots if it has at least one in `MANY_DIVISOR` of those that are taken.
const MANY_DIVISOR: u32 = 16;

#[cfg(test)]
mod tests;
