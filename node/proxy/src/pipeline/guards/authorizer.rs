//! Forward authentication: lets an external authorizer in this region approve or reject a request.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_policy::gate::ask;
use graticule_node_policy::policy::Ask;
use http::{Method, StatusCode};
use http_body_util::{BodyExt, Limited};
use tokio::time::timeout;

use crate::body::RequestBody;
use crate::informational::InformationalResponse;
use crate::message::{Response, UpstreamRequest};
use crate::pipeline::pool;
use crate::pipeline::regional::{RegionalScope, RegionalStages};
use crate::response_body::ResponseBody;
use crate::upstream::{OutgoingRequest, PooledBody};

/// Returns the authorizer's response if it rejects the request. An approval may add headers to `request`.
pub(super) async fn authorize(
    scope: RegionalScope<'_>,
    ask: &Ask,
    stages: RegionalStages<'_>,
    request: &mut UpstreamRequest,
) -> Result<Option<Response<PooledBody>>, Reason> {
    let RegionalScope { gateway, snapshot, tenant, slot } = scope;
    let subrequest = UpstreamRequest {
        method: Method::GET,
        target: ask.target.clone(),
        authority: request.authority.clone(),
        headers: ask::question(&request.method, &request.authority, &request.target, &request.headers),
        is_upgrade: false,
        upgrade_body: Bytes::new(),
        is_deduplicated: false,
    };
    let target = pool::target(gateway, snapshot, tenant, ask.pool, &subrequest.headers)
        .ok_or(Reason::AuthorizerUnavailable)?;
    let body = RequestBody::default();
    let outgoing = OutgoingRequest::new(&subrequest, &body, None);
    let response =
        pool::send(gateway, snapshot, slot, &target, outgoing, || true, None).await.map_err(|failure| {
            pool::record_failure(gateway, &target, failure);
            match failure.reason {
                reason @ (Reason::Overloaded | Reason::Draining | Reason::NtlmNotSupported) => reason,
                _ => Reason::AuthorizerUnavailable,
            }
        })?;
    if !response.status().is_success() {
        stages.outcome.is_rejected.set(true);
        return Ok(Some(response));
    }
    ask::copy_headers(ask, response.headers(), &mut request.headers);
    stages.outcome.cookies.borrow_mut().collect(response.headers());
    // The connection is reused only if the body has been read. Its contents do not matter.
    let body = Limited::new(ResponseBody::backend(response.into_body()), APPROVAL_BYTES_MAX);
    let _ = timeout(APPROVAL_BODY_TIMEOUT, body.collect()).await;
    slot.leave_pool();
    if let Some(edge) = stages.edge
        && let Some(cookies) = stages.outcome.cookies.borrow().lines()
    {
        edge.queue_response(InformationalResponse { status: StatusCode::CONTINUE, headers: cookies.clone() });
    }
    Ok(None)
}

const APPROVAL_BYTES_MAX: usize = 64 * 1024;
const APPROVAL_BODY_TIMEOUT: Duration = Duration::from_millis(20);
