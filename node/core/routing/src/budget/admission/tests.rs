//! Tests which budgets a request uses up, and what a rejection tells the client.

use graticule_node_atomics::{Moment, Refill};
use graticule_node_http::headers::Headers;
use graticule_node_policy::document::testing::{loaded, policy_with_budgets, tenant_with_budgets};
use graticule_node_policy::policy::{Budget, Content};
use proptest::prelude::*;

use super::*;
use crate::budget::Reservation;
use crate::budget::testing::{Call, budgets};

#[test]
fn ten_a_minute_admit_ten_at_once_and_then_one_every_six_seconds() {
    let budgets = budgets("a = { rate = '10/m', per = 'address' }");
    assert_eq!(
        [0, 5_999, 6_000, 60_000].map(|millis| Call::at(millis).admitted_of_ten(&budgets)),
        [10, 0, 1, 9]
    );
}

#[test]
fn five_a_day_refill_one_request_in_a_fifth_of_a_day() {
    let budgets = budgets("a = { rate = '5/d', burst = 5, per = 'address' }");
    assert_eq!(
        [0, 17_279_999, 17_280_000].map(|millis| Call::at(millis).admitted_of_ten(&budgets)),
        [5, 0, 1]
    );
}

#[test]
fn excepted_network_is_neither_limited_nor_counted() {
    let budgets =
        budgets("a = { rate = '3/h', burst = 3, except.networks = ['192.0.2.8/29'], expose = true }");
    let excepted = Call { client: 9, ..Call::default() };
    assert_eq!((excepted.admitted_of_ten(&budgets), excepted.remaining(&budgets)), (10, vec![]));
    assert_eq!(Call::at(0).admitted_of_ten(&budgets), 3);
}

#[test]
fn remaining_requests_are_those_that_would_be_admitted() {
    let budgets = budgets(
        "a = { rate = '10/m', burst = 3, per = 'address', expose = true }, b = { in_flight_max = 7, expose = true }, \
         hidden = { rate = '9/s' }, trial = { rate = '9/s', shadow = true, expose = true }",
    );
    let _permits = Call::at(0).to(&budgets).unwrap();
    assert_eq!(Call::at(0).remaining(&budgets), [(2, Some(6)), (6, None)]);
    assert_eq!(Call::at(2_000).admitted_of_ten(&budgets), 2);
    assert_eq!(Call::at(2_000).remaining(&budgets)[0], (0, Some(4)));
    assert_eq!(Call::at(6_000).remaining(&budgets)[0], (1, Some(6)));
}

#[test]
fn remaining_requests_of_a_strict_budget_are_the_tokens_of_this_node() {
    let budgets = budgets("a = { rate = '10/m', burst = 9, strict = true, expose = true }");
    budgets.all()[0]
        .leased()
        .unwrap()
        .bucket
        .set(Refill { per_second: 0.125, capacity: 3, until: Moment::MAX }, Moment::default());
    Call::at(60_000).to(&budgets).unwrap();
    assert_eq!(Call::at(61_000).remaining(&budgets), [(2, Some(7))]);
}

#[test]
fn request_succeeds_when_retry_after_has_passed() {
    let budgets = budgets("a = { rate = '10/m', burst = 5, per = 'address' }");
    assert_eq!(Call::at(0).admitted_of_ten(&budgets), 5);
    let retry_after = |millis| Call::at(millis).to(&budgets).unwrap_err().retry_after_seconds();
    assert_eq!([0, 1_000, 5_999].map(retry_after), [6, 5, 1]);
    assert_eq!(Call::at(6_000).admitted_of_ten(&budgets), 1);
}

#[test]
fn retry_after_of_a_tiny_share_is_at_most_the_period_of_the_rate() {
    let budgets = budgets("a = { rate = '10/m', strict = true }");
    let retry_after = |per_second| {
        budgets.all()[0]
            .leased()
            .unwrap()
            .bucket
            .set(Refill { per_second, capacity: 1, until: Moment::MAX }, Moment::default());
        Call::at(0).to(&budgets).unwrap_err().retry_after_seconds()
    };
    assert_eq!([0.125, 0.000_01].map(retry_after), [8, 60]);
}

#[test]
fn retry_after_of_an_equal_share_is_the_whole_wait() {
    let budgets = budgets("a = { rate = '1/m', strict = true }");
    let leased = budgets.all()[0].leased().unwrap();
    leased.bucket.set(Refill { per_second: 1.0 / 128.0, capacity: 1, until: Moment::MAX }, Moment::default());
    leased.publish(Enforcement::Approximate, 0.5);
    assert_eq!(Call::at(0).to(&budgets).unwrap_err().retry_after_seconds(), 128);
}

#[test]
fn rejection_names_the_budget_with_the_longest_wait() {
    for (short, long) in [("a", "b"), ("b", "a")] {
        let budgets = budgets(&format!(
            "{short} = {{ rate = '1/s', per = 'address' }}, {long} = {{ rate = '1/h', per = 'address' }}"
        ));
        assert!(Call::at(0).to(&budgets).is_ok());
        let exceeded = Call::at(0).to(&budgets).unwrap_err();
        assert_eq!(
            (&*exceeded.limiter.budget.name.to_string(), exceeded.retry_after_seconds()),
            (long, 3_600)
        );
    }
}

#[test]
fn no_spelling_of_a_method_evades_its_budget() {
    let budgets = budgets("a = { rate = '1/s', methods = ['POST', 'GET'] }");
    let applies = |name: &str| {
        let method = &name.parse().unwrap();
        let headers = &Headers::new();
        budgets.all()[0].budget.applies_to(&Content { method, path: "/", query: "", headers }, &[])
    };
    assert_eq!(["POST", "post", "Get", "HEAD", "head"].map(applies), [true; 5]);
    assert_eq!(["PUT", "POSTS", "options"].map(applies), [false; 3]);
}

#[test]
fn only_a_missing_lease_makes_a_budget_unavailable() {
    let budgets = budgets("a = { rate = '10/m', strict = true }");
    for enforcement in Enforcement::ALL {
        budgets.all()[0].leased().unwrap().publish(enforcement, 0.0);
        let exceeded = Call::at(0).to(&budgets).unwrap_err();
        let expected = if enforcement == Enforcement::NoLease {
            Reason::BudgetUnavailable
        } else {
            Reason::BudgetExceeded
        };
        assert_eq!((exceeded.reason(), exceeded.retry_after_seconds()), (expected, 1));
    }
}

#[test]
fn request_that_a_rate_rejects_is_not_in_flight() {
    let budgets = budgets("busy = { in_flight_max = 5 }, rate = { rate = '1/s' }");
    let _first = Call::at(0).to(&budgets).unwrap();
    assert_eq!(Call::at(0).to(&budgets).unwrap_err().limiter.budget.name.to_string(), "rate");
    assert_eq!(budgets.all()[0].meter.in_flight(), 1);
}

#[test]
fn request_beyond_the_concurrency_limit_uses_no_token_and_is_no_demand() {
    let budgets = budgets("all = { rate = '3/s' }, busy = { in_flight_max = 1 }");
    let first = Call::at(0).to(&budgets).unwrap();
    assert_eq!(Call::at(0).admitted_of_ten(&budgets), 0);
    assert_eq!(budgets.all()[0].meter.exceeded(), 0);
    drop(first);
    assert_eq!(Call::at(0).admitted_of_ten(&budgets), 2);
}

#[test]
fn shadow_concurrency_limit_counts_the_excess_and_returns_to_zero() {
    let budgets = budgets("a = { in_flight_max = 2, shadow = true }");
    let permits: Vec<_> = (0..5).map(|_| Call::at(0).to(&budgets).unwrap()).collect();
    let meter = &budgets.all()[0].meter;
    assert_eq!((meter.admitted(), meter.exceeded()), (2, 3));
    drop(permits);
    assert_eq!(meter.in_flight(), 0);
}

#[test]
fn request_finds_its_limiters_and_quotas_among_many_in_their_order() {
    let limits = ["rate = '5/s'", "rate = '5/s', per = 'address'", "quota = '5/day'", "in_flight_max = 5"];
    let prefixes = ["/", "/a", "/a/b", "/b", "/A.json"];
    let written =
        (0..40).map(|at| format!("b{at} = {{ {}, path_prefix = '{}' }}", limits[at % 4], prefixes[at % 5]));
    let policy = policy_with_budgets(&written.collect::<Vec<_>>().join(", "));
    let (budgets, tenant) = (Budgets::new(&policy, 1), &policy.tenants[0]);
    for (target, count) in [("/c", 8), ("/a", 16), ("/a.JSON", 24), ("/A/b/c", 24), ("/b/../a", 24)] {
        Call { target, ..Call::default() }.with_request(|index, request| {
            let all = budgets.of(index).iter().filter(|limiter| request.is_counted_by(&limiter.budget));
            let limiters = budgets.counting(index, request, |_| true);
            assert!(limiters.iter().map(|it| &it.key).eq(all.map(|it| &it.key)), "{target}");
            let counts = |(budget, _): &(&Budget, _)| request.is_counted_by(budget);
            let all = budgets.quotas.of(index, tenant).filter(counts);
            let quotas: Vec<_> =
                budgets.quotas.among(index, request.candidates(tenant)).filter(counts).collect();
            assert!(
                quotas.iter().map(|(_, it)| &it.common.name).eq(all.map(|(_, it)| &it.common.name)),
                "{target}"
            );
            assert_eq!(limiters.len() + quotas.len(), count, "{target}");
        });
    }
}

#[test]
fn budget_of_a_consumer_counts_no_other_requests() {
    let mut policy = policy_with_budgets("plan = { rate = '2/s' }");
    let tenant = Arc::make_mut(&mut policy.tenants[0]);
    let budget = Budget { consumer: Some("partner".parse().unwrap()), ..tenant.budgets[0].clone() };
    tenant.budgets = [budget].into_iter().collect();
    let budgets = Budgets::new(&policy, 1);
    let admitted = |consumer| Call { consumer, ..Call::default() }.admitted_of_ten(&budgets);
    assert_eq!([None, Some("other"), Some("partner"), None].map(admitted), [10, 10, 2, 10]);
}

#[test]
fn tenants_keep_their_own_buckets_when_their_positions_change() {
    let policy = |ids: &[&str]| {
        let written = "all = { rate = '5/s' }, each = { rate = '3/s', per = 'address' }";
        loaded(&ids.iter().map(|id| tenant_with_budgets(id, written)).collect::<Vec<_>>()).policy
    };
    let before = Budgets::new(&policy(&["b"]), 1);
    assert_eq!(Call::default().admitted_of_ten(&before), 3);
    let after = before.follow(&policy(&["a", "b"]));
    let admitted = |tenant, client| Call { tenant, client, ..Call::default() }.admitted_of_ten(&after);
    assert_eq!([admitted(0, 0), admitted(1, 0), admitted(1, 1)], [3, 0, 2]);
    assert_eq!(admitted(2, 0), 10, "there is no such tenant, and so no budget");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn limit_per_address_is_a_token_bucket_for_each_client(
        calls in prop::collection::vec((0..3u8, 0..120u64), 1..150),
    ) {
        let budgets = budgets("a = { rate = '4/s', burst = 3, per = 'address' }");
        // The model counts a token as the 250 ms in which it is refilled.
        let mut credits = [750; 3];
        let mut millis = 0;
        for (client, pause) in calls {
            millis += pause;
            credits = credits.map(|credit: u64| (credit + pause).min(750));
            let credit = &mut credits[usize::from(client)];
            let is_admitted = Call { client, ..Call::at(millis) }.to(&budgets).is_ok();
            prop_assert_eq!(is_admitted, *credit >= 250);
            *credit -= 250 * u64::from(is_admitted);
        }
    }
}

/// Calls `test` with 6,000 tokens a minute, for the whole tenant and for each client.
fn with_tokens(keys: &str, test: impl Fn(&Budgets)) {
    for per in ["tenant", "address"] {
        test(&budgets(&format!("a = {{ unit = 'tokens', rate = '6000/m', per = '{per}'{keys} }}")));
    }
}

fn reserve(budgets: &Budgets, tokens: u64, millis: u64) -> Result<Reservation, u64> {
    Call::at(millis).reserve(budgets, tokens)
}

#[test]
fn prompt_beyond_the_burst_is_served_and_its_debt_delays_the_next_one() {
    with_tokens("", |budgets| {
        reserve(budgets, 20_000, 0).unwrap().settle(26_000, Moment::default());
        assert_eq!(reserve(budgets, 1, 0).unwrap_err(), 201);
        assert!(reserve(budgets, 1, 199_000).is_err());
        assert!(reserve(budgets, 1, 201_000).is_ok());
    });
}

#[test]
fn estimate_is_replaced_by_what_was_used_or_refunded() {
    with_tokens(", expose = true", |budgets| {
        let [settled, dropped] = [1_000, 2_000].map(|tokens| reserve(budgets, tokens, 0).unwrap());
        assert_eq!(Call::at(0).tokens_left(budgets), 3_000);
        settled.charge(50, Moment::default());
        settled.settle(300, Moment::default());
        assert_eq!(Call::at(0).tokens_left(budgets), 3_650);
        drop(dropped);
        assert_eq!(Call::at(0).tokens_left(budgets), 5_650);
        let counts = budgets.all()[0].meter.tokens.as_ref().unwrap();
        assert_eq!(counts.used(), 350);
    });
}

#[test]
fn late_refund_does_not_enlarge_the_burst() {
    with_tokens("", |budgets| {
        reserve(budgets, 5_000, 0).unwrap().settle(0, Moment::from_millis(100_000));
        let concurrent: Vec<_> = std::iter::from_fn(|| reserve(budgets, 1_000, 100_000).ok()).collect();
        assert_eq!(concurrent.len(), 6);
    });
}

#[test]
fn requests_and_tokens_do_not_use_each_others_budgets() {
    with_tokens(", expose = true", |budgets| {
        let _all = reserve(budgets, 9_000, 0).unwrap();
        assert_eq!((Call::at(0).admitted_of_ten(budgets), Call::at(0).remaining(budgets)), (10, vec![]));
    });
    let of_requests = budgets("a = { rate = '5/s' }");
    let _nothing = reserve(&of_requests, 9_000, 0).unwrap();
    assert_eq!(Call::at(0).admitted_of_ten(&of_requests), 5);
}

#[test]
fn absurd_usage_never_turns_into_credit() {
    with_tokens("", |budgets| {
        let reservation = reserve(budgets, u64::MAX, 0).unwrap();
        for _ in 0..1_000 {
            reservation.charge(u64::MAX, Moment::default());
            assert!(reserve(budgets, 1, 0).is_err());
        }
    });
}

#[test]
fn shadow_budget_of_tokens_only_counts() {
    with_tokens(", shadow = true", |budgets| {
        for _ in 0..3 {
            reserve(budgets, 7_000, 0).unwrap().settle(7_000, Moment::default());
        }
        assert_eq!(budgets.all()[0].meter.tokens.as_ref().unwrap().exceeded(), 14_000);
    });
}
