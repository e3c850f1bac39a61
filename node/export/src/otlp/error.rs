//! Why a request to a collector has failed, and whether it may be repeated.

use std::time::Duration;

use graticule_node_base::BodyError;
use graticule_node_tls::http_client::HttpError;
use http::StatusCode;
use tonic::Code;

/// No error has a text from the collector, which could repeat a header or a record.
#[derive(Debug, thiserror::Error)]
pub(super) enum SendError {
    #[error("the connection failed: {0}")]
    Connection(BodyError),
    #[error("the connection failed: {0}; name the roots of a private CA in `otlp.ca`")]
    Untrusted(HttpError),
    #[error("no response in time")]
    Timeout,
    #[error("it responded with status {status}")]
    Http { status: StatusCode, retry_after: Option<Duration> },
    #[error("it responded with the gRPC status {code:?}")]
    Grpc { code: Code, retry_after: Option<Duration> },
    #[error("the request cannot be encoded")]
    Encoding,
}

impl From<HttpError> for SendError {
    fn from(error: HttpError) -> Self {
        if matches!(error, HttpError::Certificate(_)) {
            Self::Untrusted(error)
        } else {
            Self::connection(error)
        }
    }
}

impl SendError {
    pub(super) fn connection(error: impl Into<BodyError>) -> Self {
        Self::Connection(error.into())
    }

    /// Follows the specification of OTLP, except after a timeout: a slow collector probably has the records, and
    /// would only get slower.
    pub(super) fn is_retryable(&self) -> bool {
        use Code::{Aborted, Cancelled, DataLoss, DeadlineExceeded, OutOfRange, Unavailable};
        match self {
            Self::Connection(_) | Self::Untrusted(_) => true,
            Self::Timeout | Self::Encoding => false,
            Self::Http { status, .. } => matches!(status.as_u16(), 429 | 502..=504),
            Self::Grpc { code: Code::ResourceExhausted, retry_after } => retry_after.is_some(),
            Self::Grpc { code, .. } => {
                matches!(code, Aborted | Cancelled | DataLoss | DeadlineExceeded | OutOfRange | Unavailable)
            }
        }
    }

    /// Returns how long the collector wants no requests.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Http { retry_after, .. } | Self::Grpc { retry_after, .. } => *retry_after,
            Self::Connection(_) | Self::Untrusted(_) | Self::Timeout | Self::Encoding => None,
        }
    }
}
