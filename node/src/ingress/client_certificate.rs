//! The certificates of clients. A handshake proves only that the client has the key; its issuer is checked for each
//! tenant that it sends requests to, so no server name can bypass the check.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_node_core::gate::encode_subject;
use graticule_node_core::policy::{CertificateAuthorities, Digest};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;

use crate::identity::{LeafCertificate, Roots};

/// The certificate chain that the client of a connection has presented.
#[derive(Debug)]
pub struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    checks: RefCell<Vec<Check>>,
}

/// The result of checking the chain with one set of authorities.
#[derive(Debug)]
struct Check {
    verifier: Digest,
    /// The names of the certificate as header values; none if it is invalid.
    names: Vec<Rc<str>>,
    until: SystemTime,
}

impl ClientCertificate {
    /// Keeps a chain, which begins with the client's own certificate.
    pub(super) fn new(chain: &[CertificateDer<'static>]) -> Self {
        Self { chain: chain.iter().take(CHAIN_LENGTH_MAX).cloned().collect(), checks: RefCell::default() }
    }

    /// Returns the client's name as a header value, if `trusted` accepts the certificate. `verifier` is the digest of
    /// its authorities, under which the result is remembered for a short time.
    pub fn subject(
        &self,
        verifier: Digest,
        trusted: &CertificateAuthorities,
        now: SystemTime,
    ) -> Option<Rc<str>> {
        let mut checks = self.checks.borrow_mut();
        checks.retain(|check| now < check.until);
        if !checks.iter().any(|check| check.verifier == verifier) {
            let (names, expires) = self.verify(trusted, now).unzip();
            let until = expires.into_iter().fold(now + CHECK_AGE_MAX, SystemTime::min);
            checks.truncate(CHECKS_MAX - 1);
            checks.push(Check { verifier, names: names.unwrap_or_default(), until });
        }
        let check = checks.iter().find(|check| check.verifier == verifier)?;
        check.names.iter().find(|name| trusted.accepts(name)).cloned()
    }

    /// Returns the names of a valid certificate, at least one, and when it expires.
    fn verify(
        &self,
        trusted: &CertificateAuthorities,
        now: SystemTime,
    ) -> Option<(Vec<Rc<str>>, SystemTime)> {
        let (own, intermediates) = self.chain.split_first()?;
        let roots = Arc::new(Roots::of_authorities(&trusted.authorities).authorities);
        let provider = Arc::new(aws_lc_rs::default_provider());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider).build().ok()?;
        let time = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).ok()?);
        verifier.verify_client_cert(own, intermediates, time).ok()?;
        let leaf = LeafCertificate::parse(own)?;
        Some((leaf.subjects().chain([""]).map(encode_subject).collect(), leaf.not_after()))
    }
}

const CHAIN_LENGTH_MAX: usize = 6;
const CHECKS_MAX: usize = 256;
const CHECK_AGE_MAX: Duration = Duration::from_mins(1);
