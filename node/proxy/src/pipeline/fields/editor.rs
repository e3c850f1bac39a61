//! Decodes and edits a whole body: on the worker if that is little work, and otherwise on the node's threads for JSON.

use std::future::poll_fn;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_fields::{EditError, begins_container};
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::{FieldEdits, TenantId};

use crate::body::{Codings, DecodeError, Share, UnsupportedCoding, decode};
use crate::gateway::Gateway;
use crate::pipeline::json_work::{JsonWork, is_short, poll_turn};

/// Edits the bodies of one attempt.
pub(super) struct Editor<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) tenant: &'a TenantId,
    /// How long the body of a response may take to arrive.
    pub(super) body_timeout: Duration,
}

pub(super) struct Job {
    pub(super) body: Bytes,
    pub(super) codings: Option<Codings>,
    pub(super) edits: FieldEdits,
    /// Otherwise only an object or array counts as JSON, and not a text that happens to be a number.
    pub(super) is_declared_json: bool,
}

/// Why a body is not sent. It contains nothing of the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(super) enum Unreadable {
    #[error("it is an upgrade, a stream or a range")]
    NotWhole,
    #[error("its media type is not JSON")]
    MediaType,
    #[error("its content coding is unknown or corrupt")]
    Coding,
    #[error("it is longer than `fields.body_bytes_max`")]
    TooLarge,
    #[error("the tenant's share of `buffered_bytes_max` is used up")]
    Overloaded,
    #[error(transparent)]
    Json(#[from] EditError),
}

impl<'a> Editor<'a> {
    pub(super) fn new(gateway: &'a Gateway, tenant: &'a TenantId, body_timeout: Duration) -> Self {
        Self { gateway, tenant, body_timeout }
    }

    /// Returns an empty share of the worker's buffers.
    pub(super) fn share(&self) -> Share {
        self.gateway.buffers.share(self.tenant)
    }

    pub(super) fn work(&self) -> JsonWork {
        JsonWork { shared: Arc::clone(&self.gateway.shared), tenant: self.tenant.clone() }
    }

    pub(super) async fn run(&self, job: Job) -> Result<Bytes, Unreadable> {
        if job.codings.is_none() && is_short(job.body.len()) {
            poll_fn(|cx| poll_turn(cx, job.body.len())).await;
            // Rules can make much of a short body.
            let result = job.run(self.tenant, SHORT_OUTPUT_BYTES_MAX);
            if result != Err(Unreadable::Json(EditError::TooLong)) {
                return result;
            }
        }
        let output_bytes_max = 2 * job.edits.body_bytes_max() + SHORT_OUTPUT_BYTES_MAX;
        let tenant = self.tenant.clone();
        self.work()
            .run_elsewhere(move || job.run(&tenant, output_bytes_max))
            .await
            .map_err(|_| Unreadable::Overloaded)?
    }
}

impl Job {
    fn run(&self, tenant: &TenantId, output_bytes_max: usize) -> Result<Bytes, Unreadable> {
        let bytes_max = self.edits.body_bytes_max();
        let decoded = self.codings.map(|codings| decode(codings, &self.body, bytes_max)).transpose()?;
        let content = decoded.as_deref().unwrap_or(&self.body);
        if content.is_empty() {
            return Ok(Bytes::new());
        }
        if !self.is_declared_json && !begins_container(content) {
            return Err(Unreadable::MediaType);
        }
        let edited = self.edits.apply(content, tenant.as_str(), output_bytes_max)?;
        // Only its length counts against the worker's buffers.
        Ok(edited.into_boxed_slice().into())
    }
}

/// Removes the headers that are computed from the original bytes. With a digest, a recipient could test guesses of a hidden
/// value.
pub(super) fn remove_digests(headers: &mut Headers) {
    headers.retain(|name, _| {
        !matches!(
            name,
            b"etag" | b"digest" | b"content-digest" | b"repr-digest" | b"unencoded-digest" | b"content-md5"
        ) && !matches!(name, b"x-goog-hash" | b"x-ms-blob-content-md5" | b"x-ms-content-crc64")
            && !name.starts_with(b"x-amz-checksum-")
            && !name.starts_with(b"x-checksum")
    });
}

/// Describes an edited body, which has neither a coding nor trailers.
pub(super) fn describe(headers: &mut Headers, body: &Bytes) {
    headers.remove("content-encoding");
    headers.remove("trailer");
    headers.insert("content-length", body.len().to_string());
}

impl From<UnsupportedCoding> for Unreadable {
    fn from(_: UnsupportedCoding) -> Self {
        Self::Coding
    }
}

impl From<DecodeError> for Unreadable {
    fn from(error: DecodeError) -> Self {
        match error {
            DecodeError::Corrupt => Self::Coding,
            DecodeError::TooLarge => Self::TooLarge,
        }
    }
}

const SHORT_OUTPUT_BYTES_MAX: usize = 64 << 10;
