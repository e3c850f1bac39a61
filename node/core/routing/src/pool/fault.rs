//! Reasons for failed requests at backends, with numbers that workers can share.

use graticule_node_base::outcome::{http_status_of_grpc, read_grpc_status};
use graticule_node_base::tls_alert::TlsAlert;

/// Why a request failed at a backend.
#[derive(Debug, Clone, Copy, PartialEq, Eq, derive_more::Display)]
pub enum Fault {
    /// The connection was refused.
    #[display("connection refused")]
    Refused,
    /// There was no connection in time.
    #[display("no connection in time")]
    ConnectTimedOut,
    /// The connection failed for another reason.
    #[display("no connection")]
    Unreachable,
    /// The backend presented an unexpected certificate or protocol.
    #[display("TLS failed: no trusted certificate for the expected name")]
    Untrusted,
    /// The backend ended a new connection with this alert.
    #[display("{_0}")]
    Alert(TlsAlert),
    /// The connection broke, or the response was malformed.
    #[display("connection broken or answer not of the protocol")]
    Broken,
    /// The response did not start or continue in time.
    #[display("no answer in time")]
    Late,
    /// The response began, and did not end.
    #[display("response body breaks off")]
    BrokenBody,
    /// The response had this status.
    #[display("status {_0}")]
    Status(u16),
}

/// All faults without a status or an alert. Their numbers are their positions plus one.
const PLAIN: [Fault; 7] = [
    Fault::Refused,
    Fault::ConnectTimedOut,
    Fault::Unreachable,
    Fault::Untrusted,
    Fault::Broken,
    Fault::Late,
    Fault::BrokenBody,
];

impl Fault {
    /// Returns the fault of a backend that responds with this status; `None` if it is not to blame.
    #[inline]
    pub fn of_status(status: u16) -> Option<Self> {
        (500..600).contains(&status).then_some(Self::Status(status))
    }

    /// Like [`of_status`](Self::of_status) for a `grpc-status`, by the HTTP status that `google.rpc.Code` gives it.
    pub fn of_grpc_status(status: &[u8]) -> Option<Self> {
        Self::of_status(http_status_of_grpc(read_grpc_status(status)))
    }

    /// Returns the fault as a number other than 0.
    pub fn number(self) -> u32 {
        match self {
            Self::Status(status) => STATUS + u32::from(status),
            Self::Alert(TlsAlert(code)) => ALERT + u32::from(code),
            plain => PLAIN.iter().position(|known| *known == plain).map_or(0, |at| at as u32 + 1),
        }
    }

    /// Returns the fault with this number.
    pub fn from_number(number: u32) -> Option<Self> {
        let status =
            || number.checked_sub(STATUS).and_then(|status| Some(Self::Status(status.try_into().ok()?)));
        let plain = number.checked_sub(1).and_then(|at| PLAIN.get(at as usize).copied());
        let alert =
            || number.checked_sub(ALERT).and_then(|code| Some(Self::Alert(TlsAlert(code.try_into().ok()?))));
        plain.or_else(alert).or_else(status)
    }

    /// Returns whether the content of a request can cause this at a healthy backend.
    pub fn may_be_provoked(self) -> bool {
        matches!(self, Self::Broken | Self::BrokenBody | Self::Late | Self::Status(_))
            || matches!(self, Self::Alert(alert) if !alert.is_about_certificate())
    }

    /// Returns whether a connection alone shows that it is over.
    pub fn is_of_connecting(self) -> bool {
        matches!(self, Self::Refused | Self::ConnectTimedOut | Self::Unreachable)
    }

    /// Returns whether there was a response.
    pub(crate) fn is_answer(self) -> bool {
        matches!(self, Self::Status(_))
    }
}

/// Added to the code of an alert.
const ALERT: u32 = 1 << 8;
/// Added to a status; above the numbers of all other faults.
const STATUS: u32 = 1 << 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_error_is_not_a_fault_of_the_backend() {
        let is_failure = |status| Fault::of_status(status).is_some();
        assert!(is_failure(500) && is_failure(503) && is_failure(599));
        assert!(!is_failure(200) && !is_failure(404) && !is_failure(429));
    }

    #[test]
    fn every_fault_has_a_unique_number() {
        let all = PLAIN.into_iter().chain([0, 500, 503, u16::MAX].map(Fault::Status));
        for fault in all.chain([1, u8::MAX].map(|code| Fault::Alert(TlsAlert(code)))) {
            assert_ne!(fault.number(), 0);
            assert_eq!(Fault::from_number(fault.number()), Some(fault));
        }
        assert_eq!([0, 8, STATUS - 1, STATUS << 1].map(Fault::from_number), [None; 4]);
    }
}
