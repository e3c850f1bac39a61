//! What reports and stored entries reveal, how large entries are, and what erasure leaves.

use super::*;
use crate::{Destination, Entry, StoredError, TenantFile};

const COUNT: u64 = 987_654_321_987;

/// Returns a fleet whose `us-1` has served the tenant `neighbour` for two hours.
fn with_neighbour() -> Fleet {
    let mut fleet = Fleet::after(0);
    fleet.us.strangers = 0;
    let tenants = [(
        subject("neighbour"),
        activity(&rules("allow = ['set:NEAR', 'country:US']"), &[(Event::Served, COUNT)]),
    )];
    for hour in 0..2 {
        fleet.hour_of_de(hour, |_| ());
        fleet.us.seal(fleet.us.hour(hour, [fleet.de.sighting()]), &tenants);
    }
    fleet
}

#[test]
fn report_has_nothing_of_a_neighbour_but_a_position_and_a_commitment_that_changes() {
    let report = with_neighbour().report(0..2);
    let json = String::from_utf8(report.to_json()).unwrap();
    for secret in ["neighbour", "NEAR", &COUNT.to_string()] {
        assert!(!json.contains(secret), "{secret}");
    }
    let commitments =
        [0, 1].map(|at| report.parts[1].records[at].proof.as_ref().unwrap().leaves[0].commitment);
    assert_ne!(commitments[0], commitments[1], "equal counts must not be recognisable");
}

#[test]
fn provider_has_only_the_labels_that_the_rules_name() {
    let mut fleet = Fleet::after(0);
    let mut text = serde_json::to_value(&fleet.rules).unwrap();
    text["tables"][0]["permission"]["allow"][0] = "label:audited".into();
    fleet.rules = serde_json::from_value(text).unwrap();
    let labels = vec!["approved-by-neighbour".to_owned(), "audited".to_owned()];
    let provider =
        crate::Provider { countries: Vec::new(), labels, model: "m".to_owned(), name: "p".to_owned() };
    fleet.hour_of_us(0, &[(Event::Provider(provider), 1)]);
    let json = String::from_utf8(fleet.report(0..1).to_json()).unwrap();
    assert!(json.contains(r#""labels":["audited"],"model""#) && !json.contains("neighbour"), "{json}");
}

#[test]
fn erasure_leaves_the_chain_and_other_reports_valid_and_no_claim_of_absence() {
    let mut fleet = with_neighbour();
    let (neighbour, checkpoints) = (subject("neighbour"), [fleet.checkpoint()]);
    assert_eq!(count(&fleet.verify(&fleet.report_of(&neighbour, hours(0..2))), "us", "served"), 2 * COUNT);
    let before = fleet.report(0..2).to_json();
    fleet.us.files.remove(&neighbour).unwrap();
    assert_eq!(fleet.report(0..2).to_json(), before);
    assert_consistent(&fleet.verify_with(&fleet.report(0..2), &checkpoints));
    assert_only(
        &fleet.verify(&fleet.report_of(&neighbour, hours(0..2))),
        FindingKind::Withheld,
        "us-1",
        hours(0..2),
    );

    let mut packed_count = Vec::new();
    crate::stored::put_number(&mut packed_count, COUNT);
    let stored = fleet.us.entries.concat();
    for secret in [&b"neighbour"[..], b"NEAR", &packed_count] {
        assert!(!stored.windows(secret.len()).any(|window| window == secret));
    }
    // A new file under the same name opens nothing of the old one.
    fleet.us.files.insert(neighbour.clone(), TenantFile::new([7; 32]).encode());
    assert_eq!(kinds(&fleet.verify(&fleet.report_of(&neighbour, hours(0..2)))), [FindingKind::Withheld]);
}

#[test]
fn busy_tenant_takes_at_most_100_bytes_an_hour_including_its_file() {
    let mut fleet = Fleet::after(0);
    let events = [
        Event::Decrypted,
        Event::Received,
        Event::Relayed,
        Event::Served,
        Event::Refused,
        Event::CacheHit,
        Event::Logged(Destination::Node),
        Event::Traced(Destination::Country("DE".to_owned())),
    ];
    let tenants = [fleet.of_acme(&events.map(|event| (event, 2_000_000)))];
    let mut idle = fleet.de.clone();
    idle.seal(idle.hour(0, []), &[]);
    fleet.de.seal(fleet.de.hour(0, []), &tenants);
    let file = fleet.de.files[&tenants[0].0].clone();
    let bytes = fleet.de.entries[0].len() - idle.entries[0].len() + file.len().div_ceil(30 * 24);
    assert!(bytes <= 100, "{bytes}");
    fleet.de.seal(fleet.de.hour(1, []), &tenants);
    assert_eq!(fleet.de.files[&tenants[0].0], file, "the file does not grow");
}

#[test]
fn texts_expire_only_after_their_last_use() {
    const MONTH_S: u64 = 31 * 24 * HOUR_S;
    let [old, new] = ["allow = ['set:NEAR']", "allow = ['set:EU']"]
        .map(|table| activity(&rules(table), &[(Event::Served, 1)]));
    let mut file = TenantFile::new([1; 32]);
    let packed = [&old, &new].map(|activity| file.pack(activity, JANUARY_S));
    file.mark_saved();
    file.pack(&new, JANUARY_S + HOUR_S);
    assert!(!file.is_unsaved());
    file.pack(&new, JANUARY_S + 2 * MONTH_S);
    file.expire(JANUARY_S + 2 * MONTH_S);
    assert!(file.is_unsaved() && !String::from_utf8_lossy(&file.encode()).contains("NEAR"));
    let mut file = TenantFile::decode(&file.encode()).unwrap();
    assert_eq!(packed.map(|packed| file.unpack(&packed)), [Err(StoredError::Damaged), Ok(new)]);
    file.expire(JANUARY_S + 3 * MONTH_S);
    assert!(file.is_empty());
}

#[test]
fn activity_survives_json_and_adds_up() {
    let rules = rules("allow = ['any']");
    let mut sum = activity(&rules, &[(Event::Served, 2), (Event::Refused, 1)]);
    sum.merge(serde_json::from_slice(&serde_json::to_vec(&sum).unwrap()).unwrap());
    assert_eq!(sum, activity(&rules, &[(Event::Served, 4), (Event::Refused, 2)]));
}

#[test]
fn damaged_entry_is_refused() {
    let entry = Fleet::after(1).de.entries.remove(0);
    for at in 0..entry.len() {
        let mut changed = entry.clone();
        changed[at] ^= 1;
        assert!(Entry::decode(&changed).is_err() && Entry::decode(&entry[..at]).is_err(), "{at}");
    }
}
