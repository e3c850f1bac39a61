//! Responses to clients: headers for those of backends, and the responses that this node generates.

use bytes::Bytes;
use graticule_node_core::Reason;
use graticule_node_core::headers::{self, Headers, KnownName, NodeHeaders};
use graticule_node_core::policy::Tenant;
use http::StatusCode;
use http::uri::PathAndQuery;
use serde::Serialize;

use super::GatewaySettings;
use crate::message::Response;
use crate::response_body::ResponseBody;

/// A problem document (RFC 9457).
#[derive(Serialize)]
struct Problem<'a> {
    r#type: String,
    title: &'a str,
    status: u16,
    reason: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    request_id: Option<&'a str>,
}

/// The format of an error response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ErrorFormat {
    /// An HTTP status with a problem document.
    Http,
    /// A gRPC response that consists only of trailers.
    Grpc,
}

impl ErrorFormat {
    /// Returns the format for requests with these headers. gRPC-Web, whose type continues with `-web`,
    /// counts as HTTP.
    pub(super) fn of(fields: &Headers) -> Self {
        let kind = fields.get("content-type").and_then(|kind| kind.split_at_checked(GRPC.len()));
        match kind {
            Some((kind, [] | [b'+' | b';' | b' ', ..])) if kind.eq_ignore_ascii_case(GRPC) => Self::Grpc,
            _ => Self::Http,
        }
    }
}

/// Returns the response to a refused request, with `Proxy-Status`.
pub(super) fn refusal(
    settings: &GatewaySettings,
    manner: ErrorFormat,
    reason: Reason,
    request_id: Option<&[u8]>,
) -> Response<ResponseBody> {
    let row = reason.row();
    let mut response = match manner {
        ErrorFormat::Http => problem(reason, request_id),
        ErrorFormat::Grpc => trailers_only(reason),
    };
    let fields = response.headers_mut();
    if let Some(id) = request_id {
        fields.insert(headers::X_REQUEST_ID, id);
    }
    let name = &settings.name;
    let status = format!("{name}; error={}; details=\"{}\"", row.proxy_error, row.label);
    fields.insert(PROXY_STATUS, status);
    response
}

/// Returns a problem document, with `Retry-After` if a retry may help.
fn problem(reason: Reason, request_id: Option<&[u8]>) -> Response<ResponseBody> {
    let row = reason.row();
    let problem = Problem {
        r#type: format!("urn:graticule:refusal:{}", row.label),
        title: row.title,
        status: row.status,
        reason: row.label,
        request_id: request_id.and_then(|id| str::from_utf8(id).ok()),
    };
    let body = serde_json::to_vec(&problem).unwrap_or_default();
    let mut response = Response::new(ResponseBody::own(Bytes::from(body)));
    *response.status_mut() =
        http::StatusCode::from_u16(row.status).unwrap_or(http::StatusCode::INTERNAL_SERVER_ERROR);
    let fields = response.headers_mut();
    fields.insert("content-type", "application/problem+json");
    if let Some(wait) = row.retry_after {
        fields.insert("retry-after", wait.as_secs().max(1).to_string());
    }
    response
}

/// Returns a gRPC response without messages: a success whose headers are the trailers.
fn trailers_only(reason: Reason) -> Response<ResponseBody> {
    let row = reason.row();
    let mut response = Response::new(ResponseBody::own(Bytes::new()));
    let fields = response.headers_mut();
    fields.insert("content-type", "application/grpc");
    fields.insert("grpc-status", reason.grpc_status().to_string());
    fields.insert("grpc-message", format!("{}: {}", row.label, row.title));
    response
}

/// Returns the response to a request that was not read. The connection is closed, unless the node is
/// overloaded, because what follows may not be a request.
pub(super) fn refuse_unread(
    settings: &GatewaySettings,
    manner: ErrorFormat,
    reason: Reason,
) -> Response<ResponseBody> {
    let mut response = refusal(settings, manner, reason, None);
    if reason != Reason::Overloaded {
        response.headers_mut().insert("connection", "close");
    }
    response
}

/// Returns the response to a load balancer's readiness check: 200 if the node is ready, 503 if not.
pub(super) fn readiness(is_ready: bool) -> Response<ResponseBody> {
    let (status, text) =
        if is_ready { (StatusCode::OK, "ready\n") } else { (StatusCode::SERVICE_UNAVAILABLE, "not ready\n") };
    let mut response = Response::new(ResponseBody::own(Bytes::from_static(text.as_bytes())));
    *response.status_mut() = status;
    let fields = response.headers_mut();
    fields.insert("content-type", "text/plain");
    fields.insert("cache-control", "no-store");
    response
}

/// Redirects a client to HTTPS with the same method and body (308).
pub(super) fn redirect(
    settings: &GatewaySettings,
    (host, target): (&str, &PathAndQuery),
    request_id: Option<&[u8]>,
) -> Response<ResponseBody> {
    let port = settings.https_port.map_or_else(String::new, |port| format!(":{port}"));
    let mut response = Response::new(ResponseBody::own(Bytes::new()));
    *response.status_mut() = StatusCode::PERMANENT_REDIRECT;
    // `OPTIONS *` is about the whole server, whose URI has no path (RFC 9112, section 3.2.4).
    let target = if target.as_str() == "*" { "" } else { target.as_str() };
    response.headers_mut().insert("location", format!("https://{host}{port}{target}"));
    if let Some(id) = request_id {
        response.headers_mut().insert(headers::X_REQUEST_ID, id);
    }
    response
}

/// Prepares a backend's response for forwarding. Called by the node that sent the request to the
/// backend.
pub(super) fn strip_backend_headers<B>(response: &mut Response<B>) {
    let is_upgrade = response.status() == StatusCode::SWITCHING_PROTOCOLS;
    headers::strip_hop_by_hop(response.headers_mut(), is_upgrade);
    response.headers_mut().remove(REGION.name());
}

/// Adds the headers of the edge to a response.
pub(super) fn add_edge_headers<B>(
    own_lines: &NodeHeaders,
    response: &mut Response<B>,
    tenant: &Tenant,
    region: Option<&str>,
) {
    let fields = response.headers_mut();
    fields.append_all(own_lines.response());
    match region.filter(|_| tenant.expose_region) {
        Some(region) => fields.insert_known(REGION, region),
        None => fields.remove(REGION.name()),
    }
}

/// The content type of gRPC requests, without suffix.
const GRPC: &[u8] = b"application/grpc";
const PROXY_STATUS: &str = "proxy-status";
const REGION: KnownName = KnownName::new("x-graticule-region: ");
