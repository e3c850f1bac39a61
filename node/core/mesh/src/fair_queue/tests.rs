//! Tests the order in which a full tunnel takes parts.

use super::*;

const BULK: Part = Part { bytes: 16 * 1024, is_urgent: false };
const SMALL: Part = Part { bytes: 1_000, is_urgent: true };

fn tenant(number: usize) -> TenantId {
    format!("t{number}").parse().unwrap()
}

/// Returns each tenant's share of the bytes, if it has this many streams that endlessly send such parts.
fn shares(loads: &[(usize, Part)]) -> Vec<f64> {
    let mut queue = FairQueue::default();
    let mut sent = vec![0; loads.len()];
    let mut ready: Vec<_> =
        loads.iter().enumerate().flat_map(|(at, (streams, _))| vec![at; *streams]).collect();
    for _ in 0..5_000 {
        for at in std::mem::take(&mut ready) {
            let part = loads[at].1;
            while queue.try_pass(&tenant(at), part) {
                sent[at] += part.bytes;
            }
            queue.push(&tenant(at), part, at);
        }
        // Several parts leave before their writers run again.
        for _ in 0..4 {
            queue.pop(|at| {
                sent[at] += loads[at].1.bytes;
                ready.push(at);
                true
            });
        }
    }
    sent.iter().map(|bytes| *bytes as f64 / sent.iter().sum::<u64>() as f64).collect()
}

#[test]
fn tenants_get_equal_shares_whatever_their_streams() {
    let urgent = Part { bytes: 50_000, is_urgent: true };
    for loads in [[(100, BULK), (1, BULK), (3, BULK)], [(200, urgent), (1, BULK), (50, SMALL)]] {
        let shares = shares(&loads);
        assert!(shares.iter().all(|share| (0.32..0.35).contains(share)), "{loads:?}: {shares:?}");
    }
}

/// Returns a queue in which tenant 0 has used its share, and has 100 parts waiting.
fn full() -> FairQueue<&'static str> {
    let mut queue = FairQueue::default();
    while queue.try_pass(&tenant(0), BULK) {}
    (0..101).for_each(|_| queue.push(&tenant(0), BULK, "bulk"));
    queue.pop(|_| true);
    queue
}

fn next(queue: &mut FairQueue<&'static str>) -> Option<&'static str> {
    let mut woken = None;
    queue.pop(|writer| woken.replace(writer).is_none());
    woken
}

#[test]
fn small_part_passes_the_downloads_of_its_own_and_of_other_tenants() {
    let mut queue = full();
    assert!(queue.try_pass(&tenant(0), SMALL));
    assert!(queue.try_pass(&tenant(1), SMALL));
    assert!(!queue.try_pass(&tenant(0), BULK));
}

#[test]
fn urgent_parts_come_first_but_do_not_stall_the_others() {
    let mut queue = full();
    (0..100).for_each(|_| queue.push(&tenant(0), SMALL, "small"));
    let order: Vec<_> = (0..40).map(|_| next(&mut queue).unwrap()).collect();
    assert_eq!(order.iter().position(|writer| *writer == "bulk"), Some(usize::from(OVERTAKEN_MAX)));
}

#[test]
fn idle_tenant_saves_only_a_little_of_its_share() {
    let mut queue = full();
    assert!(queue.try_pass(&tenant(1), SMALL));
    while next(&mut queue).is_some() {}
    let passed = std::iter::from_fn(|| queue.try_pass(&tenant(1), BULK).then_some(BULK.bytes));
    assert_eq!(passed.sum::<u64>(), LAG_BYTES_MAX);
}

#[test]
fn parts_of_cancelled_requests_are_skipped_without_charge() {
    let mut queue = FairQueue::default();
    for (number, writer) in [(0, "gone"), (0, "gone"), (0, "first"), (1, "second")] {
        queue.push(&tenant(number), BULK, writer);
    }
    let mut offered = Vec::new();
    let popped = queue.pop(|writer| {
        offered.push(writer);
        writer != "gone"
    });
    assert_eq!((popped, offered), (Some(BULK.bytes), vec!["gone", "gone", "first"]));
    assert_eq!([next(&mut queue), next(&mut queue)], [Some("second"), None]);
    assert!(queue.is_empty());
}

#[test]
fn tenants_without_waiting_parts_are_forgotten() {
    let mut queue = full();
    for number in 1..10_000 {
        assert!(queue.try_pass(&tenant(number), SMALL));
        assert!(queue.lanes.len() <= IDLE_LANES_MAX + 2);
    }
    assert_eq!(next(&mut queue), Some("bulk"));
}
