//! Tests of what an outbox raises and sends, alone and beside those of other nodes.

use graticule_node_policy::document::testing::policy_with_budgets;
use serde_json::json;

use super::*;
use crate::fact::Condition;

fn at(seconds: u64) -> Now {
    Now { elapsed: Duration::from_secs(seconds), wall_s: 1_000_000 + seconds, passed_s: 1_000_000 + seconds }
}

fn outbox() -> Outbox {
    Outbox::new("billing", EventType::defaults(), Vec::new())
}

fn fact(tenant: &str, subject: u64) -> Fact {
    let owner = Owner { tenant: tenant.to_owned(), life: None };
    Fact::reached(owner, Subject(subject), EventType::QuotaWarning, u64::MAX, &json!({ "consumer": "app" }))
}

fn domain(condition: Condition) -> Fact {
    Fact { condition, ..fact("acme", 1) }
}

fn refusal() -> Failure {
    Failure { reason: "status 500".to_owned(), pause: None }
}

/// Runs all due turns beside a peer that goes first, and returns the tenants and ids of the attempts.
fn attempts(
    outbox: &mut Outbox,
    peer: Option<&Outbox>,
    now: Now,
    accepts: fn(&str) -> bool,
) -> Vec<(String, String)> {
    let mut attempts = Vec::new();
    while let Some((owner, subjects)) = outbox.take(now) {
        let answer = peer.map(|peer| PeerAnswer { goes_first: true, ..peer.answer(&owner, &subjects) });
        let mut pause = Duration::ZERO;
        for event in outbox.settle(&owner, &subjects, answer.as_slice(), now) {
            attempts.push((owner.tenant.clone(), event.id(&owner)));
            if !accepts(&owner.tenant) {
                outbox.handle_failure(&owner, event.subject, refusal(), now);
                pause = Duration::from_secs(1);
                break;
            }
            outbox.handle_delivered(&owner, event.subject);
        }
        outbox.release(&owner, pause, now);
    }
    attempts
}

fn restarted(outbox: &mut Outbox) -> Outbox {
    let mut books = Vec::new();
    let saving = outbox.save(|_, part| {
        serde_json::to_string(&part)
            .and_then(|text| serde_json::from_str::<Vec<(Owner, Book)>>(&text))
            .map(|read| books.extend(read))
    });
    saving.unwrap();
    Outbox::new("billing", EventType::defaults(), books)
}

#[test]
fn fact_is_sent_until_it_is_accepted_and_keeps_its_id_through_a_restart() {
    let mut outbox = outbox();
    outbox.observe(&fact("acme", 1), at(0));
    let failed = attempts(&mut outbox, None, at(0), |_| false);
    assert_eq!((failed.len(), outbox.status().error), (1, Some("status 500".to_owned())));
    let mut outbox = restarted(&mut outbox);
    assert_eq!(attempts(&mut outbox, None, at(1), |_| true), failed);
    let mut outbox = restarted(&mut outbox);
    outbox.observe(&fact("acme", 1), at(2));
    assert_eq!((outbox.status().pending, outbox.status().error), (0, None));
}

#[test]
fn second_node_sends_only_what_the_first_cannot() {
    let [mut first, mut second] = [outbox(), outbox()];
    for outbox in [&mut first, &mut second] {
        outbox.observe(&fact("acme", 1), at(0));
        outbox.observe(&fact("beta", 1), at(0));
    }
    assert_eq!(attempts(&mut second, Some(&first), at(20), |_| true), []);
    let tried = attempts(&mut first, None, at(20), |tenant| tenant == "acme");
    assert_eq!(attempts(&mut second, Some(&first), at(40), |_| true), tried[1..]);
    assert_eq!((second.status().delivered_by_others, second.status().pending), (1, 0));
}

#[test]
fn node_that_has_missed_changes_of_a_domain_continues_the_numbers_of_the_others() {
    let [mut first, mut second] = [outbox(), outbox()];
    for condition in [Condition::Ready, Condition::Failing, Condition::Ready] {
        first.observe(&domain(condition), at(0));
    }
    let earlier = attempts(&mut first, None, at(0), |_| true);
    second.observe(&domain(Condition::Failing), at(0));
    let late = attempts(&mut second, Some(&first), at(20), |_| true);
    first.observe(&domain(Condition::Failing), at(20));
    assert_eq!(attempts(&mut first, None, at(20), |_| true), late);
    assert_eq!(earlier.iter().chain(&late).collect::<BTreeSet<_>>().len(), 4);
}

#[test]
fn flooding_or_refused_tenant_leaves_room_and_turns_for_the_others() {
    let mut outbox = outbox();
    for subject in 0..1_000 {
        outbox.observe(&fact("acme", subject), at(0));
    }
    assert_eq!(outbox.status().pending, book::EVENTS_MAX as u64);
    for second in 0..20 {
        outbox.observe(&fact("beta", second), at(second));
        let tenants = attempts(&mut outbox, None, at(second), |tenant| tenant == "beta");
        assert!(tenants.iter().any(|(tenant, _)| tenant == "beta"), "{second}");
    }
    attempts(&mut outbox, None, at(500), |_| true);
    outbox.observe(&fact("acme", 999), at(500));
    assert_eq!(outbox.status().pending, 1);
}

#[test]
fn many_refused_tenants_delay_a_new_event_by_one_pause_at_most() {
    let mut outbox = outbox();
    for tenant in 0..50 {
        outbox.observe(&fact(&format!("t{tenant}"), 1), at(0));
    }
    for second in 0..3_600 {
        attempts(&mut outbox, None, at(second), |_| false);
    }
    outbox.observe(&fact("beta", 1), at(3_600));
    for second in 3_600..=3_632 {
        attempts(&mut outbox, None, at(second), |tenant| tenant == "beta");
    }
    assert_eq!(outbox.status().delivered, 1);
}

#[test]
fn dead_destination_gets_few_attempts_however_many_events_wait() {
    let mut outbox = outbox();
    for tenant in 0..1_000 {
        outbox.observe(&fact(&format!("t{tenant}"), 1), at(0));
    }
    let made: usize = (0..300).map(|second| attempts(&mut outbox, None, at(second), |_| false).len()).sum();
    assert!((10..25).contains(&made), "{made}");
    outbox.resume();
    assert_eq!(attempts(&mut outbox, None, at(300), |_| true).len(), 1_000);
}

#[test]
fn nothing_is_kept_of_a_tenant_that_is_gone_or_succeeded() {
    let policy = policy_with_budgets("");
    let present = fact(policy.tenants[0].id.as_str(), 1);
    let predecessor = Owner { life: Some("earlier".to_owned()), ..present.owner.clone() };
    let mut outbox = outbox();
    for fact in [&present, &fact("erased", 1), &Fact { owner: predecessor, ..present.clone() }] {
        outbox.observe(fact, at(0));
    }
    outbox.prune(Documents { policy: &policy, catalogue: None }, at(1));
    let outbox = restarted(&mut outbox);
    assert!(outbox.parts.values().flat_map(BTreeMap::keys).eq([&present.owner]));
    assert_eq!(outbox.status().pending, 1);
}
