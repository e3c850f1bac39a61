//! Verifies the peer's certificate during the handshake, at both ends of a tunnel.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::{CryptoProvider, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, PeerIncompatible, RootCertStore, SignatureScheme};

use super::authorities::Authorities;
use super::certificate::check_not_before;
use super::fault::{Fault, RefusedCertificate};
use super::{ExpectedPeer, Identity, PeerIdentity};

/// The end of a tunnel that presents a certificate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TunnelEnd {
    /// The node that opened the connection.
    Dialler,
    /// The node that accepted the connection.
    Acceptor,
}

/// Verifies the peer's certificate against the authorities that are trusted at the time of the
/// handshake.
#[derive(Debug)]
pub(super) struct PeerVerifier {
    identity: Identity,
    expect: ExpectedPeer,
}

impl PeerVerifier {
    pub(super) fn new(identity: Identity, expect: ExpectedPeer) -> Self {
        Self { identity, expect }
    }

    fn check(
        &self,
        end: TunnelEnd,
        now: UnixTime,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
    ) -> Result<(), rustls::Error> {
        let current = self.identity.current();
        check_chain(&current.authorities, end, now, leaf, intermediates, &self.identity.0.provider)
            .and_then(|()| PeerIdentity::read(leaf))
            .and_then(|peer| check_name(&peer, &current.own, &self.expect))
            .map_err(|fault| RefusedCertificate::new(leaf, fault).into())
    }

    fn check_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let algorithms = &self.identity.0.provider.signature_verification_algorithms;
        verify_tls13_signature(message, certificate, signed, algorithms)
    }

    fn schemes(&self) -> Vec<SignatureScheme> {
        self.identity.0.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// Verifies that a chain is signed by an authority, is valid now, and may be used by this end of a
/// tunnel.
pub(super) fn check_chain(
    authorities: &Authorities,
    end: TunnelEnd,
    now: UnixTime,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    provider: &Arc<CryptoProvider>,
) -> Result<(), Fault> {
    let (roots, unusable) = authorities.at(now);
    if unusable > 0 {
        // If this machine's clock is far behind, the authority is not valid yet either. Without this
        // check, the error would report an unknown authority.
        check_not_before(leaf, now)?;
    }
    if roots.is_empty() {
        return Err(Fault::UnknownAuthority { unusable });
    }
    let checked = match end {
        TunnelEnd::Acceptor => check_acceptor(&roots, leaf, intermediates, now, provider),
        TunnelEnd::Dialler => check_dialler(roots, leaf, intermediates, now, provider),
    };
    checked.map_err(|error| Fault::of_chain(error, unusable))
}

fn check_acceptor(
    roots: &RootCertStore,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    provider: &CryptoProvider,
) -> Result<(), rustls::Error> {
    let algorithms = provider.signature_verification_algorithms.all;
    let leaf = ParsedCertificate::try_from(leaf)?;
    verify_server_cert_signed_by_trust_anchor(&leaf, roots, intermediates, now, algorithms)
}

/// The library has no function that verifies a client's chain, so a verifier is created for the current
/// authorities. It copies some hundred bytes, which is negligible in a handshake of several hundred
/// microseconds.
fn check_dialler(
    roots: RootCertStore,
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    now: UnixTime,
    provider: &Arc<CryptoProvider>,
) -> Result<(), rustls::Error> {
    WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(provider))
        .build()
        .map_err(|error| rustls::Error::General(error.to_string()))?
        .verify_client_cert(leaf, intermediates, now)
        .map(|_| ())
}

fn check_name(peer: &PeerIdentity, own: &PeerIdentity, expect: &ExpectedPeer) -> Result<(), Fault> {
    if peer.mesh != own.mesh {
        return Err(Fault::Mesh(own.mesh.clone()));
    }
    if let Some(node) = expect.node.as_ref().filter(|node| **node != peer.node) {
        return Err(Fault::Node(node.clone()));
    }
    match &expect.region {
        Some(region) if *region != peer.region => Err(Fault::Region(region.clone())),
        _ => Ok(()),
    }
}

impl ServerCertVerifier for PeerVerifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        self.check(TunnelEnd::Acceptor, now, leaf, intermediates).map(|()| ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.check_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}

/// Client certificates are mandatory, which is the default of the trait.
impl ClientCertVerifier for PeerVerifier {
    /// Returns no hints, because a node has only one certificate and cannot select another.
    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &[]
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        self.check(TunnelEnd::Dialler, now, leaf, intermediates).map(|()| ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _certificate: &CertificateDer<'_>,
        _signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Err(PeerIncompatible::Tls13RequiredForQuic.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.check_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.schemes()
    }
}
