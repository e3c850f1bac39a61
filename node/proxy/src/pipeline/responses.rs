//! Responses to clients: headers for those of backends, and the responses that this node generates.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::{Reason, RegionIndex};
use graticule_node_http::headers::{self, Headers, KnownName, pin_header};
use graticule_node_policy::policy::{Encoding, ModelTarget, Pool, Tenant, Venue};
use graticule_node_routing::decide::Snapshot;
use http::StatusCode;

use super::parse::RequestFacts;
use crate::gateway::{Gateway, GatewaySettings};
use crate::message::Response;
use crate::response_body::ResponseBody;
use crate::upstream::PooledBody;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorFormat {
    /// An HTTP status with a problem document.
    Http,
    /// A gRPC response that consists only of trailers.
    Grpc,
}

impl ErrorFormat {
    /// Returns the format for requests with these headers. gRPC-Web, whose type continues with `-web`,
    /// counts as HTTP.
    pub(crate) fn of(headers: &Headers) -> Self {
        let kind = headers.get("content-type").and_then(|kind| kind.split_at_checked(GRPC.len()));
        match kind {
            Some((kind, [] | [b'+' | b';' | b' ', ..])) if kind.eq_ignore_ascii_case(GRPC) => Self::Grpc,
            _ => Self::Http,
        }
    }
}

/// Returns the response to a refused request, with `Proxy-Status`.
pub(super) fn refusal(
    settings: &GatewaySettings,
    error_format: ErrorFormat,
    reason: Reason,
    request_id: Option<&[u8]>,
) -> Response<ResponseBody> {
    let mut response = match error_format {
        ErrorFormat::Http => problem(reason, request_id),
        ErrorFormat::Grpc => trailers_only(reason),
    };
    let headers = response.headers_mut();
    if let Some(id) = request_id {
        headers.insert(headers::X_REQUEST_ID, id);
    }
    headers.insert(PROXY_STATUS, proxy_status(settings, reason));
    response
}

/// Gives a refusal by validation the headers that the edge's own refusals have.
#[cold]
pub(super) fn adopt_invalid(settings: &GatewaySettings, response: &mut Headers) {
    response.remove(REGION.name());
    response.insert(PROXY_STATUS, proxy_status(settings, Reason::RequestInvalid));
}

fn proxy_status(settings: &GatewaySettings, reason: Reason) -> String {
    let row = reason.row();
    [settings.name.as_str(), "; error=", row.proxy_error, "; details=\"", row.label, "\""].concat()
}

/// Returns the reason of a response that [`refusal`] has made.
pub(super) fn refusal_in(response: &Headers) -> Option<Reason> {
    let label = response.get(PROXY_STATUS)?.rsplit(|byte| *byte == b'"').nth(1)?;
    Reason::ALL.into_iter().find(|reason| reason.row().label.as_bytes() == label)
}

/// Returns a problem document (RFC 9457), with `Retry-After` if a retry may help.
fn problem(reason: Reason, request_id: Option<&[u8]>) -> Response<ResponseBody> {
    let row = reason.row();
    // Floods consist of refusals, so only the part that a client controls is escaped.
    let status = StatusCode::from_u16(row.status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let start = [r#"{"type":"urn:graticule:refusal:"#, row.label, r#"","title":""#, row.title];
    let rest = [r#"","status":"#, status.as_str(), r#","reason":""#, row.label, "\""];
    let mut body = Vec::with_capacity(PROBLEM_BYTES_USUAL);
    start.iter().chain(&rest).for_each(|part| body.extend_from_slice(part.as_bytes()));
    if let Some(id) = request_id.and_then(|id| str::from_utf8(id).ok()) {
        body.extend_from_slice(br#","request_id":"#);
        // Writing a string to memory cannot fail.
        let _ = serde_json::to_writer(&mut body, id);
    }
    body.push(b'}');
    let mut response = Response::new(ResponseBody::own(Bytes::from(body)));
    *response.headers_mut() = Headers::with_capacity(PROBLEM_HEADERS_USUAL, PROBLEM_BYTES_USUAL);
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert("content-type", "application/problem+json");
    if let Some(wait) = row.retry_after {
        headers.insert("retry-after", wait.as_secs().max(1).to_string());
    }
    response
}

/// Returns a gRPC response without messages: a success whose headers are the trailers.
fn trailers_only(reason: Reason) -> Response<ResponseBody> {
    let row = reason.row();
    let mut response = Response::new(ResponseBody::own(Bytes::new()));
    let headers = response.headers_mut();
    headers.insert("content-type", "application/grpc");
    headers.insert("grpc-status", reason.grpc_status().to_string());
    headers.insert("grpc-message", format!("{}: {}", row.label, row.title));
    response
}

/// Returns the response to a request that was not read. The connection is closed, unless the node is
/// overloaded, because what follows may not be a request.
pub(super) fn refuse_unread(
    settings: &GatewaySettings,
    error_format: ErrorFormat,
    reason: Reason,
    request_id: &[u8],
) -> Response<ResponseBody> {
    let mut response = refusal(settings, error_format, reason, Some(request_id));
    if reason != Reason::Overloaded {
        response.headers_mut().insert("connection", "close");
    }
    response
}

/// Returns the response to a load balancer's readiness check: 200 if the node is ready, 503 if not.
pub(super) fn readiness(is_ready: bool) -> Response<ResponseBody> {
    let (status, text) =
        if is_ready { (StatusCode::OK, "ready\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") };
    self::text(status, text.into())
}

/// Returns plain text that must not be cached.
pub(super) fn text(status: StatusCode, body: Bytes) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::own(body));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert("content-type", "text/plain");
    headers.insert("cache-control", "no-store");
    response
}

/// Redirects a client to HTTPS with the same method and body (308).
pub(super) fn redirect(settings: &GatewaySettings, facts: &RequestFacts) -> Response<ResponseBody> {
    let host = facts.host();
    let target = &facts.request.target;
    let port = settings.https_port_at(facts.listener).map_or_else(String::new, |port| format!(":{port}"));
    let mut response = Response::new(ResponseBody::own(Bytes::new()));
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    // `OPTIONS *` is about the whole server, whose URI has no path (RFC 9112, section 3.2.4).
    let target = if target.as_str() == "*" { "" } else { target.as_str() };
    response.headers_mut().insert("location", format!("https://{host}{port}{target}"));
    if let Some(id) = facts.request_id() {
        response.headers_mut().insert(headers::X_REQUEST_ID, id);
    }
    response
}

/// Returns a success without a body.
pub(super) fn empty(request_id: Option<&[u8]>) -> Response<ResponseBody> {
    let headers = request_id.map(|id| (headers::X_REQUEST_ID, id)).into_iter().collect();
    Response::from_parts(StatusCode::OK, headers, ResponseBody::own(Bytes::new()))
}

/// Prepares a backend's response for forwarding. Called by the node that sent the request to the
/// backend.
#[inline]
pub(super) fn from_backend(response: Response<PooledBody>) -> Response<ResponseBody> {
    if response.headers().contains(pin_header::REPLAY) {
        return hand_back(response.headers());
    }
    let mut response = response.map(ResponseBody::backend);
    let names_protocol =
        matches!(response.status(), StatusCode::SWITCHING_PROTOCOLS | StatusCode::UPGRADE_REQUIRED);
    headers::strip_hop_by_hop(response.headers_mut(), names_protocol);
    response.headers_mut().remove(REGION.name());
    response
}

/// Returns whether a response names a pin, or hands its request back.
#[inline]
pub(super) fn is_instructing(response: &Headers) -> bool {
    response.contains(pin_header::PIN) || response.contains(pin_header::REPLAY)
}

/// Reduces a response that hands its request back to what the edge needs, so that no cache or rule takes it for an answer.
#[cold]
fn hand_back(response: &Headers) -> Response<ResponseBody> {
    let mut headers: Headers =
        response.get_all(pin_header::REPLAY).map(|value| (pin_header::REPLAY, value)).collect();
    mark_as_skewed(&mut headers);
    Response::from_parts(StatusCode::MISDIRECTED_REQUEST, headers, ResponseBody::own(Bytes::new()))
}

/// Tells the edge that a response is an authorizer's. The mark is in `x-graticule-region`, which all nodes
/// remove from the responses of backends and replace at the edge. So no backend can set it, and no client gets it.
pub(super) fn mark_as_rejection(response: &mut Headers, is_by_second: bool) {
    response.insert_known(REGION, if is_by_second { SECOND_REJECTION_MARK } else { REJECTION_MARK });
}

/// Returns whether a response from a tunnel is an authorizer's.
pub(super) fn is_marked_as_rejection(response: &Headers) -> bool {
    matches!(response.get(REGION.name()), Some(REJECTION_MARK | SECOND_REJECTION_MARK))
}

/// Returns whether a response from a tunnel is that of the second of two authorizers.
pub(super) fn is_marked_as_second_rejection(response: &Headers) -> bool {
    response.get(REGION.name()) == Some(SECOND_REJECTION_MARK)
}

/// Tells an edge that caches not to store a response, because it was made under other rules. The mark is in the same
/// header as that of a rejection. Any other mark has the same effect, and stays.
pub(super) fn mark_as_skewed(response: &mut Headers) {
    if !is_marked(response) {
        response.insert_known(REGION, SKEW_MARK);
    }
}

/// Tells the edge the `upgrade_timeout` of the pool, because it may not know which one has responded. The mark is in the
/// same header as that of a rejection.
pub(super) fn mark_upgrade_timeout(response: &mut Headers, timeout: Duration) {
    response.insert_known(REGION, format!("{IDLE_MARK}{}", timeout.as_millis()));
}

/// Returns the `upgrade_timeout` of the pool that has responded, if it has one.
pub(super) fn marked_upgrade_timeout(response: &Headers) -> Option<Duration> {
    let millis = str::from_utf8(response.get(REGION.name())?).ok()?.strip_prefix(IDLE_MARK)?.parse().ok()?;
    Some(Duration::from_millis(millis).min(Pool::UPGRADE_TIMEOUT_MAX))
}

/// Tells the edge which model answers, so that changes of the others leave the response alone. The mark is in the same
/// header as that of a rejection.
pub(super) fn mark_provider(response: &mut Headers, target: &ModelTarget) {
    response.insert_known(REGION, [PROVIDER_MARK, target.provider.as_str(), "/", &target.model].concat());
}

/// Returns the provider of a response from a tunnel.
pub(super) fn marked_provider(response: &Headers) -> Option<Venue> {
    str::from_utf8(response.get(REGION.name())?).ok()?.strip_prefix(PROVIDER_MARK)?.parse().ok()
}

/// Tells the edge that no provider has had a request that gets an error. The mark is in the same header as
/// that of a rejection.
pub(super) fn mark_as_undelivered(response: &mut Headers) {
    response.insert_known(REGION, UNDELIVERED_MARK);
}

pub(super) fn is_marked_as_undelivered(response: &Headers) -> bool {
    response.get(REGION.name()) == Some(UNDELIVERED_MARK)
}

/// Tells the edge that a response is a refusal by validation. The mark is in the same header as that of a rejection.
pub(super) fn mark_as_invalid(response: &mut Headers) {
    response.insert_known(REGION, INVALID_MARK);
}

pub(super) fn is_marked_as_invalid(response: &Headers) -> bool {
    response.get(REGION.name()) == Some(INVALID_MARK)
}

/// Tells the edge that the body is compressed for the tunnel, and the length of its content if that is known. The mark is a
/// further line of the same header as that of a rejection.
pub(super) fn mark_as_compressed(response: &mut Headers, encoding: Encoding, content_bytes: Option<u64>) {
    let length = content_bytes.map_or_else(|| "-".to_owned(), |bytes| bytes.to_string());
    response.append_known(REGION, [COMPRESSED_MARK, encoding.name(), " ", &length].concat().as_bytes());
}

/// Removes what [`mark_as_compressed`] has added, and returns the encoding and the length. Other marks stay.
pub(super) fn take_compression_mark(response: &mut Headers) -> Option<(Encoding, Option<u64>)> {
    let mark = str::from_utf8(response.get_all(REGION.name()).next_back()?).ok()?;
    let (name, length) = mark.strip_prefix(COMPRESSED_MARK)?.split_once(' ')?;
    let compression = (Encoding::named(name)?, length.parse().ok());
    response.retain(|name, value| {
        name != REGION.name().as_bytes() || !value.starts_with(COMPRESSED_MARK.as_bytes())
    });
    Some(compression)
}

/// Returns whether a response from a tunnel has any mark.
pub(super) fn is_marked(response: &Headers) -> bool {
    response.contains(REGION.name())
}

/// Adds the headers of the edge to a response from `region`.
pub(super) fn add_edge_headers(
    gateway: &Gateway,
    snapshot: &Snapshot,
    tenant: &Tenant,
    region: RegionIndex,
    response: &mut Response<ResponseBody>,
) {
    let headers = response.headers_mut();
    headers.append_all(gateway.node_headers.response());
    match snapshot.policy.fleet.region(region).filter(|_| tenant.expose_region) {
        Some(region) => headers.insert_known(REGION, region.name.as_str()),
        None => headers.remove(REGION.name()),
    }
}

/// The content type of gRPC requests, without suffix.
const GRPC: &[u8] = b"application/grpc";
/// Room for the body of most refusals, and as much for their headers.
const PROBLEM_BYTES_USUAL: usize = 384;
const PROBLEM_HEADERS_USUAL: usize = 8;
const REJECTION_MARK: &[u8] = b"(authorizer)";
const SECOND_REJECTION_MARK: &[u8] = b"(second authorizer)";
const SKEW_MARK: &[u8] = b"(skew)";
const UNDELIVERED_MARK: &[u8] = b"(undelivered)";
const INVALID_MARK: &[u8] = b"(invalid)";
const PROVIDER_MARK: &str = "(provider) ";
const COMPRESSED_MARK: &str = "(compressed) ";
const IDLE_MARK: &str = "(idle) ";
const PROXY_STATUS: &str = "proxy-status";
const REGION: KnownName = KnownName::new("x-graticule-region: ");
