//! The TLS configuration of QUIC endpoints: TLS 1.3, ALPN protocols, the node's certificate and clock.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use graticule_node_mesh::framing::ALPN;
use graticule_node_runtime::world::Clock;
use quinn::crypto::rustls::{HandshakeData, QuicClientConfig, QuicServerConfig};
use rustls::client::{ResolvesClientCert, Resumption};
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::pki_types::UnixTime;
use rustls::server::{ClientHello, NoServerSessionStorage, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use rustls::time_provider::TimeProvider;
use rustls::{CipherSuite, ClientConfig, NamedGroup, ServerConfig, SignatureScheme};

use super::verifier::PeerVerifier;
use super::{ExpectedPeer, Identity, IdentityError};

/// Returns the cryptography provider. It is passed to every builder, because a process with several
/// providers linked in has no default.
pub(super) fn provider() -> Arc<CryptoProvider> {
    let mut provider = aws_lc_rs::default_provider();
    // AES-256 costs 4 % more and ChaCha20 40 %. QUIC's initial packets require AES-128 in any case.
    provider.cipher_suites.sort_by_key(|suite| suite.suite() != CipherSuite::TLS13_AES_128_GCM_SHA256);
    // Recorded traffic must stay secret from a later quantum computer.
    provider.kx_groups.sort_by_key(|group| group.name() != NamedGroup::X25519MLKEM768);
    Arc::new(provider)
}

pub(super) fn server_config(
    identity: &Identity,
    protocols: &[&[u8]],
) -> Result<quinn::ServerConfig, IdentityError> {
    let clock = Arc::new(WallClock(Arc::clone(&identity.0.world.clock)));
    let provider = Arc::clone(&identity.0.provider);
    let mut tls = ServerConfig::builder_with_details(provider, Arc::clone(&clock) as Arc<dyn TimeProvider>)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::library)?
        .with_client_cert_verifier(Arc::new(PeerVerifier::new(identity.clone(), ExpectedPeer::ANY)))
        .with_cert_resolver(Arc::new(OwnCertificate(identity.clone())));
    tls.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    tls.ignore_client_order = true;
    tls.session_storage = Arc::new(NoServerSessionStorage {});
    tls.send_tls13_tickets = 0;
    let crypto = QuicServerConfig::try_from(tls).map_err(IdentityError::library)?;
    let mut config = quinn::ServerConfig::with_crypto(Arc::new(crypto));
    config.time_source(clock);
    Ok(config)
}

pub(super) fn client_config(
    identity: &Identity,
    expect: ExpectedPeer,
    protocols: &[&[u8]],
) -> Result<quinn::ClientConfig, IdentityError> {
    let clock = Arc::new(WallClock(Arc::clone(&identity.0.world.clock)));
    let mut tls = ClientConfig::builder_with_details(Arc::clone(&identity.0.provider), clock)
        .with_protocol_versions(&[&rustls::version::TLS13])
        .map_err(IdentityError::library)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(PeerVerifier::new(identity.clone(), expect)))
        .with_client_cert_resolver(Arc::new(OwnCertificate(identity.clone())));
    tls.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
    tls.enable_sni = false;
    tls.resumption = Resumption::disabled();
    let crypto = QuicClientConfig::try_from(tls).map_err(IdentityError::library)?;
    Ok(quinn::ClientConfig::new(Arc::new(crypto)))
}

/// Presents the certificate that is in use at the time of the handshake.
#[derive(Debug)]
struct OwnCertificate(Identity);

impl ResolvesServerCert for OwnCertificate {
    fn resolve(&self, _hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().certified))
    }
}

impl ResolvesClientCert for OwnCertificate {
    fn resolve(&self, _hints: &[&[u8]], _schemes: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(&self.0.current().certified))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// The world's wall clock. In simulations, certificates expire in simulated time.
#[derive(derive_more::Debug)]
#[debug("{_0:?}")]
pub struct WallClock(pub Arc<dyn Clock>);

impl TimeProvider for WallClock {
    fn current_time(&self) -> Option<UnixTime> {
        self.0.wall().duration_since(UNIX_EPOCH).ok().map(UnixTime::since_unix_epoch)
    }
}

impl quinn::TimeSource for WallClock {
    fn now(&self) -> SystemTime {
        self.0.wall()
    }
}

/// Returns whether an accepted connection is from a node before 0.5.0, which must be refused.
pub fn is_of_unsupported_release(connection: &quinn::Connection) -> bool {
    let handshake = connection.handshake_data().and_then(|data| data.downcast::<HandshakeData>().ok());
    handshake.and_then(|handshake| handshake.protocol).as_deref() == Some(UNSUPPORTED_ALPN)
}

/// The protocols with which a node completes the handshake of a dialler, the preferred one first.
pub(super) const ACCEPTED_PROTOCOLS: [&[u8]; 2] = [ALPN, UNSUPPORTED_ALPN];
/// Every release before 0.5.0 offers this protocol. It is never spoken, but only a complete handshake shows the name of
/// such a node.
const UNSUPPORTED_ALPN: &[u8] = b"graticule/1";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fastest_cipher_suite_is_preferred_and_none_is_removed() {
        let suites: Vec<_> =
            provider().cipher_suites.iter().map(rustls::SupportedCipherSuite::suite).collect();
        assert_eq!(suites[0], CipherSuite::TLS13_AES_128_GCM_SHA256);
        assert_eq!(suites.len(), aws_lc_rs::DEFAULT_CIPHER_SUITES.len());
    }

    #[test]
    fn post_quantum_key_exchange_is_preferred_but_not_required() {
        let groups: Vec<_> = provider().kx_groups.iter().map(|group| group.name()).collect();
        assert_eq!(groups[..2], [NamedGroup::X25519MLKEM768, NamedGroup::X25519]);
    }
}
