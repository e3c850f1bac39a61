//! The certificates of nodes: whom they name, when they were valid, and signatures by their keys.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use aws_lc_rs::signature::{self, ParsedPublicKey, VerificationAlgorithm};
use rustls::client::verify_server_cert_signed_by_trust_anchor;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;
use rustls::{RootCertStore, SignatureScheme};
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::X509Certificate;

use crate::bytes::Blob;
use crate::input_error::InputError;

/// Why a record cannot be signed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    #[error("the certificate names no node; issue one with `graticule ca issue`")]
    Unnamed,
    #[error("the node's key cannot sign records; use one of Ed25519, ECDSA or RSA")]
    Key,
}

/// The CAs that an auditor trusts.
#[derive(Debug, Clone, Default)]
pub struct Authorities(Vec<Authority>);

#[derive(Debug, Clone)]
struct Authority {
    anchor: TrustAnchor<'static>,
    /// The TLS library ignores the validity of an anchor.
    validity_s: RangeInclusive<u64>,
}

/// What a certificate says about its node.
#[derive(Debug, Clone)]
pub(crate) struct NodeName {
    pub(crate) mesh: String,
    pub(crate) region: String,
    pub(crate) node: String,
}

/// A node's certificate that a trusted CA has issued.
pub(crate) struct NodeCertificate {
    pub(crate) name: NodeName,
    key: ParsedPublicKey,
    /// Whether its path is valid from each of these times until the next.
    validity: BTreeMap<u64, bool>,
}

/// Why a list of certificates proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum CertificateError {
    #[error("is not the certificate of a node")]
    Unreadable,
    #[error("was not issued by a trusted CA; if the fleet has had several, give all of them")]
    Untrusted,
}

impl Authorities {
    /// The most CAs that are trusted at once.
    const MAX: usize = 64;

    /// Reads the certificates in a PEM file, or in several that are joined.
    pub fn from_pem(pem: &[u8]) -> Result<Self, InputError> {
        let read = |der: CertificateDer<'static>| {
            let certificate = parse(&der)?;
            certificate.basic_constraints().ok()?.filter(|constraints| constraints.value.ca)?;
            let validity_s = validity_s(&certificate);
            let mut store = RootCertStore::empty();
            store.add(der.clone()).ok()?;
            Some(Authority { anchor: store.roots.pop()?, validity_s })
        };
        let certificates = CertificateDer::pem_slice_iter(pem).take(Self::MAX + 1);
        let authorities: Option<Vec<Authority>> = certificates.map(|der| read(der.ok()?)).collect();
        let authorities = authorities.filter(|all| (1..=Self::MAX).contains(&all.len()));
        authorities.map(Self).ok_or(InputError::Authorities(Self::MAX))
    }

    /// Trusts the CAs of `other` too.
    pub fn extend(&mut self, other: Self) {
        self.0.extend(other.0);
    }

    /// Checks a node's certificate, which its intermediates follow.
    pub(crate) fn check(&self, chain: &[Blob]) -> Result<NodeCertificate, CertificateError> {
        let parsed: Option<Vec<_>> = chain.iter().take(CHAIN_MAX + 1).map(|der| parse(&der.0)).collect();
        let parsed =
            parsed.filter(|all| (1..=CHAIN_MAX).contains(&all.len())).ok_or(CertificateError::Unreadable)?;
        let name = NodeName::of(&parsed[0]).ok_or(CertificateError::Unreadable)?;
        let key = public_key(&parsed[0]).ok_or(CertificateError::Unreadable)?;
        let own = validity_s(&parsed[0]);
        let spans = parsed.iter().map(validity_s).chain(self.0.iter().map(|ca| ca.validity_s.clone()));
        let changes: BTreeSet<u64> =
            spans.flat_map(|span| [*span.start(), span.end().saturating_add(1)]).collect();
        let is_valid = |time_s: u64| own.contains(&time_s) && self.has_path(chain, time_s);
        let validity: BTreeMap<u64, bool> =
            changes.into_iter().map(|time_s| (time_s, is_valid(time_s))).collect();
        if !validity.values().any(|is_valid| *is_valid) {
            return Err(CertificateError::Untrusted);
        }
        Ok(NodeCertificate { name, key, validity })
    }

    fn has_path(&self, chain: &[Blob], time_s: u64) -> bool {
        let valid = self.0.iter().filter(|authority| authority.validity_s.contains(&time_s));
        let roots: RootCertStore = valid.map(|authority| authority.anchor.clone()).collect();
        let chain: Vec<_> = chain.iter().map(|der| CertificateDer::from(der.0.as_slice())).collect();
        let time = UnixTime::since_unix_epoch(Duration::from_secs(time_s));
        let algorithms = default_provider().signature_verification_algorithms.all;
        ParsedCertificate::try_from(&chain[0])
            .and_then(|own| {
                verify_server_cert_signed_by_trust_anchor(&own, &roots, &chain[1..], time, algorithms)
            })
            .is_ok()
    }
}

impl NodeCertificate {
    pub(crate) fn was_valid_at(&self, time_s: u64) -> bool {
        self.validity.range(..=time_s).next_back().is_some_and(|(_, is_valid)| *is_valid)
    }

    pub(crate) fn has_signed(&self, message: &[u8], signature: &Blob) -> bool {
        self.key.verify_sig(message, &signature.0).is_ok()
    }
}

impl NodeName {
    /// Reads the name in a certificate without verifying it.
    pub(crate) fn read(der: &[u8]) -> Option<Self> {
        Self::of(&parse(der)?)
    }

    fn of(certificate: &X509Certificate<'_>) -> Option<Self> {
        let names = &certificate.subject_alternative_name().ok()??.value.general_names;
        let mut uris = names.iter().filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        let (Some(uri), None) = (uris.next(), uris.next()) else { return None };
        let parts: Vec<&str> = uri.strip_prefix("spiffe://")?.split('/').collect();
        let [mesh, "region", region, "node", node] = parts[..] else { return None };
        Some(Self { mesh: mesh.to_owned(), region: region.to_owned(), node: node.to_owned() })
    }
}

/// Signs with the one scheme that the format has for the key.
pub(crate) fn sign(key: &CertifiedKey, message: &[u8]) -> Result<Vec<u8>, SignError> {
    let signer = key.key.choose_scheme(&[
        SignatureScheme::ED25519,
        SignatureScheme::ECDSA_NISTP256_SHA256,
        SignatureScheme::ECDSA_NISTP384_SHA384,
        SignatureScheme::ECDSA_NISTP521_SHA512,
        SignatureScheme::RSA_PSS_SHA256,
    ]);
    signer.and_then(|signer| signer.sign(message).ok()).ok_or(SignError::Key)
}

fn public_key(certificate: &X509Certificate<'_>) -> Option<ParsedPublicKey> {
    let key = certificate.public_key();
    let mut identifier = key.algorithm.algorithm.to_id_string();
    // An elliptic curve is named by the parameters.
    if identifier == "1.2.840.10045.2.1" {
        identifier = key.algorithm.parameters.as_ref()?.as_oid().ok()?.to_id_string();
    }
    let algorithm: &'static dyn VerificationAlgorithm = match identifier.as_str() {
        "1.3.101.112" => &signature::ED25519,
        "1.2.840.10045.3.1.7" => &signature::ECDSA_P256_SHA256_ASN1,
        "1.3.132.0.34" => &signature::ECDSA_P384_SHA384_ASN1,
        "1.3.132.0.35" => &signature::ECDSA_P521_SHA512_ASN1,
        "1.2.840.113549.1.1.1" => &signature::RSA_PSS_2048_8192_SHA256,
        _ => return None,
    };
    ParsedPublicKey::new(algorithm, &key.subject_public_key.data).ok()
}

fn parse(der: &[u8]) -> Option<X509Certificate<'_>> {
    if der.len() > CERTIFICATE_BYTES_MAX {
        return None;
    }
    let (rest, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    rest.is_empty().then_some(certificate)
}

fn validity_s(certificate: &X509Certificate<'_>) -> RangeInclusive<u64> {
    let validity = certificate.validity();
    let [from_s, to_s] =
        [validity.not_before, validity.not_after].map(|time| time.timestamp().max(0).unsigned_abs());
    from_s..=to_s
}

/// The most certificates that a node presents, including its own.
const CHAIN_MAX: usize = 8;
const CERTIFICATE_BYTES_MAX: usize = 64 * 1024;
