//! The trusted certificate authorities of a mesh, with their validity.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::SystemTime;

use rustls::RootCertStore;
use rustls::pki_types::{CertificateDer, TrustAnchor, UnixTime};

use super::{IdentityError, certificate, pem};

/// The authorities in a PEM bundle, at least one.
pub(super) struct Authorities(Vec<Authority>);

struct Authority {
    anchor: TrustAnchor<'static>,
    /// The validity period. It is checked here because the TLS library ignores that of a trust anchor.
    valid: RangeInclusive<SystemTime>,
}

impl Authorities {
    /// Parses a PEM bundle. All of its certificates must be certificate authorities.
    pub(super) fn parse(path: &Path, contents: &[u8]) -> Result<Self, IdentityError> {
        let certificates = pem::certificates(contents, AUTHORITIES_MAX)
            .map_err(|unusable| unusable.at(path, COPY_AUTHORITY))?;
        let read = |(index, certificate)| {
            Authority::read(certificate).ok_or_else(|| {
                let problem = format!("certificate {} is not one of an authority", index + 1);
                IdentityError::file(path, problem, COPY_AUTHORITY)
            })
        };
        certificates.into_iter().enumerate().map(read).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the authorities that are valid at `now`, and the number of those that are not.
    pub(super) fn at(&self, now: UnixTime) -> (RootCertStore, usize) {
        let now = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(now.as_secs());
        let valid = self.0.iter().filter(|authority| authority.valid.contains(&now));
        let roots: RootCertStore = valid.map(|authority| authority.anchor.clone()).collect();
        let unusable = self.0.len() - roots.len();
        (roots, unusable)
    }

    /// Returns when each of them expires.
    pub(super) fn expiries(&self) -> impl Iterator<Item = SystemTime> {
        self.0.iter().map(|authority| *authority.valid.end())
    }
}

impl Authority {
    fn read(der: CertificateDer<'static>) -> Option<Self> {
        let parsed = certificate::parse(&der).ok()?;
        parsed.basic_constraints().ok()?.filter(|constraints| constraints.value.ca)?;
        let validity = parsed.validity();
        let valid =
            certificate::system_time(validity.not_before)..=certificate::system_time(validity.not_after);
        let mut store = RootCertStore::empty();
        store.add(der).ok()?;
        Some(Self { anchor: store.roots.pop()?, valid })
    }
}

/// Maximum number of authorities in a bundle. A mesh needs one, or two while one replaces the other.
pub(super) const AUTHORITIES_MAX: usize = 32;
const COPY_AUTHORITY: &str =
    "put the ca.pem of the mesh's authority there, or several such files one after the other";
