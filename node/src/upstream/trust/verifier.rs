//! Verifies the certificates of backends with those that the pool's `tls.ca` lists.
//!
//! The TLS library accepts listed certificates as authorities only: it rejects a listed certificate that
//! a backend itself presents, and every certificate of X.509 version 1. A presented certificate that the
//! file lists is therefore recognised here, byte by byte, and checked for name, dates and purpose. The
//! library verifies all others.

use std::sync::Arc;

use rustls::client::WebPkiServerVerifier;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{self, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};

use crate::identity::{Roots, listed};

#[cfg(test)]
mod tests;

/// Verifies certificates of backends with those of one file.
#[derive(Debug)]
pub(super) struct BackendVerifier {
    listed: Vec<CertificateDer<'static>>,
    /// `None` if the file lists no authority.
    authorities: Option<Arc<WebPkiServerVerifier>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl BackendVerifier {
    /// Creates a verifier with the certificates of a file.
    pub(super) fn new(roots: Roots) -> Self {
        let provider = Arc::new(aws_lc_rs::default_provider());
        let algorithms = provider.signature_verification_algorithms;
        let authorities = WebPkiServerVerifier::builder_with_provider(Arc::new(roots.authorities), provider);
        Self {
            listed: roots.listed,
            // Without revocation lists, building fails only if there is no authority.
            authorities: authorities.build().ok(),
            algorithms,
        }
    }
}

impl ServerCertVerifier for BackendVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if self.listed.contains(leaf) {
            return listed::check(leaf, name, now).map(|()| ServerCertVerified::assertion());
        }
        match &self.authorities {
            Some(authorities) => {
                authorities.verify_server_cert(leaf, intermediates, name, ocsp_response, now)
            }
            None => Err(CertificateError::UnknownIssuer.into()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.listed.contains(leaf) {
            return listed::check_tls12_signature(message, leaf, signed, &self.algorithms);
        }
        crypto::verify_tls12_signature(message, leaf, signed, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if self.listed.contains(leaf) {
            let key = listed::public_key(leaf)?;
            return crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.algorithms);
        }
        crypto::verify_tls13_signature(message, leaf, signed, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
