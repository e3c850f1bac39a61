//! The stage for portals, which takes the place of `in_region`: it hands a request to the control runtime.

use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_http::headers::{self, Headers, X_REQUEST_ID, tenant_header};
use graticule_node_policy::policy::SignIn;
use graticule_node_routing::retry::Failure;
use graticule_node_state::{PortalQueue, PortalRequest, PortalResponse};
use http::{HeaderMap, Method, StatusCode};

use super::AttemptResult;
use super::regional::RegionalScope;
use crate::body::RequestBody;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{Parts, ResponseBody};

/// Returns the portal's response. It is boxed, because it would enlarge the future of every request.
#[cold]
#[inline(never)]
pub(super) fn serve<'a>(
    scope: RegionalScope<'a>,
    head: &'a UpstreamRequest,
    body: &'a RequestBody,
) -> Pin<Box<dyn Future<Output = AttemptResult> + 'a>> {
    Box::pin(call(scope, head, body))
}

/// Tells a serving node that a request is for the portal, so that one with other documents sends it to no backend. No
/// client can add or remove this line.
pub(super) fn announce(headers: &mut Headers) {
    headers.append(tenant_header::NAME, FOR_PORTAL);
}

#[inline]
pub(super) fn is_announced(headers: &Headers) -> bool {
    headers.get_all(tenant_header::NAME).any(|line| line == FOR_PORTAL.as_bytes())
}

/// Returns whether a request for a portal may redeem the code or the link of a sign-in. Either works only once, so a
/// repeat fails where waiting for a slow node succeeds.
pub(super) fn spends_code(request: &UpstreamRequest) -> bool {
    [SignIn::CALLBACK_PATH, SignIn::LINK_PATH].contains(&request.target.path())
}

async fn call(scope: RegionalScope<'_>, head: &UpstreamRequest, body: &RequestBody) -> AttemptResult {
    let RegionalScope { gateway, snapshot, tenant, slot } = scope;
    let tenant = snapshot.policy.tenant(tenant).ok_or(Failure::not_sent(Reason::UnknownTenant))?;
    // The body of an upgrade never ends.
    if head.is_upgrade {
        return Err(Failure::not_sent(Reason::BadRequest));
    }
    let reading = gateway.buffers.read(body, PortalQueue::BODY_BYTES_MAX, &tenant.id);
    let read = tokio::time::timeout(BODY_TIMEOUT, reading).await.unwrap_or(Err(Reason::RequestTimeout));
    let form = read.map_err(Failure::not_sent)?;
    let request_id = head.headers.get(X_REQUEST_ID.as_str());
    let request = PortalRequest {
        policy: Arc::clone(&snapshot.policy),
        tenant: Arc::clone(tenant),
        is_secure: headers::forwarded_proto_is_tls(&head.headers),
        authority: head.authority.as_str().to_ascii_lowercase(),
        method: head.method.clone(),
        target: head.target.clone(),
        headers: HeaderMap::from(&head.headers),
        body: form.bytes().clone(),
        request_id: request_id.map(|id| String::from_utf8_lossy(id).into_owned()),
    };
    let mut response = for_client(gateway.shared.portal.call(request, slot.client()).await?, &head.method);
    if let Some(id) = request_id {
        response.headers_mut().insert(X_REQUEST_ID, id);
    }
    Ok(response)
}

fn for_client(response: PortalResponse, method: &Method) -> Response<ResponseBody> {
    let (head, body) = response.into_parts();
    let mut headers = Headers::from(&head.headers);
    let has_content = !matches!(head.status, StatusCode::NO_CONTENT | StatusCode::NOT_MODIFIED);
    if has_content {
        headers.insert("content-length", body.len().to_string());
    }
    let body = if has_content && method != Method::HEAD { body } else { Bytes::new() };
    Response::from_parts(head.status, headers, ResponseBody::boxed(Parts::new(body, PART_BYTES_MAX, None)))
}

const FOR_PORTAL: &str = "+portal";
/// How long the whole body of a request may take.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
const PART_BYTES_MAX: usize = 64 * 1024;
