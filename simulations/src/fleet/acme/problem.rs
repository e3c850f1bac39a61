//! The errors of the ACME API (RFC 8555, section 6.7).

use std::fmt::Display;
use std::time::Duration;

use http::StatusCode;
use serde_json::{Value as Json, json};

#[derive(Debug, Clone)]
pub(super) struct Problem {
    pub(super) status: StatusCode,
    pub(super) retry_after: Option<Duration>,
    kind: &'static str,
    detail: String,
}

impl Problem {
    pub(super) fn new(kind: &'static str, detail: impl Display) -> Self {
        Self { status: StatusCode::BAD_REQUEST, retry_after: None, kind, detail: detail.to_string() }
    }

    pub(super) fn malformed(detail: impl Display) -> Self {
        Self::new("malformed", detail)
    }

    pub(super) fn unauthorized(detail: &str) -> Self {
        Self { status: StatusCode::FORBIDDEN, ..Self::new("unauthorized", detail) }
    }

    pub(super) fn rate_limited(retry_after: Duration) -> Self {
        Self {
            status: StatusCode::TOO_MANY_REQUESTS,
            retry_after: Some(retry_after),
            ..Self::new("rateLimited", "too many new orders from this account")
        }
    }

    pub(super) fn json(&self) -> Json {
        let kind = format!("urn:ietf:params:acme:error:{}", self.kind);
        json!({ "type": kind, "detail": self.detail, "status": self.status.as_u16() })
    }
}
