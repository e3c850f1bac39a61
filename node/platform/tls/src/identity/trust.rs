//! Verifies the certificates of backends, issuers and clients with those that a file lists.
//!
//! The TLS library accepts listed certificates as authorities only: it rejects a listed certificate that the peer
//! itself presents, and every certificate of X.509 version 1. These two are checked here, and the library verifies
//! all others.

use std::sync::Arc;

use graticule_node_policy::gate::CertificateRefusal;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, CryptoProvider, WebPkiSupportedAlgorithms, aws_lc_rs};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};

use super::roots::Roots;

mod direct;
mod version_1;

use direct::Purpose;

/// Verifies certificates with those of one file, or with the public authorities.
#[derive(Debug)]
pub struct CertificateVerifier {
    listed: Vec<CertificateDer<'static>>,
    authorities: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
}

/// Verifies that the peer of a handshake has the key of its certificate, which may be of any version.
#[derive(Debug, Clone, Copy)]
pub struct HandshakeSignatures(pub WebPkiSupportedAlgorithms);

impl CertificateVerifier {
    /// Creates a verifier that trusts `roots`.
    pub fn new(roots: Roots) -> Self {
        let provider = Arc::new(aws_lc_rs::default_provider());
        Self { listed: roots.listed, authorities: Arc::new(roots.authorities), provider }
    }

    /// Verifies the certificate of a client, which has proved that it has the key.
    pub fn verify_client(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if let Some(verified) = self.verify_directly(leaf, intermediates, Purpose::Client, now) {
            return verified;
        }
        let builder = WebPkiClientVerifier::builder_with_provider(
            Arc::clone(&self.authorities),
            Arc::clone(&self.provider),
        );
        // Without revocation lists, building fails only if there is no authority.
        let library = builder.build().map_err(|_| CertificateError::UnknownIssuer)?;
        library.verify_client_cert(leaf, intermediates, now).map(drop).map_err(|error| clarified(error, leaf))
    }

    /// Verifies everything but the name; `None` if the certificate is one for the library.
    fn verify_directly(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        purpose: Purpose,
        now: UnixTime,
    ) -> Option<Result<(), Error>> {
        // The public authorities are not listed, and issue no certificates of version 1.
        if self.listed.is_empty() {
            return None;
        }
        let certificate = direct::parse(leaf).ok()?;
        let issued = if self.listed.contains(leaf) {
            Ok(())
        } else if version_1::is_version_1(&certificate) {
            let algorithms = self.provider.signature_verification_algorithms;
            version_1::check_issuers(leaf, intermediates, &self.authorities, &algorithms, purpose, now)
        } else {
            return None;
        };
        Some(issued.and_then(|()| direct::check_use(&certificate, purpose, now)).map_err(Error::from))
    }

    fn signatures(&self) -> HandshakeSignatures {
        HandshakeSignatures(self.provider.signature_verification_algorithms)
    }
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if let Some(verified) = self.verify_directly(leaf, intermediates, Purpose::Server, now) {
            verified?;
            direct::check_name(leaf, name)?;
        } else {
            let parsed = ParsedCertificate::try_from(leaf)?;
            let algorithms = self.provider.signature_verification_algorithms.all;
            verify_server_cert_signed_by_trust_anchor(
                &parsed,
                &self.authorities,
                intermediates,
                now,
                algorithms,
            )
            .map_err(|error| clarified(error, leaf))?;
            verify_server_name(&parsed, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures().verify_tls12(message, leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.signatures().verify_tls13(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.signatures().0.supported_schemes()
    }
}

impl HandshakeSignatures {
    /// Verifies a signature of TLS 1.2.
    pub fn verify_tls12(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return crypto::verify_tls12_signature(message, leaf, signed, &self.0);
        }
        direct::check_tls12_signature(message, leaf, signed, &self.0)
    }

    /// Verifies a signature of TLS 1.3.
    pub fn verify_tls13(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if ParsedCertificate::try_from(leaf).is_ok() {
            return crypto::verify_tls13_signature(message, leaf, signed, &self.0);
        }
        let key = direct::parse(leaf)?.tbs_certificate.subject_pki.raw.into();
        crypto::verify_tls13_signature_with_raw_key(message, &key, signed, &self.0)
    }
}

/// Classifies an error of [`CertificateVerifier::verify_client`].
pub fn certificate_refusal(error: &Error) -> CertificateRefusal {
    use CertificateError as E;
    let Error::InvalidCertificate(error) = error else { return CertificateRefusal::Invalid };
    match error {
        E::UnknownIssuer | E::BadSignature => CertificateRefusal::Issuer,
        E::Expired | E::ExpiredContext { .. } => CertificateRefusal::Expired,
        E::NotValidYet | E::NotValidYetContext { .. } => CertificateRefusal::Early,
        E::InvalidPurpose | E::InvalidPurposeContext { .. } => CertificateRefusal::Purpose,
        _ => CertificateRefusal::Invalid,
    }
}

/// The library rejects the usual self-signed certificate for being an authority, but the remedy is to list it.
fn clarified(error: Error, leaf: &[u8]) -> Error {
    let is_self_issued =
        || direct::parse(leaf).is_ok_and(|own| own.subject().as_raw() == own.issuer().as_raw());
    match error {
        Error::InvalidCertificate(CertificateError::Other(_)) if is_self_issued() => {
            CertificateError::UnknownIssuer.into()
        }
        other => other,
    }
}

#[cfg(test)]
mod tests;
