//! Selection of requests for eviction.

use proptest::prelude::*;

use super::*;
use crate::slots::SlotHolders;
use crate::slots::Turn;

const HOG: u32 = 1;
const OTHER: u32 = 2;
const REQUESTER: u32 = 3;

/// The state of a request that transfers no bytes.
type Idle = Turn;

struct Worker {
    requests: Requests<Idle>,
    holders: WorkerSlotHolders,
}

impl Worker {
    fn new() -> Self {
        let holders = SlotHolders::new(1).worker(0);
        Self { requests: Requests::new(holders.clone()), holders }
    }

    fn enter(&mut self, client: u32, turn: Turn) -> RequestId {
        let id = self.requests.enter(key(client), turn);
        self.requests.set_pool(id, Some(POOL));
        id
    }

    fn sample(&mut self, samples: u32) {
        (0..samples).for_each(|_| self.requests.sample(|turn| Sample { turn: *turn, moved: 0 }));
    }

    /// Evicts a request to free a slot for `client`. Returns the client whose request was evicted.
    fn evict(&mut self, client: u32) -> Option<ClientKey> {
        let held = self.holders.on_all_workers(HolderKey::new(Resource::Pool(POOL), key(client)));
        let id = self.requests.eviction_candidate(Resource::Pool(POOL), held)?;
        self.requests.evict(id);
        self.requests.slots[id.0 as usize].as_ref().map(|request| request.client)
    }
}

fn key(client: u32) -> ClientKey {
    ClientKey::of(std::net::Ipv4Addr::from_bits(client).into())
}

#[test]
fn slow_requests_of_client_with_most_slots_are_evicted_first() {
    let mut worker = Worker::new();
    worker.enter(OTHER, Turn::Client);
    for _ in 0..3 {
        worker.enter(HOG, Turn::Client);
    }
    worker.sample(SAMPLES_SLOW - 1);
    assert_eq!(worker.evict(REQUESTER), None, "the requests are not slow yet");
    worker.sample(1);
    for _ in 0..3 {
        assert_eq!(worker.evict(REQUESTER), Some(key(HOG)));
    }
    assert_eq!(worker.requests.evicted(), 3);
}

#[test]
fn requests_waiting_for_backend_are_never_evicted() {
    let mut worker = Worker::new();
    for _ in 0..100 {
        worker.enter(HOG, Turn::Node);
    }
    worker.sample(SAMPLES_STALLED);
    assert_eq!(worker.evict(REQUESTER), None);
}

#[test]
fn client_with_fewer_slots_loses_only_stalled_requests() {
    let mut worker = Worker::new();
    worker.enter(OTHER, Turn::Client);
    for _ in 0..3 {
        worker.enter(HOG, Turn::Node);
    }
    worker.sample(SAMPLES_SLOW);
    assert_eq!(worker.evict(HOG), None);
    worker.sample(SAMPLES_STALLED);
    assert_eq!(worker.evict(HOG), Some(key(OTHER)));
}

#[test]
fn clients_with_one_slot_each_lose_only_stalled_requests() {
    let mut worker = Worker::new();
    for client in 10..30 {
        worker.enter(client, Turn::Client);
    }
    worker.sample(SAMPLES_SLOW);
    assert_eq!(worker.evict(REQUESTER), None);
    worker.sample(SAMPLES_STALLED);
    assert!(worker.evict(REQUESTER).is_some());
}

#[test]
fn idle_connections_are_evicted_only_from_client_with_many() {
    let mut worker = Worker::new();
    for client in 10..30 {
        worker.enter(client, Turn::Either);
    }
    worker.sample(SAMPLES_STALLED);
    assert_eq!(worker.evict(REQUESTER), None);
    for _ in 0..5 {
        worker.enter(HOG, Turn::Either);
    }
    worker.sample(SAMPLES_STALLED);
    assert_eq!(worker.evict(REQUESTER), Some(key(HOG)));
}

#[test]
fn queueing_helps_if_slow_clients_or_one_client_block_slots() {
    let held_up = |worker: &Worker| worker.requests.is_blocked_by_clients(Resource::Pool(POOL), 8);
    let mut worker = Worker::new();
    for client in 10..18 {
        worker.enter(client, Turn::Node);
    }
    worker.sample(SAMPLES_STALLED);
    assert!(!held_up(&worker), "the pool is overloaded");
    let slow = worker.enter(OTHER, Turn::Client);
    worker.sample(2);
    assert!(held_up(&worker));
    worker.requests.leave(slow);
    for _ in 0..9 {
        worker.enter(HOG, Turn::Node);
    }
    assert!(held_up(&worker));
    assert!(held_up(&Worker::new()), "the slots must be held at other workers");
}

#[test]
fn requests_of_other_pools_are_not_evicted() {
    let mut worker = Worker::new();
    let ids: Vec<_> = (0..3).map(|_| worker.enter(HOG, Turn::Client)).collect();
    worker.sample(SAMPLES_STALLED);
    for id in ids {
        worker.requests.set_pool(id, NonZeroU64::new(8));
    }
    assert_eq!(worker.evict(REQUESTER), None);
    assert!(
        worker.requests.eviction_candidate(Resource::Worker, 0).is_some(),
        "the requests still hold slots of the worker"
    );
}

proptest! {
    #[test]
    fn slot_counts_match_requests_in_flight(steps in prop::collection::vec((0u32..4, any::<bool>(), 0u64..3), 0..200)) {
        let mut worker = Worker::new();
        let mut held: [Vec<RequestId>; 4] = Default::default();
        for (client, enters, pool) in steps {
            let of_client = &mut held[client as usize];
            if enters {
                let id = worker.requests.enter(key(client), Turn::Client);
                worker.requests.set_pool(id, NonZeroU64::new(pool));
                of_client.push(id);
            } else if let Some(id) = of_client.pop() {
                worker.requests.evict(id);
                prop_assert!(worker.requests.leave(id).is_some());
            }
            for (client, held) in (0..).zip(&held) {
                let holder_key = HolderKey::new(Resource::Worker, key(client));
                prop_assert_eq!(worker.holders.on_this_worker(holder_key) as usize, held.len());
            }
        }
        for id in held.iter().flatten() { worker.requests.leave(*id); }
        prop_assert!(worker.requests.is_empty());
        prop_assert_eq!(worker.requests.evicted(), 0);
        let pools = (0..3).filter_map(NonZeroU64::new).map(Resource::Pool);
        let holders = pools.flat_map(|pool| (0..4).map(move |client| HolderKey::new(pool, key(client))));
        prop_assert_eq!(holders.map(|holder| worker.holders.on_this_worker(holder)).sum::<u32>(), 0);
    }
}

const POOL: NonZeroU64 = NonZeroU64::MIN;
/// Samples until a request is slow. Includes the first sample, which only establishes the turn.
const SAMPLES_SLOW: u32 = 5;
/// Samples until a request is stalled, including the first one.
const SAMPLES_STALLED: u32 = 61;
