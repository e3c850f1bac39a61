//! Requests when every node of the nearest compliant region is killed under load.
//!
//! `simulations/scenarios/region-lost.toml` tests how soon the failure is detected and how long requests
//! take. That needs simulated time, because a busy machine delays real processes.

use std::time::{Duration, Instant};

use graticule_local_fleet::{Region, at};
use graticule_tests::{
    EU_CENTRAL, EU_WEST, Fleet, Load, Outcome, Plan, Step, TestRequest, US_EAST, ask, eventually, now,
    run_test_alone, run_timing_test,
};
use http::Method;
use tokio::time::sleep;

#[test]
fn requests_fail_over_to_the_next_compliant_region() {
    run_test_alone(Duration::from_mins(3), async {
        let mut fleet = fleet().await;
        let load = Load::start(&edges(&fleet), CLIENTS, mix(), PAUSE);
        sleep(Duration::from_secs(2)).await;
        load.until_served(100).await;
        let first_kill = kill(&mut fleet, "eu-west");
        fleet.until_able("eu-west", "eu-only", false).await;
        let first_detected = now();
        sleep(Duration::from_secs(8)).await;
        let second_kill = kill(&mut fleet, "eu-central");
        fleet.until_able("eu-central", "eu-only", false).await;
        let second_detected = now();
        // Requests without another region first wait 8 s for these nodes.
        sleep(Duration::from_secs(11)).await;
        let outcomes = load.stop().await;

        let outcome = FailoverOutcome {
            fleet: &fleet,
            outcomes,
            first_kill,
            first_detected,
            second_kill,
            second_detected,
        };
        println!("{}", outcome.figures());
        outcome.before_anything_the_nearest_region_serves();
        outcome.next_region_serves_requests();
        outcome.everything_that_can_be_repeated_is_answered();
        outcome.few_requests_fail_after_detection();
        outcome.nothing_that_must_not_be_repeated_is_done_twice();
        outcome.without_a_compliant_region_the_refusal_says_so();
        outcome.fallback_requests_are_served();
        outcome.forbidden_regions_receive_no_requests();
    });
}

#[test]
#[ignore = "judges by the real clock; run .ci/suite timing"]
fn recovered_region_is_used_again() {
    // This thread carries all packets of six nodes. If it has to wait for a core, their handshakes time out.
    run_timing_test(Duration::from_mins(2), async {
        let mut fleet = fleet().await;
        kill(&mut fleet, "eu-west");
        kill(&mut fleet, "eu-central");
        fleet.until_able("eu-west", "eu-only", false).await;
        fleet.until_able("eu-central", "eu-only", false).await;
        let asked = TestRequest::get("eu-only.example", "/");
        assert_eq!(
            ask(fleet.edge("us-east"), &asked).await.refusal().as_deref(),
            Some("no-compliant-region")
        );

        fleet
            .nodes
            .iter_mut()
            .filter(|node| node.region == "eu-central")
            .for_each(graticule_tests::Node::start);
        eventually("the recovered region serves", Duration::from_secs(20), async || {
            let answer = ask(fleet.edge("us-east"), &asked).await;
            if answer.region() == Some("eu-central") { Ok(()) } else { Err(answer) }
        })
        .await;
    });
}

async fn fleet() -> Fleet {
    // From Ashburn, Paris is only a few milliseconds nearer than Frankfurt, and a busy machine delays packets by more.
    let eu_west = Region { city: "Saint-Pierre", coordinates: at(46.78, -56.18), ..EU_WEST };
    let fleet = Plan::new([EU_CENTRAL, eu_west, US_EAST])
        .nodes_per_region(2)
        .backends_per_region(2)
        .over_wan()
        .tenant("eu-only", "[[match]]\nhost = \"eu-only.example\"\n[residency]\nallow = [\"set:EU\"]")
        .tenant(
            "fallback",
            "[[match]]\nhost = \"fallback.example\"\n[residency]\nallow = [\"set:EU\"]\nfallback = [[\"country:US\"]]",
        )
        .start()
        .await;
    fleet.until_settled().await;
    fleet
}

fn edges(fleet: &Fleet) -> Vec<std::net::SocketAddr> {
    fleet.nodes_in("us-east").map(|node| node.http).collect()
}

fn kill(fleet: &mut Fleet, region: &str) -> Instant {
    fleet.kill_region(region);
    now()
}

/// Fast and slow requests, so that a kill interrupts some of every kind.
fn mix() -> Vec<Step> {
    let step = |host, method, path, body_bytes| Step { host, method, path, body_bytes };
    vec![
        step("eu-only.example", Method::GET, "/", 0),
        step("eu-only.example", Method::POST, "/orders", 2_000),
        step("fallback.example", Method::GET, "/slow?wait_ms=100", 0),
        step("eu-only.example", Method::PUT, "/basket", 2_000),
        step("fallback.example", Method::POST, "/slow?wait_ms=100", 500),
        step("eu-only.example", Method::GET, "/slow?wait_ms=100", 0),
        step("fallback.example", Method::GET, "/", 0),
        step("eu-only.example", Method::POST, "/slow?wait_ms=100", 500),
    ]
}

/// The outcomes of all requests, and the times of the failures.
struct FailoverOutcome<'f> {
    fleet: &'f Fleet,
    outcomes: Vec<Outcome>,
    first_kill: Instant,
    first_detected: Instant,
    second_kill: Instant,
    second_detected: Instant,
}

impl FailoverOutcome<'_> {
    fn before_anything_the_nearest_region_serves(&self) {
        let before: Vec<_> = self.outcomes.iter().filter(|outcome| outcome.ended < self.first_kill).collect();
        let nearest = before.iter().filter(|outcome| outcome.region() == Some("eu-west")).count();
        assert!(before.len() > 100, "too little load: {}", before.len());
        // On a busy machine, a node can seem to have failed for a moment, so only the majority is
        // certain.
        assert!(nearest * 2 > before.len(), "{nearest} of {} before the kill", before.len());
    }

    fn next_region_serves_requests(&self) {
        let after = self.between(self.first_detected, self.second_kill);
        let next = after.iter().filter(|outcome| outcome.region() == Some("eu-central")).count();
        // A node can seem to have failed for a moment here, too. Other checks require that all requests
        // are served.
        assert!(next * 2 > after.len(), "{next} of {} after the first kill", after.len());
    }

    fn everything_that_can_be_repeated_is_answered(&self) {
        let all = self.between(self.outcomes[0].started, self.second_kill);
        let repeatable: Vec<_> =
            all.into_iter().filter(|outcome| outcome.step.method.is_idempotent()).collect();
        expect_all(&repeatable, "repeatable", Outcome::is_served);
    }

    fn few_requests_fail_after_detection(&self) {
        let after = self.between(self.first_detected, self.second_kill);
        let failed = after.iter().filter(|outcome| !outcome.is_served()).count();
        assert!(after.len() > 200, "too little load: {}", after.len());
        assert!(failed * 1_000 < after.len(), "{failed} of {} failed", after.len());
    }

    /// A request that a failed node had accepted may be lost. It then returns an error, and was
    /// processed at most once.
    fn nothing_that_must_not_be_repeated_is_done_twice(&self) {
        let once = self.outcomes.iter().filter(|outcome| outcome.step.method == Method::POST);
        for outcome in once.clone() {
            let seen = self.fleet.seen(&outcome.id).len();
            assert!(seen <= 1, "{} was processed {seen} times", outcome.id);
            assert!(!outcome.is_served() || seen == 1, "{} was successful but not processed", outcome.id);
        }
        let lost = once.filter(|outcome| outcome.started < self.first_detected && !outcome.is_served());
        expect_all(&lost.collect::<Vec<_>>(), "accepted by nodes that died", |outcome| {
            // The last one occurs if the other region also seems to have failed for a moment.
            let reasons = ["502 tunnel-lost", "504 tunnel-timeout", "503 no-compliant-region"];
            reasons.contains(&outcome.told().as_str())
        });
    }

    fn without_a_compliant_region_the_refusal_says_so(&self) {
        let refused: Vec<_> =
            self.after(self.second_detected).into_iter().filter(|outcome| is_eu_only(outcome)).collect();
        expect_all(&refused, "without a compliant region", |outcome| {
            let retry = outcome.answer.as_ref().is_ok_and(|answer| answer.header("retry-after").is_some());
            outcome.told() == "503 no-compliant-region" && retry
        });
    }

    fn fallback_requests_are_served(&self) {
        let fallen_back: Vec<_> =
            self.after(self.second_detected).into_iter().filter(|outcome| !is_eu_only(outcome)).collect();
        expect_all(&fallen_back, "falling back", |outcome| outcome.region() == Some("us-east"));
    }

    fn forbidden_regions_receive_no_requests(&self) {
        let outside = self.fleet.backends.iter().filter(|backend| backend.region == "us-east");
        let received: Vec<_> = outside.flat_map(graticule_tests::Backend::received).collect();
        assert!(!received.is_empty(), "no request has fallen back");
        let strays = received.iter().filter(|received| received.headers["host"] == "eu-only.example").count();
        assert_eq!(strays, 0, "requests of the EU-only tenant outside of the EU");
    }

    /// Returns the requests that started between two times, early enough to end before the second one.
    fn between(&self, from: Instant, until: Instant) -> Vec<&Outcome> {
        let until = until.checked_sub(Duration::from_secs(1)).expect("a kill after more than a second");
        self.outcomes.iter().filter(|outcome| outcome.started >= from && outcome.started < until).collect()
    }

    fn after(&self, from: Instant) -> Vec<&Outcome> {
        self.outcomes.iter().filter(|outcome| outcome.started >= from).collect()
    }

    /// Returns statistics for the test output.
    fn figures(&self) -> String {
        let ms = |outcome: &&Outcome| {
            let since = outcome.started.checked_duration_since(self.first_kill);
            since.map_or(-1.0, |since| since.as_secs_f64() * 1_000.0)
        };
        let all = self.between(self.outcomes[0].started, self.second_kill);
        let lost: Vec<_> = all.iter().copied().filter(|outcome| !outcome.is_served()).collect();
        let is_slow = |outcome: &&Outcome| outcome.took() > Duration::from_millis(250) + waits(outcome);
        let slow: Vec<_> =
            all.iter().copied().filter(|outcome| outcome.is_served()).filter(is_slow).collect();
        let latest = |of: &[&Outcome]| of.iter().map(ms).fold(-1.0, f64::max);
        format!(
            "{} requests; {} were slow, the last one started {:.0} ms after the kill; {} were lost, the last {:.0} ms after it",
            self.outcomes.len(),
            slow.len(),
            latest(&slow),
            lost.len(),
            latest(&lost),
        )
    }
}

/// Asserts that `holds` is true for all outcomes, and that there is at least one.
fn expect_all(outcomes: &[&Outcome], which: &str, holds: impl Fn(&Outcome) -> bool) {
    assert!(!outcomes.is_empty(), "no requests {which}");
    let odd: Vec<_> = outcomes.iter().filter(|outcome| !holds(outcome)).collect();
    let told = odd.iter().take(20).map(|outcome| {
        let Step { host, method, path, .. } = &*outcome.step;
        format!(
            "{} {method} {host}{path}: {} by {:?} after {:?}",
            outcome.id,
            outcome.told(),
            outcome.region(),
            outcome.took()
        )
    });
    let told: Vec<_> = told.collect();
    assert!(odd.is_empty(), "{} of {} requests {which}:\n{}", odd.len(), outcomes.len(), told.join("\n"));
}

fn is_eu_only(outcome: &Outcome) -> bool {
    outcome.step.host == "eu-only.example"
}

/// Returns the delay of the backend for a request.
fn waits(outcome: &Outcome) -> Duration {
    Duration::from_millis(if outcome.step.path.contains("wait_ms=100") { 100 } else { 0 })
}

const CLIENTS: usize = 48;
const PAUSE: Duration = Duration::from_millis(20);
