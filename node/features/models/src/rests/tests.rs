//! Who avoids a target after which failures, and how it returns.

use super::*;

const ONE: RestId = RestId { tenant: 1, target: 8 };
const OTHER: RestId = RestId { tenant: 2, target: 8 };
const BYTES: usize = 1_000;

fn at(seconds: u64) -> Moment {
    Moment::from_millis(seconds * 1_000)
}

fn setback(cause: RestCause, began_s: u64) -> Setback {
    Setback { cause, began: at(began_s), retry_after: None, is_shared: false, request_bytes: BYTES }
}

#[test]
fn rate_limit_rests_a_target_for_one_tenant_and_an_outage_for_all() {
    for (cause, is_shared) in [(RestCause::RateLimited, false), (RestCause::Unavailable, true)] {
        let rests = Rests::default();
        let retry_after = Some(Duration::from_secs(2));
        rests.fail(ONE, &Setback { retry_after, is_shared, ..setback(cause, 1) }, None, at(1));
        assert!(rests.get(ONE, at(2)).unwrap().is_requested);
        assert_eq!(rests.get(OTHER, at(2)).map(|rest| rest.is_requested), is_shared.then_some(false));
        assert_eq!(rests.get(ONE, at(3)), None);
    }
}

#[test]
fn one_request_probes_every_few_seconds_and_its_answer_ends_the_rest() {
    let rests = Rests::default();
    let retry_after = Some(Duration::from_hours(1));
    rests.fail(ONE, &Setback { retry_after, ..setback(RestCause::RateLimited, 1) }, None, at(1));
    let probes = [2, 6, 6, 10, 11].map(|second| rests.claim_probe(ONE, BYTES, at(second)).is_some());
    assert_eq!(probes, [false, true, false, false, true]);
    assert!(rests.claim_probe(ONE, BYTES / 10, at(11)).is_some(), "a much shorter request need not wait");
    rests.answer(ONE, at(0), true, at(12));
    assert!(rests.get(ONE, at(12)).is_some(), "that request was admitted before the limit was reached");
    rests.answer(ONE, at(11), true, at(12));
    assert_eq!(rests.get(ONE, at(12)), None);
}

#[test]
fn errors_and_broken_streams_count_only_in_a_row() {
    for cause in [RestCause::Failing, RestCause::BrokenStreams] {
        let rests = Rests::default();
        let fail = |second| rests.fail(ONE, &setback(cause, second), None, at(second)).is_some();
        assert_eq!([1, 2].map(fail), [false, false]);
        rests.answer(ONE, at(3), true, at(3));
        assert_eq!([4, 5, 6].map(fail), [false, false, true]);
        rests.answer(ONE, at(7), false, at(7));
        assert_eq!(rests.get(ONE, at(7)).is_some(), cause == RestCause::BrokenStreams);
    }
}

#[test]
fn probes_after_a_disconnect_leave_time_for_the_next_target_except_for_a_rare_trial() {
    let rests = Rests::default();
    rests.fail(ONE, &setback(RestCause::GivenUp, 0), None, at(6));
    assert_eq!(rests.get(OTHER, at(6)), None);
    let patience = [20, 40, 60, 180].map(|second| {
        let probe = rests.claim_probe(ONE, BYTES, at(second)).unwrap();
        rests.end_probe(probe, at(second + 3));
        probe.patience.unwrap().as_secs()
    });
    assert_eq!(patience, [2, 3, 2, 3]);
    let is_limited = |second| rests.claim_probe(ONE, BYTES, at(second)).unwrap().patience.is_some();
    assert_eq!([370, 380].map(is_limited), [false, true]);
}

#[test]
fn target_that_answers_meanwhile_does_not_hang() {
    let rests = Rests::default();
    let timeout = Setback { is_shared: true, ..setback(RestCause::Silent, 1) };
    rests.answer(OTHER, at(2), true, at(3));
    assert!(rests.fail(ONE, &timeout, None, at(31)).is_some());
    assert_eq!(rests.get(OTHER, at(31)), None);
    rests.answer(ONE, at(32), true, at(33));
    assert_eq!(rests.fail(ONE, &timeout, None, at(34)), None);
}

#[test]
fn tenant_cannot_renew_a_shared_rest_with_its_own_probes() {
    let rests = Rests::default();
    let timeout = |began_s| Setback { is_shared: true, ..setback(RestCause::Silent, began_s) };
    rests.fail(ONE, &timeout(0), None, at(2));
    let own = rests.claim_probe(ONE, BYTES, at(7));
    assert!(own.is_some() && rests.claim_probe(OTHER, BYTES, at(7)).is_some());
    rests.answer(OTHER, at(7), true, at(7));
    rests.fail(ONE, &timeout(8), own, at(10));
    assert!(rests.get(ONE, at(10)).is_some() && rests.get(OTHER, at(10)).is_none());
}

#[test]
fn many_failing_targets_of_one_tenant_displace_no_rest_of_another() {
    let rests = Rests::default();
    rests.fail(OTHER, &setback(RestCause::RateLimited, 1), None, at(1));
    for target in 0..2 * RESTS_MAX as u64 {
        rests.fail(RestId { target, ..ONE }, &setback(RestCause::RateLimited, 2), None, at(2));
    }
    assert!(rests.get(OTHER, at(2)).is_some());
    assert_eq!(rests.table.load().len(), TENANT_RESTS_MAX + 1);
}
