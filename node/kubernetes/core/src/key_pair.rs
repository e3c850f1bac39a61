//! The certificate and key of a TLS Secret.

use std::fmt;

use graticule_node_base::text::to_hex;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use x509_parser::extensions::GeneralName;

use crate::model::Host;

/// A certificate with its issuers, and the key that belongs to it, both in PEM.
#[derive(PartialEq, Eq)]
pub struct KeyPair {
    pub certificate: String,
    pub key: String,
    /// In hexadecimal digits.
    pub serial: String,
    /// Seconds since 1970.
    pub expires: i64,
    pub(crate) names: Vec<Host>,
}

/// Why a Secret has no usable pair. It completes "the Secret NAME".
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PairError {
    #[error("does not exist, or lacks tls.crt or tls.key")]
    Missing,
    #[error("has no certificate in PEM in tls.crt")]
    Certificate,
    #[error("has no key in tls.key that belongs to its certificate")]
    Key,
}

impl KeyPair {
    pub(crate) fn parse(certificate: &str, key: &str) -> Result<Self, PairError> {
        let private = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|_| PairError::Key);
        let chain = certificates(certificate).ok_or(PairError::Certificate)?;
        let signer =
            default_provider().key_provider.load_private_key(private?).map_err(|_| PairError::Key)?;
        let belongs = |der: &&CertificateDer<'static>| {
            CertifiedKey::new(vec![(*der).clone()], signer.clone()).keys_match().is_ok()
        };
        let der = chain.iter().find(belongs).ok_or(PairError::Key)?;
        let (_, leaf) = x509_parser::parse_x509_certificate(der).map_err(|_| PairError::Certificate)?;
        let alternatives = leaf.subject_alternative_name().ok().flatten();
        let names = alternatives.iter().flat_map(|names| &names.value.general_names).filter_map(|name| {
            if let GeneralName::DNSName(name) = name { Some(Host::new(name)) } else { None }
        });
        Ok(Self {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            serial: to_hex(leaf.raw_serial()),
            expires: leaf.validity().not_after.timestamp(),
            names: names.filter(|name| !matches!(name.as_str(), "" | "*")).collect(),
        })
    }

    /// Returns whether clients accept it for `host`. A wildcard in a certificate stands for one label.
    pub(crate) fn is_valid_for(&self, host: &Host) -> bool {
        let parent = host.as_str().split_once('.').map(|(_, parent)| parent);
        self.names
            .iter()
            .any(|name| name == host || parent.is_some() && name.as_str().strip_prefix("*.") == parent)
    }
}

impl fmt::Debug for KeyPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyPair").field("serial", &self.serial).finish_non_exhaustive()
    }
}

/// Returns the certificates of a text in PEM, if it has any and all are readable.
pub(crate) fn certificates(text: &str) -> Option<Vec<CertificateDer<'static>>> {
    let all: Vec<_> = CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<_, _>>().ok()?;
    let are_readable = all.iter().all(|der| x509_parser::parse_x509_certificate(der).is_ok());
    (are_readable && !all.is_empty()).then_some(all)
}
