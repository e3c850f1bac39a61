//! Why a request to a collector has failed, and whether it may be repeated.

use std::time::Duration;

use graticule_node_base::BodyError;
use graticule_node_tls::http_client::HttpError;
use http::StatusCode;
use tonic::Code;

/// No error displays the collector's `reason`, which could repeat a header.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("the connection failed: {0}")]
    Connection(BodyError),
    /// Nothing of the request has been sent.
    #[error("the connection failed: {0}")]
    Unreachable(BodyError),
    #[error("the connection failed: {0}; name the roots of a private CA in `otlp.ca`")]
    Untrusted(HttpError),
    #[error("no response in time")]
    Timeout,
    #[error("it responded with status {status}")]
    Http { status: StatusCode, retry_after: Option<Duration>, reason: String },
    #[error("it responded with the gRPC status {code:?}")]
    Grpc { code: Code, retry_after: Option<Duration>, reason: String },
    #[error("the request cannot be encoded")]
    Encoding,
}

impl From<HttpError> for SendError {
    fn from(error: HttpError) -> Self {
        if matches!(error, HttpError::Certificate(_)) {
            Self::Untrusted(error)
        } else {
            Self::Unreachable(error.into())
        }
    }
}

impl SendError {
    pub(super) fn connection(error: impl Into<BodyError>) -> Self {
        Self::Connection(error.into())
    }

    pub(super) fn unreachable(error: impl Into<BodyError>) -> Self {
        Self::Unreachable(error.into())
    }

    /// Follows the specification of OTLP, except after a timeout: a slow collector probably has the records, and
    /// would only get slower.
    pub(super) fn is_retryable(&self) -> bool {
        use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, OutOfRange, Unavailable};
        match self {
            Self::Connection(_) | Self::Unreachable(_) | Self::Untrusted(_) => true,
            Self::Timeout | Self::Encoding => false,
            Self::Http { status, .. } => matches!(status.as_u16(), 429 | 502..=504),
            Self::Grpc { code: Code::ResourceExhausted, retry_after, .. } => retry_after.is_some(),
            Self::Grpc { code, .. } => {
                matches!(code, Aborted | Cancelled | DataLoss | DeadlineExceeded | OutOfRange | Unavailable)
            }
        }
    }

    /// Returns whether the collector has kept nothing of the request. After a 400, it may have kept the valid records.
    pub(super) fn is_unprocessed(&self) -> bool {
        use Code::{PermissionDenied, ResourceExhausted, Unauthenticated, Unavailable, Unimplemented};
        match self {
            Self::Unreachable(_) | Self::Untrusted(_) | Self::Encoding => true,
            Self::Connection(_) | Self::Timeout => false,
            Self::Http { status, .. } => matches!(status.as_u16(), 300..=399 | 401..=405 | 415 | 429 | 503),
            Self::Grpc { code, .. } => {
                matches!(
                    code,
                    PermissionDenied | ResourceExhausted | Unauthenticated | Unavailable | Unimplemented
                )
            }
        }
    }

    /// Returns whether the collector has given a final response about these records, and may accept others.
    pub(super) fn is_refusal(&self) -> bool {
        matches!(self, Self::Http { .. } | Self::Grpc { .. })
            && !self.is_retryable()
            && !self.is_unprocessed()
    }

    /// Returns the collector's own words, which may be empty.
    pub(super) fn reason(&self) -> &str {
        if let Self::Http { reason, .. } | Self::Grpc { reason, .. } = self { reason } else { "" }
    }

    /// Returns how long the collector wants no requests.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Http { retry_after, .. } | Self::Grpc { retry_after, .. } => *retry_after,
            Self::Connection(_)
            | Self::Unreachable(_)
            | Self::Untrusted(_)
            | Self::Timeout
            | Self::Encoding => None,
        }
    }
}
