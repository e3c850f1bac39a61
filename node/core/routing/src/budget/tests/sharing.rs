//! Tests of several nodes that exchange reports over a simulated network.

use std::time::Duration;

use graticule_node_policy::document::testing::{loaded, policy_with_budgets, tenant};
use graticule_node_policy::policy::ClientCountry;

use super::fleet::Fleet;
use crate::budget::testing::Call;
use crate::budget::{Enforcement, Peers};

/// Six nodes that are 50 ms apart.
fn six_nodes(written: &str) -> Fleet {
    Fleet::new(policy_with_budgets(written), &["de"; 6], |_, _| Duration::from_millis(50))
}

/// Sends `requests`, `pause_ms` apart, to the nodes in turn. Returns how many were admitted.
fn admitted(fleet: &mut Fleet, call: Call<'_>, nodes: &[usize], requests: usize, pause_ms: u64) -> usize {
    let is_admitted = |node: &&usize| {
        fleet.wait_ms(pause_ms);
        fleet.admit(**node, call).is_some()
    };
    nodes.iter().cycle().take(requests).filter(is_admitted).count()
}

const ALL: [usize; 6] = [0, 1, 2, 3, 4, 5];

#[test]
fn client_of_one_node_gets_the_whole_burst_and_leaves_the_rest_to_the_others() {
    let mut fleet = six_nodes("a = { rate = '1000/h', expose = true }");
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 600, 1), 600);
    fleet.wait_ms(200);
    assert_eq!(fleet.call().remaining(fleet.budgets(5))[0].0, 400);
    assert_eq!(admitted(&mut fleet, Call::default(), &[5], 600, 1), 400);
}

#[test]
fn client_at_all_nodes_gets_its_limit_once_unless_that_is_local() {
    for (keys, expected) in [("", 7), (", local = true", 42)] {
        let mut fleet = six_nodes(&format!("a = {{ rate = '7/h', per = 'address'{keys} }}"));
        for client in [1, 2] {
            assert_eq!(admitted(&mut fleet, Call { client, ..Call::default() }, &ALL, 60, 1_000), expected);
        }
    }
}

#[test]
fn every_node_knows_what_the_emptiest_client_has_left() {
    let mut fleet = six_nodes("a = { rate = '9/h', per = 'address' }");
    for (client, requests) in [(1, 2), (2, 6), (3, 3)] {
        admitted(&mut fleet, Call { client, ..Call::default() }, &[0, 1], requests, 200);
    }
    let left = ALL.map(|node| fleet.budgets(node).all()[0].least_remaining(fleet.call().now));
    assert_eq!(left, [Some(3); 6]);
}

#[test]
fn quiet_tenant_causes_no_report_and_a_busy_one_stops_causing_them() {
    let mut fleet = six_nodes("all = { rate = '100/s' }, each = { rate = '100/s', per = 'address' }");
    assert_eq!(admitted(&mut fleet, Call::default(), &ALL, 300, 20), 300);
    assert_eq!(fleet.reports_sent, 0);
    admitted(&mut fleet, Call::default(), &[0], 300, 2);
    admitted(&mut fleet, Call::default(), &ALL, 500, 20);
    assert!(std::mem::take(&mut fleet.reports_sent) > 0);
    assert_eq!(admitted(&mut fleet, Call::default(), &ALL, 300, 20), 300);
    assert_eq!(fleet.reports_sent, 0);
}

#[test]
fn restarted_node_learns_the_levels_from_a_peer() {
    let mut fleet = six_nodes("all = { rate = '20/h' }, each = { rate = '7/h', per = 'address' }");
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 5, 1), 5);
    for node in ALL {
        fleet.wait_ms(500);
        fleet.restart(node, (node + 1) % 6);
    }
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 9, 1), 2);
    assert_eq!(fleet.budgets(0).all()[0].least_remaining(fleet.call().now), Some(13));
}

#[test]
fn request_that_is_about_to_be_reported_does_not_count_twice_at_a_node_that_asks_for_levels() {
    let mut fleet = six_nodes("all = { rate = '7/h' }, each = { rate = '7/h', per = 'address' }");
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 3, 200), 3);
    fleet.restart(1, 0);
    fleet.wait_ms(200);
    assert_eq!(admitted(&mut fleet, Call::default(), &[1], 9, 1), 4);
}

#[test]
fn reports_that_a_stall_has_held_back_refuse_nobody() {
    for earlier_requests in [0, 100] {
        let mut fleet = six_nodes("a = { rate = '100/s', burst = 20 }");
        admitted(&mut fleet, Call::default(), &[0, 1], earlier_requests, 12);
        fleet.stall(0, 1, Duration::from_secs(3));
        assert_eq!(admitted(&mut fleet, Call::default(), &[0, 1], 500, 12), 500);
    }
}

#[test]
fn node_that_has_missed_reports_does_not_starve_the_others_in_a_flood() {
    let mut fleet = six_nodes("a = { rate = '100/s' }");
    fleet.stall(0, 1, Duration::from_secs(5));
    admitted(&mut fleet, Call::default(), &[0], 300, 10);
    admitted(&mut fleet, Call::default(), &[0, 1], 1_000, 2);
    fleet.restart(1, 1);
    admitted(&mut fleet, Call::default(), &[0, 1], 10_000, 2);
    let mut counts = [0; 2];
    for node in [0, 1].repeat(2_500) {
        counts[node] += admitted(&mut fleet, Call::default(), &[node], 1, 2);
    }
    assert!(counts.iter().all(|count| (250..=750).contains(count)), "{counts:?}");
}

#[test]
fn changed_limit_starts_full_and_ignores_the_reports_about_the_old_one() {
    let mut fleet = six_nodes("a = { rate = '10/h' }");
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 6, 1), 6);
    fleet.change_policy(1, &policy_with_budgets("a = { rate = '20/h' }"));
    fleet.wait_ms(200);
    assert_eq!(admitted(&mut fleet, Call::default(), &[1], 30, 1), 20);
    fleet.wait_ms(200);
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 30, 1), 4);
}

#[test]
fn long_requests_in_flight_count_at_all_nodes_until_they_or_their_nodes_end() {
    let mut fleet = six_nodes("a = { in_flight_max = 2 }");
    let mut enter = |node| {
        fleet.wait_ms(200);
        fleet.admit(node, Call::default())
    };
    let [first, second, others @ ..] = ALL.map(&mut enter);
    assert!(first.is_some() && second.is_some() && others.iter().all(Option::is_none));
    drop(first);
    fleet.wake(0);
    fleet.wait_ms(200);
    let third = fleet.admit(2, Call::default());
    fleet.wait_ms(200);
    assert!(third.is_some() && fleet.admit(3, Call::default()).is_none());
    fleet.restart(1, 0);
    assert!(fleet.admit(3, Call::default()).is_some());
}

#[test]
fn client_with_one_request_at_a_time_is_never_refused_wherever_the_next_one_goes() {
    let delay = |from: usize, to: usize| Duration::from_millis([2, 140, 60, 5, 100][(from + to) % 5]);
    let mut fleet = Fleet::new(policy_with_budgets("a = { in_flight_max = 2 }"), &["de"; 6], delay);
    for (number, millis) in (0..600).zip([5, 30, 60, 90, 130, 260, 400].into_iter().cycle()) {
        let permits = fleet.admit(number % 6, Call::default());
        assert!(permits.is_some(), "request {number}");
        fleet.wait_ms(millis);
        drop(permits);
        fleet.wake(number % 6);
    }
}

#[test]
fn estimates_and_refunds_of_tokens_reach_other_nodes() {
    for per in ["tenant", "address"] {
        let mut fleet =
            six_nodes(&format!("a = {{ unit = 'tokens', rate = '900/d', per = '{per}', expose = true }}"));
        let reservation = fleet.call().reserve(fleet.budgets(0), 600).unwrap();
        fleet.wake(0);
        fleet.wait_ms(200);
        assert_eq!(fleet.call().tokens_left(fleet.budgets(1)), 300);
        reservation.settle(100, fleet.call().now);
        fleet.wake(0);
        fleet.wait_ms(200);
        assert_eq!(fleet.call().tokens_left(fleet.budgets(1)), 800);
    }
}

#[test]
fn only_regions_that_may_record_a_request_hear_of_its_client() {
    let french = ClientCountry::Known("FR".parse().unwrap());
    let by_client = "unknown = 'refuse'\nclient = [{ when = ['country:FR'], allow = ['set:EU'] }]";
    for (rules, target, country, hears_abroad) in [
        ("allow = ['any']".to_owned(), "/", ClientCountry::NotAsked, true),
        ("allow = ['set:EU']".to_owned(), "/", ClientCountry::NotAsked, false),
        ("allow = ['set:EU']\nfallback = [['any']]".to_owned(), "/", ClientCountry::NotAsked, false),
        (format!("allow = ['any']\n{by_client}"), "/", french, false),
        (format!("allow = ['any']\n{by_client}"), "/", ClientCountry::Known("US".parse().unwrap()), true),
        (
            "allow = ['any']\n[[route]]\npath_prefix = '/eu'\nresidency.allow = ['set:EU']".to_owned(),
            "/EU/a",
            ClientCountry::NotAsked,
            false,
        ),
    ] {
        let mut source = tenant("a", &rules);
        let budgets = "budgets = { all = { rate = '9/h' }, each = { rate = '5/h', per = 'address' } }";
        source.text = format!("{budgets}\n{}", String::from_utf8_lossy(&source.text)).into();
        let mut fleet = Fleet::new(loaded(&[source]).policy, &["de", "fr", "us"], |_, _| Duration::ZERO);
        admitted(&mut fleet, Call { country, target, ..Call::default() }, &[0], 3, 100);
        fleet.wait_ms(100);
        let left = |fleet: &Fleet, node: usize| {
            [0, 1].map(|at| fleet.budgets(node).all()[at].least_remaining(fleet.call().now).unwrap())
        };
        assert_eq!(
            [left(&fleet, 1), left(&fleet, 2)],
            [[6, 2], [6, if hears_abroad { 2 } else { 5 }]],
            "{rules}"
        );
        admitted(&mut fleet, Call { client: 1, country, target, ..Call::default() }, &[2], 1, 0);
        fleet.wait_ms(100);
        let enforcement = fleet.budgets(2).all()[1].reading(fleet.call().now).enforcement;
        assert_eq!(enforcement, if hears_abroad { Enforcement::Shared } else { Enforcement::Approximate });
        fleet.restart(2, 0);
        assert_eq!(left(&fleet, 2), [5, if rules == "allow = ['any']" { 2 } else { 5 }], "{rules}");
    }
}

#[test]
fn node_abroad_learns_the_level_of_a_client_that_it_has_named_itself() {
    let mut source = tenant("a", "allow = ['set:EU']\nreceive = 'any'");
    let budget = "budgets.each = { rate = '7/h', per = 'address' }";
    source.text = format!("{budget}\n{}", String::from_utf8_lossy(&source.text)).into();
    let regions = ["de", "fr", "us", "us"];
    let mut fleet = Fleet::new(loaded(&[source]).policy, &regions, |_, _| Duration::from_millis(50));
    assert_eq!(admitted(&mut fleet, Call::default(), &[0], 9, 1_000), 7);
    assert_eq!(admitted(&mut fleet, Call::default(), &[2, 3], 60, 1_000), 2, "one for each node abroad");
    assert_eq!(admitted(&mut fleet, Call { client: 1, ..Call::default() }, &[2, 3, 0], 6, 1_000), 6);
}

#[test]
fn budget_is_approximate_while_a_member_is_missing() {
    let mut fleet = six_nodes("a = { rate = '9/h' }");
    let enforcement = |fleet: &Fleet| fleet.budgets(0).all()[0].reading(fleet.call().now).enforcement;
    assert_eq!(enforcement(&fleet), Enforcement::Idle);
    fleet.admit(0, Call::default());
    fleet.wait_ms(100);
    assert_eq!(enforcement(&fleet), Enforcement::Shared);
    fleet.budgets(0).node.set_peers(Peers { is_incomplete: true, ..Peers::default() });
    assert_eq!(enforcement(&fleet), Enforcement::Approximate);
}
