//! The keys that stand in for those of issuers, authorities, servers and clients. They are the same in every run.

use std::io;
use std::sync::Arc;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use rcgen::{Certificate, CertificateParams, Issuer, KeyPair};
use rustls::ServerConfig;
use serde_json::{Map, Value, json};

use crate::tls::{authority_params, certificate_key, server_config};

/// Who signs a credential. Documents trust only the genuine key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Signer {
    Genuine = 1,
    Forger = 2,
}

/// Returns the name of the issuer of a consumer's tokens. Each has its own, so that a token has only one consumer.
pub(super) fn issuer(consumer: &str) -> String {
    format!("https://issuers.example/{consumer}")
}

/// Returns the key set of all issuers in JSON.
pub(super) fn key_set() -> io::Result<String> {
    let public = BASE64_URL_SAFE_NO_PAD.encode(pair(Signer::Genuine as u8)?.public_key());
    Ok(json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "alg": "EdDSA", "kid": "1", "x": public }] })
        .to_string())
}

pub(super) fn token(claims: Map<String, Value>, signer: Signer) -> io::Result<String> {
    let parts = [json!({ "alg": "EdDSA", "kid": "1" }), claims.into()];
    let message = parts.map(|part| BASE64_URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let signature = BASE64_URL_SAFE_NO_PAD.encode(pair(signer as u8)?.sign(message.as_bytes()));
    Ok(format!("{message}.{signature}"))
}

/// Returns the certificate of the authority in PEM.
pub(super) fn authority() -> io::Result<String> {
    Ok(authority_params(AUTHORITY_NAME)
        .self_signed(&key(Signer::Genuine as u8)?)
        .map_err(io::Error::other)?
        .pem())
}

/// Issues a certificate for a server or a client, and returns it with its key.
pub(super) fn certificate(
    names: &[String],
    signer: Signer,
    is_expired: bool,
) -> io::Result<(Certificate, KeyPair)> {
    let mut params = CertificateParams::new(names).map_err(io::Error::other)?;
    if is_expired {
        params.not_after = rcgen::date_time_ymd(2000, 1, 1);
    }
    let leaf = key(LEAF_SEED)?;
    let issuer = Issuer::new(authority_params(AUTHORITY_NAME), key(signer as u8)?);
    Ok((params.signed_by(&leaf, &issuer).map_err(io::Error::other)?, leaf))
}

/// Returns the name in the client certificate of a consumer.
pub(super) fn subject(consumer: &str) -> String {
    format!("c{:.32}.consumers.example", crate::credentials::digest(consumer))
}

pub(super) fn backend_tls() -> io::Result<Arc<ServerConfig>> {
    let (certificate, key) = certificate(&[BACKEND_NAME.to_owned()], Signer::Genuine, false)?;
    let mut config = server_config(&certificate, &key).map_err(io::Error::other)?;
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

fn key(seed: u8) -> io::Result<KeyPair> {
    certificate_key(&pair(seed)?)
}

fn pair(seed: u8) -> io::Result<Ed25519KeyPair> {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).map_err(io::Error::other)
}

/// The name in the certificate of all backends.
pub(super) const BACKEND_NAME: &str = "backends.example";
const AUTHORITY_NAME: &str = "simulated authority";
const LEAF_SEED: u8 = 3;
