//! Places are neither lost nor duplicated, whatever becomes of requests and however many workers there are.

use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::join_all;
use graticule_node_link::testing::{policy, run, tenant};
use graticule_node_policy::policy::Policy;
use graticule_node_runtime::world::World;

use super::*;

const ONE: Capacity = Capacity::Fixed(1);

fn tenants() -> Policy {
    policy(&["acme", "beta"].map(|id| tenant(id, &["DE"], &[("eu", ([10, 0, 0, 1], 80).into())])))
}

fn status(queue: &FairQueue) -> SharingStatus<TenantId> {
    let combiner = queue.try_combine().unwrap();
    combiner.scheduler.status(combiner.now)
}

#[test]
fn dropped_request_returns_its_place_before_and_after_its_verdict() {
    run(async {
        let policy = tenants();
        let clock = World::system().clock;
        let queue = FairQueue::new(ONE);
        let enter = || Box::pin(queue.enter(&policy.tenants[0], ONE, &*clock));
        let place = enter().await.unwrap();
        let mut waiting = [enter(), enter(), enter()];
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        let [first, second, third] = waiting;
        drop(first);
        assert_eq!(status(&queue).waiting, 2);
        drop(place);
        drop(second);
        third.await.unwrap().release(Ending::Answered);
        let published = &queue.published.load().status;
        assert_eq!(
            (published.in_flight, published.waiting, published.delayed, published.overflowed),
            (0, 0, 3, 0)
        );
    });
}

#[test]
fn request_waits_for_a_limited_time() {
    run(async {
        tokio::time::pause();
        let policy = tenants();
        let clock = World::system().clock;
        let queue = FairQueue::new(ONE);
        let _place = queue.enter(&policy.tenants[0], ONE, &*clock).await.unwrap();
        assert!(queue.enter(&policy.tenants[1], ONE, &*clock).await.is_none());
        let status = status(&queue);
        assert_eq!((status.in_flight, status.waiting, status.overflowed), (1, 0, 1));
    });
}

#[test]
fn worker_does_not_wait_for_another_while_there_is_room() {
    run(async {
        let policy = tenants();
        let clock = World::system().clock;
        let capacity = Capacity::Adaptive(1_024);
        let queue = FairQueue::new(capacity);
        let enter = || queue.enter(&policy.tenants[0], capacity, &*clock);
        drop(enter().await);

        let other_worker = queue.try_combine().unwrap();
        let room = queue.room.load(Ordering::Relaxed);
        let places: Vec<_> = (0..room).map(|_| enter().now_or_never().unwrap()).collect();
        let mut next = pin!(enter());
        assert!(room > 0 && next.as_mut().now_or_never().is_none());
        queue.leave(other_worker);
        assert_eq!(status(&queue).in_flight, room + 1);
        drop((places, next.now_or_never().unwrap()));
        assert_eq!(status(&queue).in_flight, 0);
    });
}

#[test]
fn fixed_limit_is_exact_across_workers() {
    let policy = tenants();
    let clock = World::system().clock;
    let capacity = Capacity::Fixed(3);
    let queue = FairQueue::new(capacity);
    let in_flight = AtomicU32::new(0);
    let client = async |tenant: &Tenant| {
        for _ in 0..200 {
            // A request may time out on a busy machine.
            let Some(place) = queue.enter(tenant, capacity, &*clock).await else { continue };
            assert!(in_flight.fetch_add(1, Ordering::SeqCst) < 3);
            tokio::task::yield_now().await;
            in_flight.fetch_sub(1, Ordering::SeqCst);
            place.release(Ending::Answered);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            // Each worker exceeds the limit by itself, in case they run one after another.
            scope.spawn(|| run(join_all(policy.tenants.iter().cycle().take(4).map(|tenant| client(tenant)))));
        }
    });
    let status = status(&queue);
    assert_eq!((status.in_flight, status.waiting), (0, 0));
    assert!(status.delayed > 0);
}
