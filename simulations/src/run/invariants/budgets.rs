//! Checks that no window of any length has more admissions than a strict budget allows.
//!
//! A request was admitted at some time between its sending and its arrival at a backend, so it counts for the
//! windows that contain both.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::run::RunContext;
use crate::scenario::{Fault, marked};

/// Checks all requests that backends have received.
pub(in crate::run) fn within_budgets(context: &RunContext) {
    let fleet = &context.scenario.fleet;
    if !are_budgets_exact(context) {
        return;
    }
    for tenant in &fleet.tenants {
        let Some(budget) = tenant.budget.filter(|budget| budget.strict) else { continue };
        context.count_check();
        let rate = f64::from(budget.per_second) * (1.0 + f64::from(DRIFT_PPM_MAX) / 1e6);
        let burst = budget.burst.max(fleet.node_names().count() as u32);
        let (excess, end) = largest_excess(admissions(context, &tenant.host()), rate);
        if excess > f64::from(burst) + 1e-6 {
            let what = format!(
                "{} got {excess:.1} requests more than its rate in a window until {end:?}; its burst is {burst}",
                tenant.id
            );
            context.violation("within-budget", None, what);
        }
    }
}

/// Returns whether nodes promise to keep strict budgets: with a history, and with tolerable drift.
fn are_budgets_exact(context: &RunContext) -> bool {
    let drifts =
        |fault: &Fault| matches!(fault, Fault::Clock { drift_ppm, .. } if drift_ppm.abs() > DRIFT_PPM_MAX);
    let has_history =
        context.scenario.fleet.history_voters > 0 && context.driver.world() == crate::outcome::World::Memory;
    has_history && !context.scenario.faults.iter().any(|timed| drifts(&timed.fault))
}

/// Returns when each request for `host` was sent, and when it first reached a backend.
fn admissions(context: &RunContext, host: &str) -> Vec<(Duration, Duration)> {
    let mut first = BTreeMap::new();
    for receipt in context.driver.received_from(0) {
        if receipt.host == host && marked(&receipt.target).is_some() {
            let times =
                (super::sent_of(context, &receipt.target), context.recorder.since_beginning(receipt.at));
            first.entry(receipt.target).or_insert(times);
        }
    }
    first.into_values().collect()
}

/// Returns the maximum of `admissions - rate x length` over all windows, with the end of that window.
///
/// The score of a start is `rate x start` plus the admissions since. An admission counts for all starts up to
/// its own, so a start matters only while it leads over all earlier ones. `leads` has by how much.
fn largest_excess(admissions: Vec<(Duration, Duration)>, rate: f64) -> (f64, Duration) {
    let mut events: Vec<_> =
        admissions.into_iter().flat_map(|(sent, end)| [(sent, None), (end, Some(sent))]).collect();
    events.sort_unstable();
    let mut leads = BTreeMap::new();
    let mut best = 0.0;
    let mut largest = (0.0, Duration::ZERO);
    for (now, completed) in events {
        let allowance = rate * now.as_secs_f64();
        match completed {
            None if allowance > best => {
                leads.insert(now, allowance - best);
                best = allowance;
            }
            None => {}
            Some(sent) => best += shorten_leads(&mut leads, sent),
        }
        if best - allowance > largest.0 {
            largest = (best - allowance, now);
        }
    }
    largest
}

/// Takes one admission from the leads of the starts after `sent`, and returns what remains of it.
fn shorten_leads(leads: &mut BTreeMap<Duration, f64>, sent: Duration) -> f64 {
    let mut rest = 1.0;
    while let Some((&start, lead)) = leads.range_mut(sent + Duration::from_nanos(1)..).next() {
        if *lead > rest {
            *lead -= rest;
            return 0.0;
        }
        rest -= *lead;
        leads.remove(&start);
    }
    rest
}

/// The drift of clocks that budgets tolerate.
const DRIFT_PPM_MAX: i32 = 1_000;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::fleet::ReceivedRequest;
    use crate::run::testing::{NONE, TestRun, ms, receipt};

    proptest! {
        #[test]
        fn result_is_that_of_trying_every_window(times in prop::collection::vec((0..60u64, 0..20u64), 0..40), rate in 1.0..2_000.0) {
            let admissions: Vec<_> = times.iter().map(|(at, took)| (Duration::from_millis(*at), Duration::from_millis(at + took))).collect();
            let windows = admissions.iter().flat_map(|(start, _)| admissions.iter().map(move |(_, end)| (*start, *end)));
            let excess = |(start, end): (Duration, Duration)| {
                let inside = admissions.iter().filter(|(sent, received)| start <= *sent && *received <= end);
                inside.count() as f64 - rate * end.saturating_sub(start).as_secs_f64()
            };
            let expected = windows.map(excess).fold(0.0, f64::max);
            prop_assert!((largest_excess(admissions, rate).0 - expected).abs() < 1e-6);
        }
    }

    const EXCEEDED: [&str; 1] = ["within-budget"];
    const HISTORY: &str = "fleet.history = { voters = 1 }";
    const STRICT: &str = "tenants.shop.budget = { per_second = 1, burst = 4, strict = true }";

    /// Returns a run in which backends have received one request at each of these times.
    fn admitted(changes: &[&str], times_ms: &[u64]) -> TestRun {
        let run = TestRun::new(changes);
        for (number, at_ms) in times_ms.iter().enumerate() {
            run.send(ms(*at_ms));
            let target = format!("/?rehearsal=web/{number}");
            run.fleet().receipts.push(ReceivedRequest { target, ..receipt(&["eu-1"], "eu", *at_ms) });
        }
        run
    }

    #[test]
    fn window_may_contain_the_burst_and_the_rate() {
        assert_eq!(admitted(&[HISTORY, STRICT], &[0, 0, 0, 0, 1_000]).check(within_budgets), NONE);
        assert_eq!(admitted(&[HISTORY, STRICT], &[0, 0, 0, 0, 900]).check(within_budgets), EXCEEDED);
    }

    #[test]
    fn idle_time_earns_no_more_than_the_burst() {
        assert_eq!(admitted(&[HISTORY, STRICT], &[50_000; 5]).check(within_budgets), EXCEEDED);
    }

    #[test]
    fn retry_of_a_request_is_no_further_admission() {
        let run = admitted(&[HISTORY, STRICT], &[0; 4]);
        run.fleet().receipts.push(receipt(&["eu-1", "us-1"], "us", 10));
        assert_eq!(run.check(within_budgets), NONE);
    }

    #[test]
    fn only_strict_budgets_are_checked_and_only_with_tolerable_drift() {
        let drift = |ppm: i32| {
            format!("fault = [{{ kind = 'clock', at = '1s', nodes = ['any'], drift_ppm = {ppm} }}]")
        };
        let lenient = "tenants.shop.budget = { per_second = 1, burst = 4 }";
        assert_eq!(admitted(&[HISTORY, lenient], &[0; 9]).check(within_budgets), NONE);
        assert_eq!(admitted(&[HISTORY, STRICT, &drift(-1_001)], &[0; 9]).check(within_budgets), NONE);
        assert_eq!(admitted(&[HISTORY, STRICT, &drift(1_000)], &[0; 9]).check(within_budgets), EXCEEDED);
    }
}
