//! Verifies the issuers of a certificate of X.509 version 1, as `openssl x509 -req` makes it without extensions.
//!
//! Such a certificate has no alternative names that name constraints could be applied to, so authorities with
//! constraints cannot issue it.

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, RootCertStore};
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::prelude::{X509Certificate, X509Version};

use super::direct::{Purpose, check_use, is_signed, parse, split_element};

/// Returns whether a certificate has version 1, and thus no extensions.
pub(super) fn is_version_1(certificate: &X509Certificate<'_>) -> bool {
    certificate.version() == X509Version::V1 && certificate.extensions().is_empty()
}

/// Checks that one of `authorities` has issued `leaf`, directly or through `intermediates`.
pub(super) fn check_issuers(
    leaf: &[u8],
    intermediates: &[CertificateDer<'_>],
    authorities: &RootCertStore,
    algorithms: &WebPkiSupportedAlgorithms,
    purpose: Purpose,
    now: UnixTime,
) -> Result<(), CertificateError> {
    let mut unused: Vec<_> =
        intermediates.iter().take(INTERMEDIATES_MAX).filter_map(|der| parse(der).ok()).collect();
    let mut issued = parse(leaf)?;
    let mut authorities_below = 0;
    loop {
        let (name, _) = split_element(issued.issuer().as_raw())?;
        let mut named =
            authorities.roots.iter().filter(|root| *root.subject == *name && root.name_constraints.is_none());
        if named.any(|root| has_signed(&root.subject_public_key_info, &issued, algorithms)) {
            return Ok(());
        }
        let is_issuer = |other: &X509Certificate<'_>| {
            other.subject().as_raw() == issued.issuer().as_raw()
                && may_issue(other, authorities_below)
                && split_element(other.public_key().raw)
                    .is_ok_and(|(key, _)| has_signed(key, &issued, algorithms))
        };
        let at = unused.iter().position(is_issuer).ok_or(CertificateError::UnknownIssuer)?;
        issued = unused.remove(at);
        check_use(&issued, purpose, now)?;
        authorities_below += 1;
    }
}

/// Returns whether an intermediate certificate may issue a chain with this many further authorities.
fn may_issue(certificate: &X509Certificate<'_>, authorities_below: u32) -> bool {
    let permits = |extension: &X509Extension<'_>| match extension.parsed_extension() {
        ParsedExtension::BasicConstraints(constraints) => {
            constraints.path_len_constraint.is_none_or(|length_max| authorities_below <= length_max)
        }
        ParsedExtension::KeyUsage(usage) => usage.key_cert_sign(),
        ParsedExtension::ExtendedKeyUsage(_) => true,
        ParsedExtension::NameConstraints(_) | ParsedExtension::ParseError { .. } => false,
        _ => !extension.critical,
    };
    certificate.is_ca() && certificate.extensions().iter().all(permits)
}

/// Returns whether a key, as the contents of a `SubjectPublicKeyInfo`, has signed a certificate.
fn has_signed(key: &[u8], certificate: &X509Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    let algorithm = split_element(certificate.as_raw())
        .and_then(|(fields, _)| split_element(fields))
        .and_then(|(_, after_signed)| split_element(after_signed));
    algorithm.is_ok_and(|(algorithm, _)| {
        let named = algorithms.all.iter().filter(|known| known.signature_alg_id().as_ref() == algorithm);
        is_signed(
            key,
            named.copied(),
            certificate.tbs_certificate.as_ref(),
            &certificate.signature_value.data,
        )
    })
}

const INTERMEDIATES_MAX: usize = 6;
