//! The certificates of clients. A handshake proves only that the client has the key; its issuer is checked for each
//! tenant that it sends requests to, so no server name can bypass the check.

use std::cell::{OnceCell, RefCell};
use std::rc::Rc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_node_policy::gate::{CertificateRefusal, encode_subject};
use graticule_node_policy::policy::{CertificateAuthorities, Digest};
use graticule_node_tls::identity::{CertificateVerifier, LeafCertificate, Roots, certificate_refusal};
use rustls::pki_types::{CertificateDer, UnixTime};

/// The certificate chain that the client of a connection has presented.
#[derive(Debug)]
pub struct ClientCertificate {
    chain: Vec<CertificateDer<'static>>,
    /// The distinguished names of the issuers in the chain.
    issuers: OnceCell<Vec<Vec<u8>>>,
    checks: RefCell<Vec<Check>>,
}

/// The result of checking the chain with one set of authorities.
#[derive(Debug)]
struct Check {
    verifier: Digest,
    /// The names of the certificate as header values, at least one.
    names: Result<Vec<Rc<str>>, CertificateRefusal>,
    until: SystemTime,
}

impl ClientCertificate {
    /// Keeps a chain, which begins with the client's own certificate.
    pub(super) fn new(chain: &[CertificateDer<'static>]) -> Self {
        Self {
            chain: chain.iter().take(CHAIN_LENGTH_MAX).cloned().collect(),
            issuers: OnceCell::new(),
            checks: RefCell::default(),
        }
    }

    /// Returns the client's name as a header value, or why `trusted` refuses the certificate. `verifier` is the
    /// digest of its authorities, under which the result is remembered for a short time.
    pub fn subject(
        &self,
        verifier: Digest,
        trusted: &CertificateAuthorities,
        now: SystemTime,
    ) -> Result<Rc<str>, CertificateRefusal> {
        let mut checks = self.checks.borrow_mut();
        // Verifying the chain for each of thousands of consumers would stall the worker. The first check is complete,
        // because it finds what else is wrong with the certificate.
        if checks.first().is_some_and(|first| first.verifier != verifier) && !self.names_issuer_of(trusted) {
            return Err(CertificateRefusal::Issuer);
        }
        checks.retain(|check| now < check.until);
        let at = checks.iter().position(|check| check.verifier == verifier).unwrap_or_else(|| {
            let leaf = self.verify(trusted, now);
            let expires = leaf.iter().map(LeafCertificate::not_after);
            let until = expires.fold(now + CHECK_AGE_MAX, SystemTime::min);
            let names = leaf.map(|leaf| leaf.subjects().chain([""]).map(encode_subject).collect());
            checks.truncate(CHECKS_MAX - 1);
            checks.push(Check { verifier, names, until });
            checks.len() - 1
        });
        let names = checks[at].names.as_ref().map_err(|refusal| *refusal)?;
        names.iter().find(|name| trusted.accepts(name)).cloned().ok_or(CertificateRefusal::Subject)
    }

    /// Returns the client's own certificate, which may not have been verified.
    pub fn der(&self) -> Option<&[u8]> {
        Some(self.chain.first()?.as_ref())
    }

    fn names_issuer_of(&self, trusted: &CertificateAuthorities) -> bool {
        let issuer = |der: &CertificateDer<'_>| Some(LeafCertificate::parse(der)?.issuer().to_vec());
        let issuers = self.issuers.get_or_init(|| self.chain.iter().filter_map(issuer).collect());
        trusted.names.iter().any(|name| issuers.iter().any(|issuer| **name == **issuer))
    }

    fn verify(
        &self,
        trusted: &CertificateAuthorities,
        now: SystemTime,
    ) -> Result<LeafCertificate<'_>, CertificateRefusal> {
        let (own, intermediates) = self.chain.split_first().ok_or(CertificateRefusal::Invalid)?;
        let intermediates = intermediates.get(..trusted.intermediates_max).unwrap_or(intermediates);
        let verifier = CertificateVerifier::new(Roots::of_listed(&trusted.authorities));
        let time = UnixTime::since_unix_epoch(now.duration_since(UNIX_EPOCH).unwrap_or_default());
        verifier.verify_client(own, intermediates, time).map_err(|error| {
            tracing::debug!(%error, "a consumer does not accept the certificate of a client");
            certificate_refusal(&error)
        })?;
        LeafCertificate::parse(own).ok_or(CertificateRefusal::Invalid)
    }
}

const CHAIN_LENGTH_MAX: usize = 1 + CertificateAuthorities::INTERMEDIATES_MAX;
const CHECKS_MAX: usize = 256;
const CHECK_AGE_MAX: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a certificate that has issued itself, and the authorities of a consumer that lists it.
    fn self_signed(name: &str) -> (CertificateDer<'static>, CertificateAuthorities) {
        let mut parameters = rcgen::CertificateParams::new([name.to_owned()]).unwrap();
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let der = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().clone();
        let names = vec![LeafCertificate::parse(&der).unwrap().issuer().into()];
        let trusted = CertificateAuthorities {
            authorities: [der.to_vec()].into(),
            names,
            subjects: Vec::new(),
            intermediates_max: 0,
            headers: Vec::new(),
        };
        (der, trusted)
    }

    #[test]
    fn chain_is_verified_only_for_the_first_consumer_and_for_those_whose_issuer_it_names() {
        let now = UNIX_EPOCH + Duration::from_hours(500_000);
        let (der, own) = self_signed("own.example");
        let (_, other) = self_signed("other.example");
        let certificate = ClientCertificate::new(&[der]);
        for verifier in 0..100 {
            assert_eq!(
                certificate.subject(Digest([verifier; 32]), &other, now),
                Err(CertificateRefusal::Issuer)
            );
        }
        assert_eq!(certificate.subject(Digest([100; 32]), &own, now).as_deref(), Ok("own.example"));
        assert_eq!(certificate.checks.borrow().len(), 2);
    }
}
