//! Checks an uploaded *pair* of certificate chain and private key, and converts it to the stored form and back.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_acme_core::{Secret, Upload, UploadedCertificate};
use graticule_node_api::Domain;
use graticule_node_base::text::to_hex;
use graticule_node_tls::certificates::{PairError, UploadedPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;

/// Reads a pair that is valid now.
pub(super) fn accept(certificate: &str, key: &str, now: u64) -> Result<UploadedPair, PairError> {
    let pair = UploadedPair::parse(certificate.as_bytes(), key.as_bytes())?;
    if pair.not_after <= now {
        let problem = format!("has expired at {} UTC", Domain::shown_time(Some(pair.not_after)));
        return Err(PairError::certificate(problem, "upload the renewed one"));
    }
    if pair.not_before > now + CLOCK_ERROR_S_MAX {
        let problem = format!("is not valid before {} UTC", Domain::shown_time(Some(pair.not_before)));
        return Err(PairError::certificate(problem, "upload it then"));
    }
    Ok(pair)
}

/// Encodes both anew, so that the chain contains no key, whatever was uploaded.
pub(super) fn stored(pair: &UploadedPair) -> (UploadedCertificate, Secret) {
    let certificate = UploadedCertificate {
        chain: pair.certified.cert.iter().map(|der| pem("CERTIFICATE", der)).collect(),
        names: pair.names.clone(),
        serial: to_hex(&pair.serial[..pair.serial.len().min(SERIAL_BYTES_MAX)]),
        issuer: pair.issuer.clone(),
        not_before: pair.not_before,
        expires: pair.not_after,
    };
    let label = match pair.key {
        PrivateKeyDer::Pkcs1(_) => "RSA PRIVATE KEY",
        PrivateKeyDer::Sec1(_) => "EC PRIVATE KEY",
        _ => "PRIVATE KEY",
    };
    (certificate, Secret(pem(label, pair.key.secret_der())))
}

/// Returns what handshakes need, if an upload has a key and is what it says.
pub(super) fn certified(upload: &Upload) -> Option<CertifiedKey> {
    let (certificate, key) = upload.certificate.as_ref().zip(upload.key.as_ref())?;
    let pair = UploadedPair::parse(certificate.chain.as_bytes(), key.0.as_bytes()).ok()?;
    (pair.names == certificate.names && pair.not_after == certificate.expires).then_some(pair.certified)
}

fn pem(label: &str, der: &[u8]) -> String {
    let lines: Vec<_> = der.chunks(LINE_BYTES).map(|line| STANDARD.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// They make 64 characters.
const LINE_BYTES: usize = 48;
const SERIAL_BYTES_MAX: usize = 32;
const CLOCK_ERROR_S_MAX: u64 = 60;
