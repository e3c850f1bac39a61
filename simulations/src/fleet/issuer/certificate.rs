//! The TLS certificate of an issuer, and the authority that signs it. Both follow from the seed.

use std::error::Error;
use std::io;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rcgen::{CertificateParams, Issuer};
use tokio_rustls::TlsAcceptor;

use super::key_pair;
use crate::tls::{authority_params, certificate_key, server_config};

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
    let authority_key = certificate_key(&key_pair(random)?)?;
    let key = certificate_key(&key_pair(random)?)?;
    let params = authority_params(&format!("authority of {host}"));
    let authority = params.self_signed(&authority_key)?.pem();
    let certificate =
        CertificateParams::new([host.to_owned()])?.signed_by(&key, &Issuer::new(params, authority_key))?;
    Ok(Identity { authority, acceptor: Arc::new(server_config(&certificate, &key)?).into() })
}
