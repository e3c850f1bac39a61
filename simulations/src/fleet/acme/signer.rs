//! Issues the certificates of the simulated ACME authority.

use std::error::Error;
use std::ops::Range;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rand::rngs::SmallRng;
use rcgen::{
    Certificate, CertificateParams, CertificateSigningRequestParams, DistinguishedName, Issuer, KeyPair,
    date_time_ymd,
};

use super::CaFault;
use super::orders::Order;
use crate::fleet::issuer::key_pair;
use crate::tls::{authority_params, certificate_key};

#[derive(Debug)]
pub(super) struct Signer {
    root: Certificate,
    issuer: Issuer<'static, KeyPair>,
}

impl Signer {
    pub(super) fn new(random: &mut SmallRng) -> Result<Self, Box<dyn Error + Send + Sync>> {
        // Nodes exchange digests of certificates as decimal numbers, so even their contents affect a run.
        let key = certificate_key(&key_pair(random)?)?;
        let params = authority_params("simulated ACME root");
        Ok(Self { root: params.self_signed(&key)?, issuer: Issuer::new(params, key) })
    }

    pub(super) fn root(&self) -> &Certificate {
        &self.root
    }

    /// Returns a chain in PEM format, whose first certificate has no subject. Fails if the CSR is invalid or does
    /// not have exactly the name of the order.
    pub(super) fn issue(
        &self,
        order: &Order,
        csr: &[u8],
        validity: Range<SystemTime>,
        fault: Option<CaFault>,
    ) -> Result<String, rcgen::Error> {
        let csr = CertificateSigningRequestParams::from_der(&csr.into())?;
        let mut params = CertificateParams::new([order.host.clone()])?;
        if csr.params.subject_alt_names != params.subject_alt_names {
            return Err(rcgen::Error::InvalidNameType);
        }
        if fault == Some(CaFault::WrongName) {
            params = CertificateParams::new(["wrong.example".to_owned()])?;
        }
        let date = |time: SystemTime| {
            date_time_ymd(1970, 1, 1) + time.duration_since(UNIX_EPOCH).unwrap_or_default()
        };
        let age = if fault == Some(CaFault::Expired) { YEAR } else { Duration::ZERO };
        params.not_before = date(validity.start - age);
        params.not_after = date(validity.end - age);
        params.distinguished_name = DistinguishedName::new();
        params.serial_number = Some((order.number as u64 + 1).into());
        params.use_authority_key_identifier_extension = true;
        let certificate = if fault == Some(CaFault::WrongKey) {
            params.signed_by(self.issuer.key(), &self.issuer)?
        } else {
            params.signed_by(&csr.public_key, &self.issuer)?
        };
        Ok(certificate.pem() + &self.root.pem())
    }
}

const YEAR: Duration = Duration::from_hours(365 * 24);
