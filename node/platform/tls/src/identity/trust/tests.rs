//! Tests which chains of clients are trusted, and that servers are trusted by the same rules.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa, Issuer,
    KeyPair, KeyUsagePurpose, NameConstraints, date_time_ymd,
};

use super::*;
use crate::identity::testing::as_version_1;

const NAME: &str = "shop.example";
/// A day in 2027.
const NOW: Duration = Duration::from_hours(24 * 365 * 57 + 24 * 90);

struct Certified {
    der: CertificateDer<'static>,
    key: KeyPair,
}

/// Returns a certificate of `issuer`, or a self-signed one.
fn certificate(
    name: &str,
    issuer: Option<&Certified>,
    change: impl FnOnce(&mut CertificateParams),
) -> Certified {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    change(&mut params);
    let made = match issuer {
        Some(issuer) => params.signed_by(&key, &Issuer::from_ca_cert_der(&issuer.der, &issuer.key).unwrap()),
        None => params.self_signed(&key),
    };
    Certified { der: made.unwrap().der().clone(), key }
}

fn authority(
    name: &str,
    issuer: Option<&Certified>,
    change: impl FnOnce(&mut CertificateParams),
) -> Certified {
    certificate(name, issuer, |params| {
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(params);
    })
}

fn version_1(issuer: &Certified, change: impl FnOnce(&mut CertificateParams)) -> Certified {
    let own = certificate(NAME, Some(issuer), change);
    Certified { der: as_version_1(&own.der, &issuer.key), key: own.key }
}

/// Verifies the chain of a client, and checks that a server with it gets the same result.
#[track_caller]
fn verify(listed: &Certified, chain: &[&Certified]) -> Result<(), CertificateRefusal> {
    let verifier = CertificateVerifier::new(Roots::of_listed(&[listed.der.to_vec()]));
    let chain: Vec<_> = chain.iter().map(|one| one.der.clone()).collect();
    let now = UnixTime::since_unix_epoch(NOW);
    let as_client = verifier.verify_client(&chain[0], &chain[1..], now);
    let as_server =
        verifier.verify_server_cert(&chain[0], &chain[1..], &NAME.try_into().unwrap(), &[], now).map(drop);
    let [as_client, as_server] =
        [as_client, as_server].map(|result| result.map_err(|error| certificate_refusal(&error)));
    assert_eq!(as_client, as_server);
    as_client
}

fn expire(params: &mut CertificateParams) {
    params.not_after = date_time_ymd(2020, 1, 1);
}

fn constrain(params: &mut CertificateParams) {
    let permitted_subtrees = vec![GeneralSubtree::DnsName("other.example".into())];
    params.name_constraints = Some(NameConstraints { permitted_subtrees, excluded_subtrees: Vec::new() });
}

#[test]
fn self_signed_certificate_is_trusted_only_if_listed() {
    for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa, IsCa::NoCa] {
        let [own, other] = [(); 2].map(|()| certificate(NAME, None, |params| params.is_ca = is_ca));
        assert_eq!(verify(&own, &[&own]), Ok(()), "{is_ca:?}");
        assert_eq!(verify(&other, &[&own]), Err(CertificateRefusal::Issuer), "{is_ca:?}");
    }
}

#[test]
fn listed_certificate_must_be_valid_now_and_for_its_role() {
    let refusal = |change: fn(&mut CertificateParams)| {
        let own = certificate(NAME, None, change);
        verify(&own, &[&own]).unwrap_err()
    };
    assert_eq!(refusal(expire), CertificateRefusal::Expired);
    assert_eq!(refusal(|params| params.not_before = date_time_ymd(2030, 1, 1)), CertificateRefusal::Early);
    let for_code = |params: &mut CertificateParams| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::CodeSigning];
    };
    assert_eq!(refusal(for_code), CertificateRefusal::Purpose);
}

#[test]
fn version_1_needs_the_signature_of_a_listed_authority_without_name_constraints() {
    let root = authority("root", None, |_| {});
    assert_eq!(verify(&root, &[&version_1(&root, |_| {})]), Ok(()));
    assert_eq!(verify(&root, &[&version_1(&root, expire)]), Err(CertificateRefusal::Expired));
    let namesake = authority("root", None, |_| {});
    assert_eq!(verify(&root, &[&version_1(&namesake, |_| {}), &namesake]), Err(CertificateRefusal::Issuer));
    for unfit in [
        authority("root", None, constrain),
        certificate("leaf", None, |params| params.is_ca = IsCa::ExplicitNoCa),
    ] {
        assert_eq!(verify(&unfit, &[&version_1(&unfit, |_| {})]), Err(CertificateRefusal::Issuer));
    }
}

#[test]
fn version_1_is_trusted_through_intermediates_that_may_issue_it() {
    let root = authority("root", None, |_| {});
    let through = |change: fn(&mut CertificateParams)| {
        let upper = authority("upper", Some(&root), change);
        let lower = authority("lower", Some(&upper), |_| {});
        verify(&root, &[&version_1(&lower, |_| {}), &upper, &lower])
    };
    assert_eq!(through(|_| {}), Ok(()));
    assert_eq!(through(|params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(1))), Ok(()));
    assert_eq!(through(expire), Err(CertificateRefusal::Expired));
    let unfit: [fn(&mut CertificateParams); 5] = [
        constrain,
        |params| params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0)),
        |params| params.is_ca = IsCa::ExplicitNoCa,
        |params| params.is_ca = IsCa::NoCa,
        |params| params.key_usages = vec![KeyUsagePurpose::DigitalSignature],
    ];
    assert_eq!(unfit.map(through), [Err(CertificateRefusal::Issuer); 5]);
}

#[test]
fn holder_of_a_version_1_certificate_cannot_issue_others() {
    let root = authority("root", None, |_| {});
    let holder = version_1(&root, |_| {});
    assert_eq!(verify(&root, &[&version_1(&holder, |_| {}), &holder]), Err(CertificateRefusal::Issuer));
}

#[test]
fn truncated_certificate_is_invalid() {
    let root = authority("root", None, |_| {});
    let verifier = CertificateVerifier::new(Roots::of_listed(&[root.der.to_vec()]));
    let whole = version_1(&root, |_| {}).der;
    for length in 0..whole.len() {
        let result = verifier.verify_client(&whole[..length].into(), &[], UnixTime::since_unix_epoch(NOW));
        assert_eq!(result.map_err(|error| certificate_refusal(&error)), Err(CertificateRefusal::Invalid));
    }
}
