//! The reasons for refusing a certificate, which both ends of a connection log.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use graticule_gossip_core::{MeshName, NodeName, RegionName};
use rustls::pki_types::UnixTime;
use rustls::{CertificateError, OtherError};
use x509_parser::time::ASN1Time;

use super::PeerIdentity;

/// The reason why a certificate is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fault {
    /// It is not a valid certificate, or its names cannot be parsed.
    Unreadable,
    /// It has no URI among its subject alternative names.
    NoUri,
    /// It has more than one URI.
    SeveralUris,
    /// Its URI does not name a node.
    OtherUri,
    /// It expired at the first time. The second one is the clock of the node that checked it.
    Expired(UnixTime, UnixTime),
    /// Its validity begins at the first time. The second one is the same clock.
    NotYetValid(UnixTime, UnixTime),
    /// It is not signed by an authority of the bundle. `unusable` of those were not valid at the time.
    UnknownAuthority { unusable: usize },
    /// It names an authority of the bundle as its issuer, but is not signed with that authority's key.
    ForgedAuthority,
    /// Its extended key usage does not allow this end of a tunnel.
    Purpose,
    /// It belongs to another mesh than the given one.
    Mesh(MeshName),
    /// It does not name the given node, which the dialler expected.
    Node(NodeName),
    /// It does not name the given region, which the dialler expected.
    Region(RegionName),
    /// Any other error of the TLS library.
    Other(String),
}

/// The refusal of a certificate, as it is sent to the peer.
#[derive(Debug)]
pub(super) struct RefusedCertificate {
    /// The name in the certificate, which is unverified if the signature is invalid.
    claimed: Option<PeerIdentity>,
    fault: Fault,
}

impl RefusedCertificate {
    pub(super) fn new(certificate: &[u8], fault: Fault) -> Self {
        Self { claimed: PeerIdentity::read(certificate).ok(), fault }
    }
}

impl Fault {
    /// Converts an error from the verification of a chain, in which `unusable` authorities were not
    /// considered.
    pub(super) fn of_chain(error: rustls::Error, unusable: usize) -> Self {
        use CertificateError as E;
        match error {
            rustls::Error::InvalidCertificate(error) => match error {
                E::ExpiredContext { time, not_after } => Self::Expired(not_after, time),
                E::NotValidYetContext { time, not_before } => Self::NotYetValid(not_before, time),
                E::UnknownIssuer => Self::UnknownAuthority { unusable },
                E::BadSignature => Self::ForgedAuthority,
                E::BadEncoding => Self::Unreadable,
                E::InvalidPurpose | E::InvalidPurposeContext { .. } => Self::Purpose,
                other => Self::Other(short(&other)),
            },
            other => Self::Other(short(&other)),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable => write!(f, "it cannot be read as an X.509 certificate"),
            Self::NoUri => write!(f, "it has no URI among its names; expected {EXPECTED_URI}"),
            Self::SeveralUris => {
                write!(f, "it has several URIs among its names; expected one, {EXPECTED_URI}")
            }
            Self::OtherUri => write!(f, "its URI is no node's name; expected {EXPECTED_URI}"),
            Self::Expired(at, clock) => write!(f, "it expired at {}{}", Date(*at), Checked(*clock)),
            Self::NotYetValid(at, clock) => {
                write!(f, "it is not valid yet: it begins at {}{}", Date(*at), Checked(*clock))
            }
            Self::UnknownAuthority { unusable: 0 } => {
                write!(f, "no trusted authority issued it")
            }
            Self::UnknownAuthority { unusable } => {
                write!(
                    f,
                    "no trusted authority issued it ({unusable} in the bundle expired or not yet valid)"
                )
            }
            Self::ForgedAuthority => {
                write!(f, "no trusted authority issued it (one has the issuer's name, but another key)")
            }
            Self::Purpose => write!(f, "it is not issued for this end of a tunnel (extended key usage)"),
            Self::Mesh(own) => write!(f, "it is of another mesh than `{own}`"),
            Self::Node(expected) => write!(f, "expected node `{expected}`"),
            Self::Region(expected) => write!(f, "expected region `{expected}`"),
            Self::Other(problem) => f.write_str(problem),
        }
    }
}

impl fmt::Display for RefusedCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.claimed {
            Some(name) => write!(f, "certificate of {name} refused: {}", self.fault),
            None => write!(f, "certificate refused: {}", self.fault),
        }
    }
}

impl std::error::Error for RefusedCertificate {}

/// Uses `Other`, the only error of the TLS library that is displayed with its original text.
impl From<RefusedCertificate> for rustls::Error {
    fn from(refused: RefusedCertificate) -> Self {
        Self::Other(OtherError(Arc::new(refused)))
    }
}

/// Formats a date as in `2026-11-23T05:48:17Z`.
pub(super) fn date(time: SystemTime) -> impl fmt::Display {
    Date(UnixTime::since_unix_epoch(time.duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO)))
}

struct Date(UnixTime);

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = i64::try_from(self.0.as_secs()).unwrap_or(i64::MAX);
        let Ok(time) = ASN1Time::from_timestamp(seconds) else { return f.write_str("the end of time") };
        let time = time.to_datetime();
        let year = time.year();
        let month = u8::from(time.month());
        let day = time.day();
        write!(f, "{year:04}-{month:02}-{day:02}T")?;
        write!(f, "{:02}:{:02}:{:02}Z", time.hour(), time.minute(), time.second())
    }
}

/// The clock of the node that checked a certificate. The peer's clock can differ.
#[derive(derive_more::Display)]
#[display(", and the clock of the node that checked says {}", Date(self.0))]
struct Checked(UnixTime);

fn short(problem: &impl fmt::Display) -> String {
    problem.to_string().chars().take(OTHER_CHARS_MAX).collect()
}

const EXPECTED_URI: &str = "spiffe://<mesh>/region/<region>/node/<node>";
/// A reason must fit into one packet of a handshake together with the other data.
const OTHER_CHARS_MAX: usize = 200;

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_secs(seconds))
    }

    #[test]
    fn dates_are_utc_to_the_second() {
        assert_eq!(Date(at(0)).to_string(), "1970-01-01T00:00:00Z");
        assert_eq!(Date(at(951_827_696)).to_string(), "2000-02-29T12:34:56Z");
        assert_eq!(Date(at(u64::MAX)).to_string(), "the end of time");
    }

    #[test]
    fn expiry_is_reported_with_clock_of_checking_node() {
        assert_eq!(
            Fault::Expired(at(0), at(86_400)).to_string(),
            "it expired at 1970-01-01T00:00:00Z, and the clock of the node that checked says 1970-01-02T00:00:00Z"
        );
    }

    #[test]
    fn long_library_error_is_truncated() {
        let fault = Fault::of_chain(rustls::Error::General("x".repeat(10_000)), 0);
        assert_eq!(fault.to_string().len(), OTHER_CHARS_MAX);
    }

    #[test]
    fn library_error_contains_reason() {
        let error = rustls::Error::from(RefusedCertificate::new(b"", Fault::NoUri));
        assert_eq!(error.to_string(), format!("other error: certificate refused: {}", Fault::NoUri));
    }
}
