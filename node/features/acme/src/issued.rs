//! The requests about a certificate that exists: renewal information (RFC 9773) and revocation.

use graticule_node_acme_core::{Certificate, ErrorCode, Failure, Record};
use graticule_node_tls::certificates::IssuedChain;
use instant_acme::{CertificateIdentifier, RevocationRequest};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::ca_error::{CaError, Recovery};
use super::session::Orderer;

#[derive(Default)]
pub(super) struct RenewalAdvice {
    /// From when until when the CA suggests to renew the certificate.
    pub(super) window: Option<[u64; 2]>,
    pub(super) retry_after_s: Option<u64>,
}

impl Orderer {
    pub(super) async fn renewal_advice(&self, record: &Record) -> RenewalAdvice {
        let Some(certificate) = &record.certificate else { return RenewalAdvice::default() };
        let Some(session) = self.session(&certificate.directory) else { return RenewalAdvice::default() };
        if let Some(pause) = session.paused() {
            return RenewalAdvice { window: None, retry_after_s: pause.retry_after_s };
        }
        let transport = &session.transport;
        let asking = async {
            let base = transport.directory().await.ok()?.renewal_info?;
            let url = format!("{}/{}", base.trim_end_matches('/'), identifier(&record.host, certificate)?);
            let advice: serde_json::Value = transport.get(&url).await.ok()?;
            let time = |name: &str| {
                let time = OffsetDateTime::parse(advice["suggestedWindow"][name].as_str()?, &Rfc3339).ok()?;
                time.unix_timestamp().try_into().ok()
            };
            Some([time("start")?, time("end")?])
        };
        RenewalAdvice { window: asking.await, retry_after_s: transport.last_response().retry_after_s }
    }

    pub(super) async fn revoke(&self, host: &str, certificate: &Certificate) -> Result<(), CaError> {
        let impossible = |code, text: &str| CaError::new(code, Failure::Other, Recovery::Impossible, text);
        let session = self
            .session(&certificate.directory)
            .ok_or_else(|| impossible(ErrorCode::WrongDirectory, "this CA is no longer configured"))?;
        if let Some(pause) = session.paused() {
            return Err(pause);
        }
        let issued = IssuedChain::parse(host, &certificate.chain)
            .map_err(|problem| impossible(ErrorCode::CaError, &format!("the certificate {problem}")))?;
        let request = RevocationRequest { certificate: &issued.chain[0], reason: None };
        match session
            .with_account(async |account| session.repeat(async || account.revoke(&request).await).await)
            .await
        {
            Err(error) if error.is("alreadyRevoked") => Ok(()),
            result => result,
        }
    }
}

pub(super) fn identifier(host: &str, certificate: &Certificate) -> Option<CertificateIdentifier<'static>> {
    let chain = IssuedChain::parse(host, &certificate.chain).ok()?;
    Some(CertificateIdentifier::new(chain.authority_key_id?.into(), chain.serial.into()))
}
