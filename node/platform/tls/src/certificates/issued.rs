//! Certificates from ACME: requests them, checks them, and keeps them for handshakes.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;

use arc_swap::ArcSwap;
use graticule_node_runtime::world::Chance;
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::ParsedExtension;

use crate::identity::LeafCertificate;

type Shard = ArcSwap<HashMap<Arc<str>, Arc<CertifiedKey>>>;

/// The certificates in use, by host. A change copies only one of many shards.
pub struct IssuedCertificates {
    shards: Box<[Shard]>,
    exceptions: ArcSwap<WildcardExceptions>,
}

/// The hosts that need a certificate of their own although a wildcard certificate covers them.
#[derive(Debug, Default)]
pub struct WildcardExceptions {
    /// The automatic wildcard above them belongs to another customer.
    pub foreign: BTreeSet<String>,
    /// They use a wildcard, also one from a file, only until they have a certificate of their own.
    pub sealed: BTreeSet<String>,
}

/// A chain that is for the expected host. Times are seconds since 1970.
#[derive(Debug)]
pub struct IssuedChain {
    /// The host's own certificate comes first.
    pub chain: Vec<CertificateDer<'static>>,
    pub not_before: u64,
    pub not_after: u64,
    pub serial: Vec<u8>,
    pub authority_key_id: Option<Vec<u8>>,
    /// The organization and the common name of the CA, as one short line.
    pub issuer: String,
}

/// Returns a new key in PEM, and a certificate signing request for `host` in DER.
pub fn new_key_and_request(host: &str, random: &dyn Chance) -> Result<(String, Vec<u8>), rcgen::Error> {
    let key = new_key(random)?;
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    Ok((key.serialize_pem(), params.serialize_request(&key)?.der().to_vec()))
}

/// Returns a new key for a host. Outside of simulations, it is a random P-256 key.
pub(super) fn new_key(random: &dyn Chance) -> Result<KeyPair, rcgen::Error> {
    let Some(seed) = random.simulated_key_seed() else {
        return KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256);
    };
    KeyPair::try_from([ED25519_PKCS8_PREFIX, seed.as_slice()].concat())
}

/// An Ed25519 key in PKCS #8 up to its seed (RFC 8410, section 7).
const ED25519_PKCS8_PREFIX: &[u8] = b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";

impl IssuedChain {
    /// Reads a chain in PEM. The error completes "the certificate ...".
    pub fn parse(host: &str, pem: &str) -> Result<Self, &'static str> {
        const MALFORMED: &str = "is malformed";
        if pem.len() > CHAIN_BYTES_MAX {
            return Err("has a chain of more than 24 KiB");
        }
        let chain: Vec<_> = CertificateDer::pem_slice_iter(pem.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(|_| MALFORMED)?;
        let der = chain.first().filter(|_| !pem.contains("PRIVATE KEY")).ok_or(MALFORMED)?.clone();
        if !LeafCertificate::parse(&der).ok_or(MALFORMED)?.dns_names().iter().any(|name| name == host) {
            return Err("is for another name");
        }
        let (_, leaf) = x509_parser::parse_x509_certificate(&der).map_err(|_| MALFORMED)?;
        let authority_key_id =
            leaf.extensions().iter().find_map(|extension| match extension.parsed_extension() {
                ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0.to_vec()),
                _ => None,
            });
        let validity = leaf.validity();
        let [not_before, not_after] =
            [validity.not_before, validity.not_after].map(|time| time.timestamp().try_into().unwrap_or(0));
        let names = leaf.issuer().iter_organization().chain(leaf.issuer().iter_common_name());
        let issuer = names.filter_map(|name| name.as_str().ok()).collect::<Vec<_>>().join(" ");
        let issuer = issuer.chars().filter(|c| !c.is_control()).take(ISSUER_CHARS_MAX).collect();
        Ok(Self {
            chain,
            not_before,
            not_after,
            serial: leaf.raw_serial().to_vec(),
            authority_key_id,
            issuer,
        })
    }

    /// Joins the chain with its key in PEM. The error is like that of [`parse`](Self::parse).
    pub fn with_key(&self, pem: &str) -> Result<CertifiedKey, &'static str> {
        let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|_| "has a malformed key")?;
        CertifiedKey::from_der(self.chain.clone(), key, &aws_lc_rs::default_provider())
            .map_err(|_| "is for another key")
    }
}

impl Default for IssuedCertificates {
    fn default() -> Self {
        Self {
            shards: std::iter::repeat_with(Shard::default).take(SHARDS).collect(),
            exceptions: ArcSwap::default(),
        }
    }
}

impl IssuedCertificates {
    pub(super) fn get(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        self.exact(host).or_else(|| {
            let wildcard = self.exact(&format!("*.{}", host.split_once('.')?.1))?;
            (!self.exceptions.load().foreign.contains(host)).then_some(wildcard)
        })
    }

    pub(super) fn exact(&self, host: &str) -> Option<Arc<CertifiedKey>> {
        self.shard(host).load().get(host).cloned()
    }

    pub(super) fn is_sealed(&self, host: &str) -> bool {
        self.exceptions.load().sealed.contains(host)
    }

    pub fn set_exceptions(&self, exceptions: WildcardExceptions) {
        self.exceptions.store(Arc::new(exceptions));
    }

    pub(super) fn hosts(&self) -> Vec<String> {
        self.hosts_where(|_| true)
    }

    /// Returns the hosts that are wildcards, in order.
    pub(super) fn wildcards(&self) -> Vec<String> {
        self.hosts_where(|host| host.starts_with("*."))
    }

    fn hosts_where(&self, is_selected: impl Fn(&str) -> bool) -> Vec<String> {
        let mut hosts = Vec::new();
        for shard in &self.shards {
            hosts.extend(shard.load().keys().filter(|host| is_selected(host)).map(ToString::to_string));
        }
        hosts.sort_unstable();
        hosts
    }

    /// Replaces or removes the certificate of a host. Only one thread may call this at a time.
    pub fn set(&self, host: &str, certified: Option<CertifiedKey>) {
        let shard = self.shard(host);
        let mut next = HashMap::clone(&shard.load());
        match certified {
            Some(certified) => next.insert(host.into(), Arc::new(certified)),
            None => next.remove(host),
        };
        shard.store(Arc::new(next));
    }

    fn shard(&self, host: &str) -> &Shard {
        &self.shards[BuildHasherDefault::<DefaultHasher>::new().hash_one(host) as usize % SHARDS]
    }
}

const ISSUER_CHARS_MAX: usize = 128;
const SHARDS: usize = 256;
const CHAIN_BYTES_MAX: usize = 24 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_key_uses_p_256() {
        let random = graticule_node_runtime::world::World::system().random;
        assert_eq!(new_key(&*random).unwrap().algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
    }

    #[test]
    fn certificate_needs_its_name_and_key_but_no_subject() {
        let random = graticule_node_runtime::world::World::system().random;
        let [(key, _), (other_key, _)] =
            ["a.example"; 2].map(|host| new_key_and_request(host, &*random).unwrap());
        let mut params = CertificateParams::new(["a.example".to_owned()]).unwrap();
        params.distinguished_name = DistinguishedName::new();
        let pem = params.self_signed(&KeyPair::from_pem(&key).unwrap()).unwrap().pem();
        let chain = IssuedChain::parse("a.example", &pem).unwrap();
        assert_eq!(
            [&key, &other_key].map(|key| chain.with_key(key).err()),
            [None, Some("is for another key")]
        );
        assert_eq!(IssuedChain::parse("b.example", &pem).err(), Some("is for another name"));
        for wrong in ["", "<html>", &pem[..100], &format!("{pem}{key}")] {
            assert_eq!(IssuedChain::parse("a.example", wrong).err(), Some("is malformed"));
        }
    }
}
