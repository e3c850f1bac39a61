//! Reads the certificates by which backends, issuers and clients are verified. They are unrelated to
//! those of the mesh.

use std::path::Path;

use graticule_node_runtime::world::Disk;
use rustls::RootCertStore;
use rustls::pki_types::CertificateDer;

use super::{certificate, pem};

/// The trusted certificates of a file.
#[derive(Debug)]
pub struct Roots {
    /// The certificates of the file. A peer that presents one of them is trusted, regardless of the
    /// issuer.
    pub listed: Vec<CertificateDer<'static>>,
    /// The certificates of `listed` that may issue others: all except those that declare not to be an
    /// authority.
    pub authorities: RootCertStore,
}

impl Roots {
    /// Returns the public certificate authorities that Mozilla trusts.
    pub fn public() -> Self {
        Self { listed: Vec::new(), authorities: webpki_roots::TLS_SERVER_ROOTS.iter().cloned().collect() }
    }

    /// Returns the certificates that [`parse_listed`] has found.
    pub fn of_listed(found: &[Vec<u8>]) -> Self {
        let listed: Vec<_> = found.iter().cloned().map(CertificateDer::from).collect();
        let mut authorities = RootCertStore::empty();
        authorities.add_parsable_certificates(listed.iter().filter(|der| may_issue(der)).cloned());
        Self { listed, authorities }
    }
}

/// Reads the certificates of a file, at least one. The error describes the problem and is meant to
/// follow the file's name.
pub fn read_roots(disk: &dyn Disk, path: &Path) -> Result<Roots, String> {
    let contents = disk.read(path, PEM_BYTES_MAX).map_err(|error| format!("cannot be read: {error}"))?;
    parse_roots(&contents)
}

/// Returns the certificates in the contents of a file, in DER; at least one. The error is like that of
/// [`read_roots`].
pub fn parse_listed(contents: &[u8]) -> Result<Vec<Vec<u8>>, String> {
    Ok(parse_roots(contents)?.listed.iter().map(|der| der.to_vec()).collect())
}

fn parse_roots(contents: &[u8]) -> Result<Roots, String> {
    let listed = pem::certificates(contents, CERTIFICATES_MAX).map_err(|unusable| unusable.to_string())?;
    let mut authorities = RootCertStore::empty();
    for der in listed.iter().filter(|der| may_issue(der)) {
        authorities.add(der.clone()).map_err(|error| format!("holds an invalid certificate: {error}"))?;
    }
    Ok(Roots { listed, authorities })
}

/// Returns whether a certificate may issue others. Old authorities lack the extension that says so, and
/// are accepted.
fn may_issue(der: &[u8]) -> bool {
    let Ok(certificate) = certificate::parse(der) else { return true };
    let constraints = certificate.basic_constraints().ok().flatten();
    constraints.is_none_or(|constraints| constraints.value.ca)
}

/// The largest authority file that is read, in bytes. The bundle of a whole operating system fits.
pub(super) const PEM_BYTES_MAX: usize = 1024 * 1024;
const CERTIFICATES_MAX: usize = 256;
