//! The keys, authorities and TLS settings of simulated servers. None of them depends on the real machine.

use std::io;
use std::sync::Arc;

use aws_lc_rs::signature::Ed25519KeyPair;
use rcgen::{BasicConstraints, Certificate, CertificateParams, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;

/// Converts a key to the form that signs certificates.
pub(crate) fn certificate_key(pair: &Ed25519KeyPair) -> io::Result<KeyPair> {
    KeyPair::try_from(pair.to_pkcs8v1().map_err(io::Error::other)?.as_ref()).map_err(io::Error::other)
}

/// Describes a certificate authority that issues only leaf certificates.
pub(crate) fn authority_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params
}

/// Returns the settings of a server that presents `certificate`, and asks clients for none.
pub(crate) fn server_config(certificate: &Certificate, key: &KeyPair) -> Result<ServerConfig, rustls::Error> {
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())?;
    // Tickets depend on the clock of the real machine.
    config.send_tls13_tickets = 0;
    Ok(config)
}
