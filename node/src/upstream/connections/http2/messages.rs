//! Converts heads to and from the types of the HTTP library.

use crate::message::UpstreamRequest;
use crate::upstream::connections::OutgoingRequest;
use crate::upstream::connections::upload::Upload;
use graticule_node_core::headers::{self, Headers, UpgradeConversion};
use graticule_node_core::http1::correct_content_length;
use http::{HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, Version, uri};
use hyper::body::Incoming;
use hyper::ext::Protocol;

/// Builds the request for the HTTP library. Its URI contains the host.
pub(in crate::upstream::connections) fn request(
    outgoing: &OutgoingRequest<'_>,
    asked: Option<&UpgradeConversion>,
    upload: Upload,
    tls: bool,
) -> Request<Upload> {
    let UpstreamRequest { method, target, authority, headers, .. } = outgoing.request;
    let mut request = Request::new(upload);
    *request.version_mut() = Version::HTTP_2;
    *request.method_mut() = if asked.is_some() { Method::CONNECT } else { method.clone() };
    let mut uri = uri::Parts::default();
    uri.scheme = Some(if tls { uri::Scheme::HTTPS } else { uri::Scheme::HTTP });
    (uri.authority, uri.path_and_query) = (Some(authority.clone()), Some(target.clone()));
    *request.uri_mut() = Uri::from_parts(uri).unwrap_or_default();
    let is_sent = |name: &[u8]| name != b"host" && (asked.is_none() || UpgradeConversion::has_header(name));
    for (name, value) in headers.iter().filter(|(name, _)| is_sent(name)) {
        // Both are valid in all headers.
        if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name), HeaderValue::from_bytes(value)) {
            request.headers_mut().append(name, value);
        }
    }
    if let Some(asked) = asked {
        request.extensions_mut().insert(Protocol::from(asked.protocol()));
    }
    if let Some(listener) = outgoing.listener {
        listener.listen(&mut request);
    }
    request
}

/// Returns the head of a response; `None` if recipients could disagree about the end of the response,
/// whose body is passed on with a framing of its own.
pub(in crate::upstream::connections) fn head(response: &Response<Incoming>) -> Option<(StatusCode, Headers)> {
    let mut fields = Headers::from(response.headers());
    if headers::has_ambiguous_length(&fields) || headers::has_unsupported_coding(&fields) {
        return None;
    }
    correct_content_length(response.status(), &mut fields);
    Some((response.status(), fields))
}
