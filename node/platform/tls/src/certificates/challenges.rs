//! The answers to the challenges of CAs: HTTP-01 (RFC 8555) and TLS-ALPN-01 (RFC 8737).

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_runtime::world::{Chance, Clock, sha256};
use rcgen::{CertificateParams, CustomExtension};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};

use super::issued::new_key;
use crate::identity::WallClock;

/// The protocol that a CA requests in TLS-ALPN-01.
pub const ACME_TLS_ALPN: &[u8] = b"acme-tls/1";

/// The recent challenges of the whole fleet, the newest first.
pub struct Challenges {
    clock: Arc<dyn Clock>,
    random: Arc<dyn Chance>,
    pending: ArcSwap<Vec<Arc<Challenge>>>,
}

struct Challenge {
    host: String,
    key_authorization: String,
    tls: Arc<ServerConfig>,
    until: Moment,
}

impl Challenges {
    pub(super) fn new(clock: Arc<dyn Clock>, random: Arc<dyn Chance>) -> Self {
        Self { clock, random, pending: ArcSwap::default() }
    }

    /// Answers both kinds of challenges for some minutes. Only one thread may call this at a time.
    pub fn add(&self, host: String, key_authorization: String) -> Result<(), BodyError> {
        let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if key_authorization.len() > KEY_AUTHORIZATION_BYTES_MAX || !key_authorization.bytes().all(is_legal) {
            return Err("the token of the challenge is malformed".into());
        }
        let now = self.clock.now();
        let tls = Arc::new(self.validation_config(&host, &key_authorization)?);
        let mut next = vec![Arc::new(Challenge { host, key_authorization, tls, until: now + LIFETIME })];
        next.extend(
            self.pending.load().iter().filter(|other| now < other.until).take(CHALLENGES_MAX - 1).cloned(),
        );
        self.pending.store(Arc::new(next));
        Ok(())
    }

    /// Returns the body of the response to HTTP-01.
    pub fn key_authorization(&self, host: &str, token: &str) -> Option<String> {
        let found = self.find(|challenge| {
            challenge.host == host && challenge.key_authorization.split('.').next() == Some(token)
        });
        found.map(|challenge| challenge.key_authorization.clone())
    }

    /// Returns the configuration for the handshake of TLS-ALPN-01.
    pub fn tls_config(&self, host: &str) -> Option<Arc<ServerConfig>> {
        self.find(|challenge| challenge.host == host).map(|challenge| Arc::clone(&challenge.tls))
    }

    fn find(&self, matches: impl Fn(&Challenge) -> bool) -> Option<Arc<Challenge>> {
        self.pending
            .load()
            .iter()
            .find(|challenge| matches(challenge) && self.clock.now() < challenge.until)
            .cloned()
    }

    /// Its key is made for this one challenge, and no client trusts its certificate.
    fn validation_config(&self, host: &str, key_authorization: &str) -> Result<ServerConfig, BodyError> {
        let key = new_key(&*self.random)?;
        let mut params = CertificateParams::new([host.to_owned()])?;
        params.custom_extensions =
            vec![CustomExtension::new_acme_identifier(&sha256(key_authorization.as_bytes()))];
        let certificate = params.self_signed(&key)?.der().clone();
        let provider = Arc::new(aws_lc_rs::default_provider());
        let key = provider.key_provider.load_private_key(PrivateKeyDer::Pkcs8(key.serialize_der().into()))?;
        let mut config =
            ServerConfig::builder_with_details(provider, Arc::new(WallClock(Arc::clone(&self.clock))))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_cert_resolver(Arc::new(SingleCertAndKey::from(CertifiedKey::new(
                    vec![certificate],
                    key,
                ))));
        config.alpn_protocols = vec![ACME_TLS_ALPN.to_vec()];
        config.session_storage = Arc::new(NoServerSessionStorage {});
        Ok(config)
    }
}

const LIFETIME: Duration = Duration::from_mins(5);
const CHALLENGES_MAX: usize = 2_048;
const KEY_AUTHORIZATION_BYTES_MAX: usize = 512;
