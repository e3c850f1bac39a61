//! The TLS certificate of an issuer, and the authority that signs it. Both follow from the seed.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivatePkcs8KeyDer;
use tokio_rustls::TlsAcceptor;

/// What an issuer needs to accept TLS connections, and what nodes need to trust it.
pub(crate) struct Identity {
    /// The authority's certificate in PEM format.
    pub(crate) authority: String,
    pub(crate) acceptor: TlsAcceptor,
}

/// Creates an authority, and a certificate for `host`.
pub(crate) fn create(host: &str, random: &mut SmallRng) -> io::Result<Identity> {
    try_create(host, random).map_err(io::Error::other)
}

fn try_create(host: &str, random: &mut SmallRng) -> Result<Identity, Box<dyn Error + Send + Sync>> {
    let mut key = || -> Result<_, Box<dyn Error + Send + Sync>> {
        Ok(KeyPair::try_from(super::key_pair(random)?.to_pkcs8v1()?.as_ref())?)
    };
    let authority_key = key()?;
    let key = key()?;
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, format!("authority of {host}"));
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    let authority = params.self_signed(&authority_key)?.pem();
    let certificate =
        CertificateParams::new([host.to_owned()])?.signed_by(&key, &Issuer::new(params, authority_key))?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(
            vec![certificate.der().clone()],
            PrivatePkcs8KeyDer::from(key.serialize_der()).into(),
        )?;
    // Tickets depend on the clock of the real machine.
    config.send_tls13_tickets = 0;
    Ok(Identity { authority, acceptor: Arc::new(config).into() })
}
