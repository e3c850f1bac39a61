//! The headers of the request to an external authorizer, and those that are taken from its response.

use graticule_node_http::headers::{self, Headers, X_FORWARDED_PROTO};
use http::Method;
use http::uri::{Authority, PathAndQuery};

use crate::policy::Ask;

mod cookies;
mod sign_in;

pub use cookies::ApprovalCookies;
pub use sign_in::redirect_to_sign_in;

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{AUTHORIZER, gate, lines};

    fn question_about(request: &[(&str, &str)]) -> Headers {
        let authority = Authority::from_static("a.example:8443");
        let target = PathAndQuery::from_static("/a");
        question(&Method::POST, &authority, &target, &lines(request))
    }

    #[test]
    fn question_describes_no_body_range_or_upgrade() {
        for name in
            ["content-type", "content_length", "content-encoding", "range", "if-range", "upgrade", "te"]
        {
            assert_eq!(question_about(&[(name, "1")]), question_about(&[]), "{name}");
        }
    }

    #[test]
    fn client_cannot_describe_another_request() {
        for name in [
            "x-original-url",
            "x_original_uri",
            "x-original-method",
            "x-forwarded-method",
            "x_forwarded-host",
        ] {
            assert_eq!(question_about(&[(name, "other")]), question_about(&[]), "{name}");
        }
    }

    #[test]
    fn question_keeps_credentials_consumer_and_tls() {
        let sent = [
            ("authorization", "Bearer a.b.c"),
            ("x-graticule-consumer", "app"),
            ("x-forwarded-proto", "https"),
        ];
        let question = question_about(&sent);
        for (name, value) in sent.into_iter().chain([("x-forwarded-host", "a.example:8443")]) {
            assert_eq!(question.get_only(name), Some(value.as_bytes()), "{name}");
        }
    }

    #[test]
    fn approval_replaces_only_the_named_headers_that_it_has() {
        let named = "headers = ['authorization', 'cookie', 'x-group']";
        let gate = gate(&format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', {named} }}"));
        let approval =
            [("authorization", "Bearer inner"), ("x-group", "a"), ("x-group", "b"), ("set-cookie", "c=2")];
        let mut request = lines(&[("authorization", "Basic outer"), ("cookie", "c=1")]);
        copy_headers(&gate.general.ask.as_ref().unwrap().table, &lines(&approval), &mut request);
        assert_eq!(request, lines(&[&[("cookie", "c=1")], &approval[..3]].concat()));
    }
}
