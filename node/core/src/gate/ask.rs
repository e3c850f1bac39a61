//! The headers of the request to an external authorizer, and those that are taken from its response.

use http::Method;
use http::uri::{Authority, PathAndQuery};

use crate::headers::{self, Headers, X_FORWARDED_PROTO};
use crate::policy::Ask;

/// Returns the headers of the question about a request. It is a GET request without a body.
pub fn question(method: &Method, authority: &Authority, target: &PathAndQuery, request: &Headers) -> Headers {
    let described = [
        ("x-forwarded-method", method.as_str()),
        ("x-forwarded-host", authority.as_str()),
        ("x-forwarded-uri", target.as_str()),
    ];
    let mut question = request.clone();
    question.retain(|name, _| !name.starts_with(b"if-"));
    for name in OMITTED {
        question.remove_in_any_spelling(name);
    }
    for (name, value) in described {
        question.remove_in_any_spelling(name);
        question.append(name, value);
    }
    if !headers::forwarded_proto_is_tls(request) {
        question.insert(X_FORWARDED_PROTO, "http");
    }
    question
}

/// Copies the named headers of an authorizer's approval into the request. The client's own have been removed.
pub fn copy_headers(ask: &Ask, approval: &Headers, request: &mut Headers) {
    for name in ask.headers.iter().filter(|name| approval.contains(name)) {
        request.remove(name);
        approval.get_all(name).for_each(|value| request.append(name, value));
    }
}

/// Headers about the body or the connection, and those that authorizers read in place of `x-forwarded-uri` and
/// `x-forwarded-method`.
const OMITTED: [&str; 10] = [
    "content-length",
    "content-type",
    "content-encoding",
    "range",
    "te",
    "trailer",
    "upgrade",
    "x-original-method",
    "x-original-uri",
    "x-original-url",
];
