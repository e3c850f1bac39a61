//! Tests when the keys of an issuer are fetched and trusted.

use graticule_node_atomics::Moment;

use super::*;
use crate::gate::issuer::{IssuerState, MissingKeyOutcome, discovery_url, key_set_url};
use crate::policy::KeyId;

fn at(seconds: u64) -> Moment {
    Moment::from_millis(seconds * 1_000)
}

/// Runs the next fetch, which returns the key of `signer` or fails. Returns its time in seconds.
fn fetch(state: &mut IssuerState, key_ids: &[KeyId], signer: Option<u8>) -> u64 {
    let now = state.next_fetch(key_ids);
    state.begin_fetch(key_ids, now);
    match signer {
        Some(seed) => state.end_fetch(key_ids, Signer(seed).key_set(), now),
        None => state.fail_fetch(u32::MAX, now),
    }
    now.as_micros() / 1_000_000
}

#[test]
fn failures_back_off_from_a_second_to_a_minute() {
    let mut state = IssuerState::new(at(0));
    assert_eq!(state.missing_key(WantedKey::Any, at(0)), MissingKeyOutcome::Wait);
    let times: Vec<_> = (0..9).map(|_| fetch(&mut state, &[], None)).collect();
    assert_eq!(times, [0, 1, 3, 7, 15, 31, 63, 123, 183]);
    assert_eq!(state.missing_key(WantedKey::Any, at(183)), MissingKeyOutcome::Unavailable);
    assert_eq!([Some(1), None, None].map(|signer| fetch(&mut state, &[], signer)), [243, 843, 844]);
}

#[test]
fn keys_outlast_an_outage_for_a_day() {
    let mut state = IssuerState::new(at(0));
    fetch(&mut state, &[], Some(1));
    let lost = std::iter::repeat_with(|| (fetch(&mut state, &[], None), state.keys().is_none()))
        .find(|(_, is_lost)| *is_lost);
    assert!((86_400..86_460).contains(&lost.unwrap().0), "{lost:?}");
}

#[test]
fn random_key_ids_cause_one_fetch_in_thirty_seconds() {
    let mut state = IssuerState::new(at(0));
    fetch(&mut state, &[], Some(1));
    let times: Vec<_> =
        (0..4).map(|id| fetch(&mut state, &[KeyId::of(&format!("random {id}"))], Some(1))).collect();
    assert_eq!(times, [0, 30, 60, 90]);
    let outcome = |id, seconds| state.missing_key(WantedKey::Named(KeyId::of(id)), at(seconds));
    assert_eq!(outcome("random 3", 91), MissingKeyOutcome::Absent);
    assert_eq!(
        [outcome("new", 119), outcome("new", 120)],
        [MissingKeyOutcome::Unavailable, MissingKeyOutcome::Wait]
    );
}

#[test]
fn retired_key_does_not_delay_a_rotation_and_can_return() {
    let mut state = IssuerState::new(at(0));
    let retired = [KeyId::of("9")];
    assert_eq!([1, 1, 1].map(|signer| fetch(&mut state, &retired, Some(signer))), [0, 60, 120]);
    assert_eq!(state.missing_key(WantedKey::Named(KeyId::of("2")), at(121)), MissingKeyOutcome::Wait);
    fetch(&mut state, &retired, Some(9));
    assert!(state.has_key(retired[0]) && !state.has_key(KeyId::of("1")));
    assert_eq!(
        state.missing_key(WantedKey::Named(KeyId::of("1")), at(181)),
        MissingKeyOutcome::Absent,
        "it is withdrawn"
    );
}

#[test]
fn set_without_a_usable_key_withdraws_the_last_one() {
    let mut state = IssuerState::new(at(0));
    fetch(&mut state, &[], Some(1));
    state.end_fetch(&[], KeySet::parse(br#"{"keys": []}"#).unwrap(), at(1));
    assert_eq!(state.missing_key(WantedKey::Named(KeyId::of("1")), at(1)), MissingKeyOutcome::Absent);
    assert!(state.keys().unwrap().is_empty() && !state.is_failing());
}

#[test]
fn wrong_signatures_cause_one_fetch_in_thirty_seconds_and_do_not_delay_a_new_id() {
    let mut state = IssuerState::new(at(0));
    fetch(&mut state, &[], Some(1));
    assert_eq!(state.missing_key(WantedKey::Replacement, at(5)), MissingKeyOutcome::Wait);
    state.want_replacement(at(5));
    assert_eq!(fetch(&mut state, &[], Some(1)), 5);
    assert_eq!(state.missing_key(WantedKey::Replacement, at(34)), MissingKeyOutcome::Unavailable);
    assert_eq!(state.missing_key(WantedKey::Named(KeyId::of("2")), at(6)), MissingKeyOutcome::Wait);
    state.want_replacement(at(34));
    assert_eq!(state.next_fetch(&[]), at(605));
    state.want_replacement(at(35));
    assert_eq!(fetch(&mut state, &[], None), 35);
    assert_eq!(
        state.missing_key(WantedKey::Replacement, at(70)),
        MissingKeyOutcome::Unavailable,
        "it is down"
    );
}

#[test]
fn only_a_cleartext_issuer_can_have_cleartext_keys() {
    let is_accepted = |issuer: &str| {
        let discovery = json!({ "issuer": issuer, "jwks_uri": "http://127.0.0.1:8080/keys" });
        key_set_url(issuer, discovery.to_string().as_bytes()).is_ok()
    };
    assert_eq!(["http://localhost:8080", ISSUER].map(is_accepted), [true, false]);
}

#[test]
fn discovery_must_name_the_issuer_and_https() {
    assert_eq!(
        discovery_url("https://a.example/realm/").unwrap().target,
        "/realm/.well-known/openid-configuration"
    );
    let found = |issuer: &str, keys: &str| {
        key_set_url(ISSUER, json!({ "issuer": issuer, "jwks_uri": keys }).to_string().as_bytes())
    };
    assert_eq!(found(ISSUER, "https://keys.example?v=2").unwrap().host_and_port(), "keys.example:443");
    assert!(
        found("https://login.example/", "https://keys.example/")
            .unwrap_err()
            .to_string()
            .contains("\"https://login.example/\"")
    );
    for keys in ["http://keys.example/", "https://user@keys.example/", "https://keys.example:99999/", "/keys"]
    {
        assert!(found(ISSUER, keys).is_err(), "{keys}");
    }
}

#[test]
fn nodes_that_fail_together_retry_at_different_times() {
    let delays_ms = [0, u32::MAX].map(|random| {
        let mut state = IssuerState::new(at(0));
        state.fail_fetch(random, at(0));
        state.next_fetch(&[]).since(at(0)).as_millis()
    });
    assert_eq!(delays_ms, [500, 1_000]);
}
