//! Verifies a backend's certificate that `tls.ca` itself lists: its dates, purpose, name and signature.
//!
//! The TLS library does not read certificates of X.509 version 1, and looks for names only among the
//! subject alternative names. Certificates of version 1, and many self-signed ones, have only a common
//! name.

use std::time::Duration;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::client::verify_server_name;
use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error};
use x509_parser::asn1_rs::{Any, FromDer};
use x509_parser::prelude::X509Certificate;
use x509_parser::time::ASN1Time;

/// Checks everything except the issuer.
pub fn check(leaf: &CertificateDer<'_>, name: &ServerName<'_>, now: UnixTime) -> Result<(), Error> {
    let certificate = parse(leaf)?;
    check_dates(&certificate, now)?;
    let unreadable = |_| CertificateError::BadEncoding;
    let purposes = certificate.extended_key_usage().map_err(unreadable)?;
    if purposes.is_some_and(|purposes| !(purposes.value.server_auth || purposes.value.any)) {
        return Err(CertificateError::InvalidPurpose.into());
    }
    if certificate.subject_alternative_name().map_err(unreadable)?.is_some() {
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

/// Returns the public key of a certificate.
pub fn public_key(leaf: &[u8]) -> Result<SubjectPublicKeyInfoDer<'_>, Error> {
    Ok(parse(leaf)?.tbs_certificate.subject_pki.raw.into())
}

/// Verifies a TLS 1.2 signature. Its signature scheme does not determine the curve, so the key does.
pub fn check_tls12_signature(
    message: &[u8],
    leaf: &[u8],
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let certificate = parse(leaf)?;
    let key = certificate.public_key();
    let (_, info) = Any::from_der(key.raw).map_err(|_| CertificateError::BadEncoding)?;
    let (_, kind) = Any::from_der(info.data).map_err(|_| CertificateError::BadEncoding)?;
    let of_scheme = algorithms.mapping.iter().filter(|(scheme, _)| *scheme == signed.scheme);
    let mut of_key = of_scheme
        .flat_map(|(_, algorithms)| algorithms.iter())
        .filter(|algorithm| algorithm.public_key_alg_id().as_ref() == kind.data);
    let signature = signed.signature();
    if of_key
        .any(|algorithm| algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok())
    {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Error> {
    match x509_parser::parse_x509_certificate(der) {
        Ok(([], certificate)) => Ok(certificate),
        _ => Err(CertificateError::BadEncoding.into()),
    }
}

fn check_dates(certificate: &X509Certificate<'_>, time: UnixTime) -> Result<(), CertificateError> {
    let date = |date: ASN1Time| {
        UnixTime::since_unix_epoch(Duration::from_secs(u64::try_from(date.timestamp()).unwrap_or_default()))
    };
    let (not_before, not_after) =
        (date(certificate.validity().not_before), date(certificate.validity().not_after));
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
