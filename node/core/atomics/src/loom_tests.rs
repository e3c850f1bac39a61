//! Checks every interleaving of workers and the control runtime on shared state. Run by `.ci/suite loom`.

use std::sync::Arc;
use std::time::Duration;

use loom::sync::atomic::{AtomicBool, Ordering};
use loom::thread;

use super::*;
use crate::Moment;

#[test]
fn limit_holds_for_two_threads_and_no_count_leaks() {
    loom::model(|| {
        let gauges = InFlightGauges::new(1);
        let worker = gauges.worker(0).unwrap();
        let inside = Arc::new(AtomicBool::new(false));
        let other = {
            let worker = worker.clone();
            let inside = Arc::clone(&inside);
            thread::spawn(move || enter_alone(&worker, &inside))
        };
        let here = enter_alone(&worker, &inside);
        let there = other.join().unwrap();
        assert!(here || there, "at least one thread enters");
        assert_eq!(gauges.total(), 0);
    });
}

/// Returns whether this thread has entered. With a limit of one, it must be the only one then.
fn enter_alone(worker: &InFlight, inside: &AtomicBool) -> bool {
    let Some(guard) = worker.try_enter(1) else { return false };
    assert!(!inside.swap(true, Ordering::Relaxed), "two at once");
    inside.store(false, Ordering::Relaxed);
    drop(guard);
    true
}

#[test]
fn total_stays_between_zero_and_limit() {
    loom::model(|| {
        let gauges = InFlightGauges::new(2);
        let threads: Vec<_> = (0..2)
            .map(|at| {
                let worker = gauges.worker(at).unwrap();
                thread::spawn(move || drop(worker.try_enter(1)))
            })
            .collect();
        assert!(gauges.total() <= 2);
        for thread in threads {
            thread.join().unwrap();
        }
        assert_eq!(gauges.total(), 0);
    });
}

#[test]
fn guard_dropped_on_another_thread_releases_request() {
    loom::model(|| {
        let gauges = InFlightGauges::new(1);
        let worker = gauges.worker(0).unwrap();
        let guard = worker.try_enter(2).unwrap();
        let other = thread::spawn(move || drop(guard));
        let second = worker.try_enter(2);
        assert!(second.is_some());
        other.join().unwrap();
        assert_eq!(gauges.total(), 1);
    });
}

#[test]
fn no_request_is_served_after_drain_without_requests_in_flight() {
    loom::model(|| {
        let gauges = InFlightGauges::new(1);
        let drain = Arc::new(Drain::new());
        let worker = gauges.worker(0).unwrap();
        let serving = {
            let drain = Arc::clone(&drain);
            thread::spawn(move || {
                let guard = worker.try_enter(1).unwrap();
                // Keeps the guard, so that the request counts as in flight until the end of the check.
                (drain.admits(), guard)
            })
        };
        drain.close();
        let seen = gauges.total();
        let (admitted, guard) = serving.join().unwrap();
        assert!(!(admitted && seen == 0), "a request slipped through the drain");
        drop(guard);
    });
}

#[test]
fn drain_that_sees_no_request_in_flight_sees_their_effects() {
    loom::model(|| {
        let gauges = InFlightGauges::new(1);
        let done = Arc::new(AtomicBool::new(false));
        let guard = gauges.worker(0).unwrap().try_enter(1).unwrap();
        let serving = {
            let done = Arc::clone(&done);
            thread::spawn(move || {
                done.store(true, Ordering::Relaxed);
                drop(guard);
            })
        };
        if gauges.total() == 0 {
            assert!(done.load(Ordering::Relaxed));
        }
        serving.join().unwrap();
    });
}

#[test]
fn only_one_of_two_threads_begins_a_drain() {
    loom::model(|| {
        let drain = Arc::new(Drain::new());
        let other = {
            let drain = Arc::clone(&drain);
            thread::spawn(move || drain.begin())
        };
        let here = drain.begin();
        assert!(here != other.join().unwrap());
    });
}

#[test]
fn no_mark_is_lost_or_taken_twice() {
    loom::model(|| {
        let suspects = Arc::new(Suspects::new(2));
        let workers: Vec<_> = [(0, 5), (1, 7)]
            .into_iter()
            .map(|(peer, sent)| {
                let suspects = Arc::clone(&suspects);
                thread::spawn(move || suspects.mark(PeerId(peer), Moment::from_micros(sent)))
            })
            .collect();
        let mut taken: Vec<_> = suspects.take().collect();
        for worker in workers {
            assert!(worker.join().unwrap());
        }
        taken.extend(suspects.take());
        taken.sort_unstable();
        let expected = [(PeerId(0), Moment::from_micros(5)), (PeerId(1), Moment::from_micros(7))];
        assert_eq!(taken, expected);
    });
}

#[test]
fn latest_of_two_marks_for_one_peer_is_always_taken() {
    loom::model(|| {
        let suspects = Arc::new(Suspects::new(1));
        let other = {
            let suspects = Arc::clone(&suspects);
            thread::spawn(move || suspects.mark(PeerId(0), Moment::from_micros(9)))
        };
        suspects.mark(PeerId(0), Moment::from_micros(3));
        let early = suspects.take().map(|(_, sent)| sent).max();
        other.join().unwrap();
        let late = suspects.take().map(|(_, sent)| sent).max();
        assert_eq!(early.max(late), Some(Moment::from_micros(9)));
    });
}

#[test]
fn breaker_limit_holds_for_two_threads_and_no_count_leaks() {
    loom::model(|| {
        let breaker = Arc::new(Breaker::new());
        let inside = Arc::new(AtomicBool::new(false));
        let enter = |breaker: Arc<Breaker>, inside: Arc<AtomicBool>| {
            let Some(guard) = Breaker::enter(breaker, 1) else { return false };
            assert!(!inside.swap(true, Ordering::Relaxed), "two at once");
            inside.store(false, Ordering::Relaxed);
            drop(guard);
            true
        };
        let other = {
            let breaker = Arc::clone(&breaker);
            let inside = Arc::clone(&inside);
            thread::spawn(move || enter(breaker, inside))
        };
        let here = enter(Arc::clone(&breaker), inside);
        let there = other.join().unwrap();
        assert!(here || there, "at least one thread enters");
        assert_eq!(breaker.in_flight(), 0);
    });
}

#[test]
fn only_one_of_two_workers_reaches_the_failure_limit() {
    loom::model(|| {
        let streak = Arc::new(Streak::new());
        let other = {
            let streak = Arc::clone(&streak);
            thread::spawn(move || u32::from(streak.failed(3, 1) == Some(StreakEvent::Full)))
        };
        let full = || u32::from(streak.failed(3, 1) == Some(StreakEvent::Full));
        let here = full() + full();
        assert_eq!(here + other.join().unwrap(), 1);
    });
}

#[test]
fn last_saved_retry_is_taken_by_only_one_of_two_threads() {
    loom::model(|| {
        let budget = Arc::new(RetryBudget::new());
        (1..RetryBudget::RETRIES_SAVED_MAX).for_each(|_| assert!(budget.take()));
        let other = {
            let budget = Arc::clone(&budget);
            thread::spawn(move || {
                budget.succeeded();
                budget.take()
            })
        };
        let here = budget.take();
        assert!(
            here != other.join().unwrap(),
            "one retry was left, and one success does not pay for another"
        );
    });
}

#[test]
fn rate_limit_holds_for_two_threads() {
    loom::model(|| {
        let pace = Arc::new(RateLimit::new(1));
        let other = {
            let pace = Arc::clone(&pace);
            thread::spawn(move || pace.take(Moment::from_millis(5)))
        };
        let here = pace.take(Moment::from_millis(5));
        assert!(here != other.join().unwrap(), "exactly one of the threads may proceed");
    });
}

#[test]
fn last_token_is_taken_once_while_the_refill_changes() {
    loom::model(|| {
        let bucket = Arc::new(TokenBucket::with_tokens(1));
        let now = Moment::from_millis(1);
        let workers = [(); 2].map(|()| {
            let bucket = Arc::clone(&bucket);
            thread::spawn(move || bucket.take(now).is_ok())
        });
        bucket.set(Refill { per_second: 1e6, capacity: 9, until: Moment::MAX }, now);
        let [first, second] = workers.map(|worker| worker.join().unwrap());
        assert!(first != second && bucket.take(now).is_err());
    });
}

#[test]
fn token_is_either_taken_or_removed_while_the_capacity_shrinks() {
    loom::model(|| {
        let bucket = Arc::new(TokenBucket::with_tokens(1));
        let now = Moment::from_millis(1);
        let worker = {
            let bucket = Arc::clone(&bucket);
            thread::spawn(move || bucket.take(now).is_ok())
        };
        let removed = bucket.resize(Refill::default(), 0, now);
        assert_eq!(removed + u32::from(worker.join().unwrap()), 1);
    });
}

#[test]
fn worker_never_mixes_the_parameters_of_two_refills() {
    loom::model(|| {
        // The new rate with the old starting time would give a thousand tokens.
        let bucket = Arc::new(TokenBucket::with_tokens(0));
        let now = Moment::from_millis(1);
        let worker = {
            let bucket = Arc::clone(&bucket);
            thread::spawn(move || bucket.check(now).is_ok())
        };
        for capacity in [8, 9] {
            bucket.set(Refill { per_second: 1e6, capacity, until: Moment::MAX }, now);
        }
        assert!(!worker.join().unwrap());
    });
}

#[test]
fn last_token_of_a_shared_bucket_is_taken_once() {
    loom::model(|| {
        let quota = Quota { rate: "1/h".parse().unwrap(), burst: 2 };
        let terms = Terms { quota, delay: Duration::ZERO, now: Moment::default() };
        let bucket = Arc::new(Bucket::default());
        let take = move || bucket.take(terms, 1, || 0.0).is_ok();
        assert!(take());
        let other = thread::spawn(take.clone());
        assert_ne!(take(), other.join().unwrap());
    });
}

#[test]
fn spending_is_either_reported_or_asks_for_another_report() {
    loom::model(|| {
        let bucket = Arc::new(Bucket::default());
        assert!(bucket.note(Spending::of(1)));
        let worker = {
            let bucket = Arc::clone(&bucket);
            thread::spawn(move || bucket.note(Spending::of(1)))
        };
        let reported = bucket.take_unreported().tokens;
        assert_eq!(reported, if worker.join().unwrap() { 1 } else { 2 });
    });
}
