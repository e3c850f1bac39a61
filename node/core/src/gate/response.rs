//! The last stage of every response, including refusals: error pages, header rules and CORS.

use bytes::Bytes;
use http::StatusCode;

use crate::headers::{Headers, KnownName, add_to_vary};
use crate::policy::{Cors, GateRoute};

/// Returns the body that replaces that of an error response, if the route has a page for it and the client accepts
/// HTML. Changes the headers to match.
pub fn error_page(
    route: &GateRoute,
    request: &Headers,
    status: StatusCode,
    response: &mut Headers,
) -> Option<Bytes> {
    let page = route.error_pages.as_ref()?.table.page(status)?;
    add_to_vary(response, "Accept");
    if !request.get_all("accept").any(accepts_html) {
        return None;
    }
    response.retain(|name, _| !BODY_HEADERS.iter().any(|known| known.as_bytes() == name));
    response.append("content-type", page.content_type);
    Some(page.body.clone())
}

/// Returns whether a value of `accept` names HTML. `*/*` does not count, because programs send it.
fn accepts_html(accept: &[u8]) -> bool {
    String::from_utf8_lossy(accept).split(',').any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_refused = |part: &str| {
            part.strip_prefix(['q', 'Q']).and_then(|q| q.strip_prefix('=')?.parse().ok()) == Some(0.0)
        };
        parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("text/html")) && !parts.any(is_refused)
    })
}

/// Applies the header rules and CORS of a route to the headers of a response. `is_secure` says whether the client
/// uses TLS.
pub fn finish_response(route: &GateRoute, request: &Headers, is_secure: bool, response: &mut Headers) {
    if let Some(rules) = &route.response_headers {
        rules.table.apply_to_response(response);
        if !is_secure {
            // RFC 6797, section 7.2.
            response.remove("strict-transport-security");
        }
    }
    if let Some(cors) = &route.cors {
        add_cors(&cors.table, request.get_only("origin"), response);
    }
}

/// Replaces the backend's CORS headers, so that the document alone decides and browsers get each header once.
fn add_cors(cors: &Cors, origin: Option<&[u8]>, response: &mut Headers) {
    for header in [ALLOW_ORIGIN, ALLOW_CREDENTIALS, EXPOSE_HEADERS] {
        response.remove(header.name());
    }
    add_to_vary(response, "Origin");
    let Some(origin) = cors.allowed_origin(origin) else { return };
    response.append_known(ALLOW_ORIGIN, origin);
    if cors.credentials {
        response.append_known(ALLOW_CREDENTIALS, b"true");
    }
    if let Some(names) = &cors.expose {
        response.append_known(EXPOSE_HEADERS, names.as_bytes());
    }
}

const ALLOW_ORIGIN: KnownName = KnownName::new("access-control-allow-origin: ");
const ALLOW_CREDENTIALS: KnownName = KnownName::new("access-control-allow-credentials: ");
const EXPOSE_HEADERS: KnownName = KnownName::new("access-control-expose-headers: ");
/// The headers that describe a body.
const BODY_HEADERS: [&str; 13] = [
    "content-digest",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-md5",
    "content-type",
    "digest",
    "etag",
    "last-modified",
    "repr-digest",
    "trailer",
];
