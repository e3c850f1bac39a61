//! TLS settings with which clients verify the certificate of a node's admin API.

use std::sync::Arc;

use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

/// Returns the TLS settings for a client of the admin API over HTTP/1.1. `authorities` is the content of
/// a file with trusted CA certificates; without it, the authorities that browsers trust are used.
pub fn client_tls(authorities: Option<&[u8]>) -> Result<ClientConfig, String> {
    let mut roots = RootCertStore::empty();
    match authorities {
        None => roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned()),
        Some(contents) => {
            for certificate in certificates(contents)? {
                roots.add(certificate).map_err(|error| format!("a certificate cannot be used: {error}"))?;
            }
        }
    }
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|error| error.to_string())?;
    Ok(config.with_root_certificates(roots).with_no_client_auth())
}

/// Returns advice for a connection that failed with `error`, if the cause is known.
pub fn connection_advice(error: &str) -> Option<&'static str> {
    if error.contains("UnknownIssuer") {
        Some("pass the CA of the node's certificate with --admin-ca")
    } else if error.contains("InvalidMessage") || error.contains("corrupt message") {
        Some("the server does not use TLS; use http://")
    } else if error.contains("invalid HTTP version") {
        Some("the server uses TLS; use https://")
    } else {
        None
    }
}

fn certificates(contents: &[u8]) -> Result<Vec<CertificateDer<'static>>, String> {
    let text = contents.strip_prefix(BYTE_ORDER_MARK).unwrap_or(contents);
    let found: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(text).collect();
    let found = found.map_err(|error| format!("a certificate cannot be read: {error}"))?;
    match found.len() {
        0 if contents.first() == Some(&DER_SEQUENCE) => Ok(vec![contents.to_vec().into()]),
        0 => Err("it holds no certificate; expected text with `-----BEGIN CERTIFICATE-----`".to_owned()),
        _ => Ok(found),
    }
}

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// The first byte of every certificate in DER format.
const DER_SEQUENCE: u8 = 0x30;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn error_for_a_file_without_certificates_states_the_expected_format() {
        for contents in
            ["", "no certificate", "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"]
        {
            let error = client_tls(Some(contents.as_bytes())).unwrap_err();
            assert!(error.contains("BEGIN CERTIFICATE"), "{error}");
        }
        assert!(client_tls(Some(b"0nonsense")).unwrap_err().contains("cannot be used"));
        assert!(client_tls(None).is_ok());
    }
}
