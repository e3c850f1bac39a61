//! Sends a request to one provider, and reads its response until there is something for the client.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_base::model::ModelApi;
use graticule_node_http::headers::Headers;
use graticule_node_models_core::{
    ANTHROPIC_VERSION, ApiError, ERROR_BODY_BYTES_MAX, ResponseReader, fails_over, permitted_betas,
    retry_after,
};
use graticule_node_policy::policy::{PoolIndex, Provider};
use graticule_node_routing::retry::Failure;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Collected, Limited};
use tokio::time::{Instant, timeout};

use super::json_work::JsonWork;
use super::stop::Stop;
use crate::body::{RequestBody, Share};
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::regional::RegionalScope;
use crate::upstream::{LastAttempt, OutgoingRequest, PooledBody, TargetPool};

pub(super) struct Call<'a> {
    pub(super) scope: RegionalScope<'a>,
    pub(super) last_attempt: &'a LastAttempt,
    pub(super) provider: &'a Provider,
    /// Empty if the provider needs none.
    pub(super) key: &'a str,
    pub(super) client_headers: &'a Headers,
    pub(super) unix_time: Duration,
    pub(super) work: &'a JsonWork,
}

/// A whole response for the client, or the first events of a stream.
pub(super) struct Answer {
    pub(super) content_type: &'static str,
    pub(super) output: Vec<u8>,
    /// The provider's body, unless it has ended or failed.
    pub(super) remainder: Option<PooledBody>,
    /// What the response holds of the worker's buffers.
    pub(super) memory: Share,
    pub(super) requested_at: Instant,
    pub(super) pause_max: Duration,
}

/// Its text has nothing of the provider's, and may be logged.
pub(super) enum CallError {
    NoResponse(Failure),
    Status {
        status: StatusCode,
        error: ApiError,
        retry_after: Option<Duration>,
    },
    /// The status was 2xx, but the body failed before there was any output.
    InBody(ApiError),
    /// The response exceeds the tenant's share of the worker's buffers.
    NoMemory,
}

impl Call<'_> {
    pub(super) async fn send(
        &self,
        path: &str,
        body: &RequestBody,
        reader: &mut ResponseReader,
        memory: Share,
    ) -> Result<Answer, CallError> {
        let gateway = self.scope.gateway;
        let prepared = self.pool().zip(self.head(path));
        let (pool, head) =
            prepared.ok_or(CallError::NoResponse(Failure::not_sent(Reason::BackendUnreachable)))?;
        let requested_at = Instant::now();
        let outgoing = OutgoingRequest::new(&head, body, None);
        let response = gateway
            .backends
            .send(&pool, gateway.random.next_u32(), outgoing)
            .await
            .map_err(CallError::NoResponse)?;
        if !response.status().is_success() {
            return Err(self.read_error(response).await);
        }
        let pause_max = pool.pool.response_timeout();
        let mut output = Vec::new();
        let read =
            timeout(pause_max, read_beginning(response.into_body(), self.work, reader, &mut output, &memory))
                .await;
        let remainder = match read
            .unwrap_or_else(|_| Err(CallError::InBody(ApiError::from_reason(Reason::BackendTimeout))))
        {
            Ok(remainder) => remainder,
            // The output ends with the error.
            Err(_) if reader.has_begun() => None,
            Err(error) => return Err(error),
        };
        Ok(Answer { content_type: reader.content_type(), output, remainder, memory, requested_at, pause_max })
    }

    /// The pool has no fair queue, whose limit follows response times: those of a model depend on the prompt, not on load.
    fn pool(&self) -> Option<TargetPool<'_>> {
        let RegionalScope { snapshot, tenant, .. } = self.scope;
        let (pool, state) = snapshot.pools.of_provider(&snapshot.policy.fleet, self.provider)?;
        let budget = &snapshot.pools.of(tenant)?.budget;
        Some(TargetPool {
            tenant,
            index: PoolIndex::MODELS,
            pool,
            state,
            budget,
            shared: Some(&snapshot.policy),
            client: None,
            last_attempt: Some(self.last_attempt),
        })
    }

    fn head(&self, path: &str) -> Option<UpstreamRequest> {
        let Provider { api, authority, base_path, key_header, .. } = self.provider;
        let mut headers: Headers = [("host", authority.as_str())].into_iter().chain(FIXED_HEADERS).collect();
        if *api == ModelApi::Anthropic {
            headers.append("anthropic-version", ANTHROPIC_VERSION);
            for features in self.client_headers.get_all(ANTHROPIC_BETA).filter_map(permitted_betas) {
                headers.append(ANTHROPIC_BETA, features);
            }
        }
        if !self.key.is_empty() {
            let scheme =
                if **key_header == *"authorization" && !self.key.contains(' ') { "Bearer " } else { "" };
            headers.insert(key_header, [scheme, self.key].concat());
        }
        Some(UpstreamRequest {
            method: Method::POST,
            target: [base_path, path].concat().try_into().ok()?,
            authority: authority.clone(),
            headers,
            is_upgrade: false,
            upgrade_body: Bytes::new(),
            is_deduplicated: false,
        })
    }

    async fn read_error(&self, response: Response<PooledBody>) -> CallError {
        let status = response.status();
        let headers = response.headers();
        let retry_after =
            retry_after(headers.get("retry-after-ms"), headers.get("retry-after"), self.unix_time);
        let body =
            timeout(ERROR_BODY_TIMEOUT, Limited::new(response.into_body(), ERROR_BODY_BYTES_MAX).collect())
                .await;
        let body = body.ok().and_then(Result::ok).map(Collected::to_bytes).unwrap_or_default();
        CallError::Status { status, error: ApiError::from_provider(status, &body, self.key), retry_after }
    }
}

/// Reads until there is output, and returns the body unless it has ended.
async fn read_beginning(
    mut body: PooledBody,
    work: &JsonWork,
    reader: &mut ResponseReader,
    output: &mut Vec<u8>,
    memory: &Share,
) -> Result<Option<PooledBody>, CallError> {
    while !reader.has_begun() {
        let Some(frame) = body.frame().await else {
            return work.advance(reader, None, output).await.map(|()| None).map_err(CallError::InBody);
        };
        let frame = frame.map_err(|_| CallError::InBody(ApiError::from_reason(Reason::BackendFailed)))?;
        work.advance(reader, Some(frame.into_data().unwrap_or_default()), output)
            .await
            .map_err(CallError::InBody)?;
        if !reader.has_begun() && !memory.try_grow_to(reader.buffered_bytes()) {
            return Err(CallError::NoMemory);
        }
    }
    Ok(Some(body))
}

impl CallError {
    pub(super) fn fails_over(&self) -> bool {
        match self {
            Self::Status { status, .. } => fails_over(*status),
            Self::NoResponse(_) | Self::InBody(_) => true,
            Self::NoMemory => false,
        }
    }

    /// An account without credit (402) and an unknown model (404) are for the operator to correct.
    pub(super) fn is_fault_of_client(&self) -> bool {
        matches!(self, Self::Status { status, .. } if !fails_over(*status) && !matches!(status.as_u16(), 402 | 404))
    }
}

impl From<CallError> for Stop {
    fn from(error: CallError) -> Self {
        match error {
            CallError::NoResponse(failure) => Self::Failed(failure),
            CallError::Status { error, retry_after, .. } => Self::Error(error, retry_after),
            CallError::InBody(error) => error.into(),
            // As a refusal, it would count as unprocessed.
            CallError::NoMemory => ApiError::from_reason(Reason::Overloaded).into(),
        }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse(failure) => f.write_str(failure.reason.row().label),
            Self::Status { status, .. } => write!(f, "status {}", status.as_u16()),
            Self::NoMemory => f.write_str("no memory for the response"),
            Self::InBody(_) => f.write_str("an error or an invalid body instead of an answer"),
        }
    }
}

const FIXED_HEADERS: [(&str, &str); 4] = [
    ("content-type", "application/json"),
    ("accept", "application/json"),
    ("accept-encoding", "identity"),
    ("user-agent", "graticule"),
];
const ANTHROPIC_BETA: &str = "anthropic-beta";
/// The next target waits meanwhile.
const ERROR_BODY_TIMEOUT: Duration = Duration::from_secs(2);
