//! Tests which backends are trusted, with complete handshakes in memory and both versions of TLS.

use std::time::{Duration, UNIX_EPOCH};

use graticule_node_link::testing::run;
use graticule_node_tls::identity::testing::{Machine, as_version_1};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    date_time_ymd,
};
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::version::{TLS12, TLS13};
use rustls::{ServerConfig, SupportedProtocolVersion};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

/// The name that the pool expects.
const NAME: &str = "shop.example";

/// A certificate with its key.
struct Identity {
    der: CertificateDer<'static>,
    key: KeyPair,
}

/// Returns parameters for a certificate for `names` with the common name `common`, valid in 2026 and
/// 2027.
fn params(names: &[&str], common: &str) -> CertificateParams {
    let names: Vec<_> = names.iter().map(ToString::to_string).collect();
    let mut params = CertificateParams::new(names).unwrap();
    params.distinguished_name.push(DnType::CommonName, common);
    params.not_before = date_time_ymd(2026, 1, 1);
    params.not_after = date_time_ymd(2028, 1, 1);
    params
}

fn self_signed(params: &CertificateParams) -> Identity {
    let key = KeyPair::generate().unwrap();
    Identity { der: params.self_signed(&key).unwrap().der().clone(), key }
}

/// Returns a certificate for `NAME` that `issuer` has signed.
fn issued_by(issuer: &Identity) -> Identity {
    let issuer = Issuer::from_ca_cert_der(&issuer.der, &issuer.key).unwrap();
    let key = KeyPair::generate().unwrap();
    Identity { der: params(&[NAME], "leaf").signed_by(&key, &issuer).unwrap().der().clone(), key }
}

fn version_1(own: Identity) -> Identity {
    Identity { der: as_version_1(&own.der, &own.key), key: own.key }
}

/// Connects in 2027 to a backend that presents `own`, for a pool with the certificate `listed` in its
/// `tls.ca`.
async fn connect(
    listed: &Identity,
    own: &Identity,
    version: &'static SupportedProtocolVersion,
) -> Result<(), String> {
    let machine = Machine::new();
    machine.clock.set(UNIX_EPOCH + Duration::from_hours(24 * 365 * 57 + 24 * 90));
    machine.disk.put("ca.pem", &listed.der);
    let roots = read_roots(&*machine.disk, "ca.pem".as_ref())?;
    let verifier: Arc<dyn ServerCertVerifier> = Arc::new(CertificateVerifier::new(roots));
    let config = config(&machine.world.clock, &verifier, b"h2").unwrap();

    let provider = Arc::new(aws_lc_rs::default_provider());
    let key = PrivateKeyDer::try_from(own.key.serialize_der()).unwrap();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let shown = SingleCertAndKey::from(CertifiedKey::new(vec![own.der.clone()], key));
    let server = ServerConfig::builder_with_provider(provider).with_protocol_versions(&[version]).unwrap();
    let server =
        TlsAcceptor::from(Arc::new(server.with_no_client_auth().with_cert_resolver(Arc::new(shown))));

    let (near, far) = tokio::io::duplex(1 << 16);
    let connecting = TlsConnector::from(config).connect(ServerName::try_from(NAME).unwrap(), near);
    let (connected, _) = tokio::join!(connecting, server.accept(far));
    connected.map(drop).map_err(|error| error.to_string())
}

#[track_caller]
fn assert_trusted(listed: &Identity, own: &Identity) {
    for version in [&TLS12, &TLS13] {
        assert_eq!(run(connect(listed, own, version)), Ok(()), "{version:?}");
    }
}

#[track_caller]
fn assert_refused(listed: &Identity, own: &Identity, reason: &str) {
    for version in [&TLS12, &TLS13] {
        let error = run(connect(listed, own, version)).unwrap_err();
        assert!(error.contains(reason), "{version:?}: expected `{reason}` in `{error}`");
    }
}

#[test]
fn self_signed_certificate_is_trusted_if_listed() {
    for is_ca in [IsCa::Ca(BasicConstraints::Unconstrained), IsCa::ExplicitNoCa, IsCa::NoCa] {
        let mut params = params(&[NAME], "a backend");
        params.is_ca = is_ca;
        let own = self_signed(&params);
        assert_trusted(&own, &own);
        assert_refused(&self_signed(&params), &own, "invalid peer certificate");
    }
}

#[test]
fn listed_certificate_without_alternative_names_is_matched_by_common_name() {
    for (names, common, is_expected) in [
        (&[][..], NAME, true),
        (&[], "*.example", true),
        (&[], "SHOP.example", true),
        (&[], "other.example", false),
        (&[], "example", false),
        (&[], "*.shop.example", false),
        (&["other.example"], NAME, false),
    ] {
        let own = self_signed(&params(names, common));
        if is_expected {
            assert_trusted(&own, &own);
        } else {
            assert_refused(&own, &own, "not valid for name");
        }
    }
}

#[test]
fn listed_certificate_is_checked_for_dates_and_purpose() {
    let [mut ended, mut early, mut of_client] = [(); 3].map(|()| params(&[NAME], "a backend"));
    ended.not_after = date_time_ymd(2026, 6, 1);
    early.not_before = date_time_ymd(2027, 12, 1);
    of_client.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    for (params, reason) in [(ended, "expired"), (early, "not valid yet"), (of_client, "InvalidPurpose")] {
        let own = self_signed(&params);
        assert_refused(&own, &own, reason);
    }
}

#[test]
fn listed_certificate_is_accepted_as_issuer_unless_marked_as_non_ca() {
    for (is_ca, issues) in
        [(IsCa::Ca(BasicConstraints::Unconstrained), true), (IsCa::NoCa, true), (IsCa::ExplicitNoCa, false)]
    {
        let mut params = params(&[NAME], "an issuer");
        params.is_ca = is_ca;
        let issuer = self_signed(&params);
        if issues {
            assert_trusted(&issuer, &issued_by(&issuer));
        } else {
            assert_refused(&issuer, &issued_by(&issuer), "UnknownIssuer");
        }
    }
}

#[test]
fn x509_version_1_certificate_is_trusted_if_listed() {
    let old = version_1(self_signed(&params(&[], NAME)));
    assert_trusted(&old, &old);
    assert_trusted(&old, &issued_by(&old));
    assert_refused(&self_signed(&params(&[], NAME)), &old, "invalid peer certificate");
}
