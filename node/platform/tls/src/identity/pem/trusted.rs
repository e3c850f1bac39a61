//! Evaluates the trust settings that follow the certificate in an OpenSSL `TRUSTED CERTIFICATE` block.

use x509_parser::asn1_rs::{Any, Class, FromDer, Tag};

/// Returns the certificate without the settings, or `None` if they do not trust it for TLS servers.
pub(super) fn certificate(der: &[u8]) -> Option<&[u8]> {
    let (settings, _) = Any::from_der(der).ok()?;
    let certificate = &der[..der.len() - settings.len()];
    if settings.is_empty() {
        return Some(certificate);
    }
    let (_, settings) = Any::from_der(settings).ok()?;
    let is_trusted = elements(settings.data).all(|setting| match (setting.class(), setting.tag()) {
        (Class::Universal, Tag::Sequence) => includes_server_auth(setting.data),
        (Class::ContextSpecific, Tag(0)) => !includes_server_auth(setting.data),
        // An alias and a key identifier, which do not restrict the trust.
        _ => true,
    });
    is_trusted.then_some(certificate)
}

fn includes_server_auth(uses: &[u8]) -> bool {
    elements(uses).any(|purpose| [SERVER_AUTH, ANY_USE].contains(&purpose.data))
}

/// Returns the elements of a sequence, up to the first that cannot be parsed.
fn elements(mut data: &[u8]) -> impl Iterator<Item = Any<'_>> {
    std::iter::from_fn(move || {
        let (rest, element) = Any::from_der(data).ok()?;
        data = rest;
        Some(element)
    })
}

/// The extended key usage `serverAuth`, 1.3.6.1.5.5.7.3.1.
const SERVER_AUTH: &[u8] = &[0x2b, 6, 1, 5, 5, 7, 3, 1];
/// The extended key usage `anyExtendedKeyUsage`, 2.5.29.37.0.
const ANY_USE: &[u8] = &[0x55, 0x1d, 0x25, 0];
