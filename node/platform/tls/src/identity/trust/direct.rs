//! The checks of a certificate that the TLS library does not verify: dates, purpose, name and signatures.
//!
//! The library does not read certificates of X.509 version 1, and looks for names only among the subject
//! alternative names. Certificates of version 1, and many self-signed ones, have only a common name.

use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, SignatureVerificationAlgorithm, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::prelude::X509Certificate;
use x509_parser::time::ASN1Time;

/// The role in which a certificate is presented.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    Server,
    Client,
}

/// Checks the dates and the extended key usage.
pub(super) fn check_use(
    certificate: &X509Certificate<'_>,
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), CertificateError> {
    check_dates(certificate, now)?;
    let usage = certificate.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
    let is_permitted = usage.is_none_or(|usage| match purpose {
        Purpose::Server => usage.value.server_auth || usage.value.any,
        Purpose::Client => usage.value.client_auth || usage.value.any,
    });
    is_permitted.then_some(()).ok_or(CertificateError::InvalidPurpose)
}

/// Checks the name of a server. The common name counts only if there are no alternative names.
pub(super) fn check_name(leaf: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    let certificate = parse(leaf)?;
    if certificate.subject_alternative_name().map_err(|_| CertificateError::BadEncoding)?.is_some() {
        return verify_server_name(&ParsedCertificate::try_from(leaf)?, name);
    }
    let common_names = certificate.subject().iter_common_name().filter_map(|name| name.as_str().ok());
    let common_names: Vec<_> = common_names.map(str::to_owned).collect();
    if common_names.iter().any(|common| is_name(common, name)) {
        return Ok(());
    }
    let expected = name.to_owned();
    Err(CertificateError::NotValidForNameContext { expected, presented: common_names }.into())
}

/// Verifies a TLS 1.2 signature. Its signature scheme does not determine the curve, so the key does.
pub(super) fn check_tls12_signature(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let (key, _) = split_element(parse(leaf)?.tbs_certificate.subject_pki.raw)?;
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let candidates = of_scheme.flat_map(|(_, algorithms)| algorithms.iter().copied());
    if is_signed(key, candidates, message, signed.signature()) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

/// Returns whether a key, as the contents of a `SubjectPublicKeyInfo`, has signed `message` with one of `algorithms`.
pub(super) fn is_signed(
    key: &[u8],
    algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let Ok((kind, rest)) = split_element(key) else { return false };
    // A bit string begins with the number of its unused bits.
    let Ok(([0, key @ ..], _)) = split_element(rest) else { return false };
    let mut of_key = algorithms.filter(|algorithm| algorithm.public_key_alg_id().as_ref() == kind);
    of_key.any(|algorithm| algorithm.verify_signature(key, message, signature).is_ok())
}

/// Returns the contents of the first element of DER, and what follows it.
pub(super) fn split_element(der: &[u8]) -> Result<(&[u8], &[u8]), CertificateError> {
    let (rest, element) = Any::from_der(der).map_err(|_| CertificateError::BadEncoding)?;
    Ok((element.data, rest))
}

pub(super) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, CertificateError> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding),
    }
}

fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let date = |date: ASN1Time| {
        UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(date.timestamp()).unwrap_or_default()))
    };
    let not_before = date(certificate.validity().not_before);
    let not_after = date(certificate.validity().not_after);
    if time < not_before {
        return Err(CertificateError::NotValidYetContext { time, not_before });
    }
    if time > not_after {
        return Err(CertificateError::ExpiredContext { time, not_after });
    }
    Ok(())
}

/// Returns whether a common name matches the expected name; `*` matches one label.
fn is_name(common: &str, name: &ServerName<'_>) -> bool {
    let name = name.to_str();
    match (common.strip_prefix("*."), name.split_once('.')) {
        (Some(parent), Some((_, expected))) => parent.eq_ignore_ascii_case(expected),
        _ => common.eq_ignore_ascii_case(&name),
    }
}
