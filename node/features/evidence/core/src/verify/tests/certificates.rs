//! Certificates that expire, rotate, or are forged.

use rcgen::KeyPair;

use super::*;
use crate::bytes::{Blob, digest};

#[test]
fn records_stay_valid_after_their_certificates_and_cas_are_replaced() {
    let mut fleet = Fleet::after(0);
    let (old, new) = (Ca::new("old", 0..at(2) + 1), Ca::new("new", at(2)..at(9)));
    fleet.de.certified = old.issue("de-1", 0..at(2) + 1);
    fleet.run(0..2);
    let checkpoints = [fleet.checkpoint()];
    fleet.de.certified = new.intermediate(at(2)..at(9)).issue("de-1", at(2)..at(9));
    fleet.run(2..4);
    let verify = |cas: &[&Ca], span| {
        let pem: String = cas.iter().map(|ca| ca.pem()).collect();
        let authorities = Authorities::from_pem(pem.as_bytes()).unwrap();
        verify(&fleet.report(span), &authorities, &checkpoints, &Demand::default())
    };
    assert_consistent(&verify(&[&fleet.ca, &old, &new], 0..4));
    assert_consistent(&verify(&[&fleet.ca, &new], 3..4));
    let audit = verify(&[&fleet.ca, &new], 0..4);
    assert_eq!(kinds(&audit), [FindingKind::Altered]);
    assert!(audit.findings[0].text.contains("give all of them"), "{audit}");
}

#[test]
fn record_after_the_end_of_its_certificate_or_an_issuer_is_a_gap_even_if_backdated() {
    let short = || 0..at(1) + 1;
    let (long_ca, short_ca) = (Ca::new("long", ALWAYS), Ca::new("short", short()));
    for certified in [
        long_ca.issue("de-1", short()),
        long_ca.intermediate(short()).issue("de-1", ALWAYS),
        short_ca.issue("de-1", ALWAYS),
    ] {
        let mut fleet = Fleet::after(0);
        fleet.de.certified = certified;
        fleet.run(0..1);
        fleet.hour_of_de(1, |facts| facts.signed_s = at(0));
        fleet.hour_of_us(1, &[]);
        let mut authorities = fleet.ca.authorities();
        authorities.extend(long_ca.authorities());
        authorities.extend(short_ca.authorities());
        let audit = verify(&fleet.report(0..2), &authorities, &[], &Demand::default());
        assert_only(&audit, FindingKind::Certificate, "de-1", hours(1..2));
    }
}

#[test]
fn record_of_a_crash_may_be_signed_with_a_later_certificate() {
    let mut fleet = Fleet::after(1);
    fleet.de.certified = fleet.ca.issue("de-1", at(50)..at(99));
    fleet.hour_of_de(1, |facts| (facts.signed_s, facts.ending) = (at(50), Ending::Crash));
    fleet.hour_of_us(1, &[]);
    assert_consistent(&fleet.verify(&fleet.report(0..2)));
}

#[test]
fn other_records_cannot_be_signed_days_later() {
    let mut fleet = Fleet::after(1);
    fleet.de.certified = fleet.ca.issue("de-1", at(60)..at(99));
    fleet.hour_of_de(1, |facts| facts.signed_s = at(60));
    fleet.hour_of_us(1, &[]);
    assert_only(&fleet.verify(&fleet.report(0..2)), FindingKind::Clock, "de-1", hours(1..2));
}

#[test]
fn every_kind_of_key_signs() {
    let mut fleet = Fleet::after(0);
    let algorithms = [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_RSA_SHA256,
    ];
    for (hour, algorithm) in (0..4).zip(algorithms) {
        let key = KeyPair::generate_for(algorithm).unwrap();
        fleet.de.certified = fleet.ca.issue_for(&key, "spiffe://test/region/de/node/de-1", ALWAYS);
        fleet.run(hour..hour + 1);
    }
    assert_consistent(&fleet.verify(&fleet.report(0..4)));
}

#[test]
fn forged_region_is_altered() {
    let key = KeyPair::generate().unwrap();
    let claimed = "spiffe://test/region/de/node/us-1";
    let mut fleet = Fleet::after(0);
    fleet.us.certified = fleet.ca.issue_for(&key, "spiffe://test/region/us/node/us-1", ALWAYS);
    fleet.hour_of_de(0, |_| ());
    fleet.hour_of_us(0, &[(Event::Served, 1)]);
    // Even the fleet's own CA cannot move a record that is signed.
    let mut report = fleet.report(0..1);
    let moved = vec![Blob(fleet.ca.issue_for(&key, claimed, ALWAYS).cert[0].to_vec())];
    let named = digest(&moved);
    report.parts[1].certificates = vec![moved];
    assert_only(&fleet.verify(&report), FindingKind::Altered, "us-1", hours(0..1));
    report.parts[1].records[0].record.certificates = named;
    assert_only(&fleet.verify(&report), FindingKind::Altered, "us-1", hours(0..1));

    let of_other_ca = Ca::new("ca", ALWAYS).issue_for(&key, claimed, ALWAYS);
    let of_other_mesh = fleet.ca.issue_for(&key, "spiffe://staging/region/de/node/us-1", ALWAYS);
    for certified in [of_other_ca, of_other_mesh] {
        fleet.us.certified = certified;
        fleet.us.entries.clear();
        fleet.hour_of_us(0, &[(Event::Served, 1)]);
        assert_only(&fleet.verify(&fleet.report(0..1)), FindingKind::Altered, "us-1", hours(0..1));
    }
}

#[test]
fn file_without_a_ca_is_refused() {
    let pem = Ca::new("ca", ALWAYS).pem().to_owned();
    for text in ["", "ca.pem", &pem[..pem.len() / 2], &pem.repeat(65)] {
        assert!(Authorities::from_pem(text.as_bytes()).is_err(), "{text}");
    }
    assert!(Authorities::from_pem(pem.replace('\n', "\r\n").as_bytes()).is_ok());
}

#[test]
fn unknown_ca_outside_the_period_is_a_gap_and_hides_no_violation() {
    let mut fleet = Fleet::after(1);
    fleet.hour_of_de(1, |_| ());
    fleet.hour_of_us(1, &[(Event::Served, 1)]);
    fleet.us.certified = Ca::new("new", ALWAYS).issue("us-1", ALWAYS);
    fleet.run(2..4);
    let audits = [0..1, 0..2, 0..3].map(|span| fleet.verify_with(&fleet.report(span), &[fleet.checkpoint()]));
    assert!(audits.iter().all(|audit| audit.lacks_ca));
    assert_eq!(audits.map(|audit| audit.verdict), [Verdict::Incomplete, Verdict::Violated, Verdict::Altered]);
}
