//! Builds the responses that the edge gives itself: redirects, fixed responses and preflight responses.

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use graticule_node_http::path_prefix::PathPrefix;
use http::StatusCode;
use http::uri::{Authority, PathAndQuery};

use super::forwarding::replace_prefix;
use super::screening::Answer;
use crate::policy::{Cors, FixedResponse, Gate, Respond, Written};

/// A complete response.
#[derive(Debug, Default)]
pub struct OwnResponse {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: Headers,
    /// The body.
    pub body: Bytes,
}

/// The URL that a client has requested.
#[derive(Debug, Clone, Copy)]
pub struct RequestUrl<'a> {
    /// Whether its scheme is `https`.
    pub is_secure: bool,
    /// The host and port.
    pub authority: &'a Authority,
    /// The path and query.
    pub target: &'a PathAndQuery,
}

/// Returns the response for an `answer` of `gate`. [`finish_response`](super::finish_response) adds the rest.
pub fn own_response(gate: &Gate, answer: Answer, url: RequestUrl<'_>, request: &Headers) -> OwnResponse {
    let response = match answer {
        Answer::Preflight(route) => {
            gate.route(route).cors.as_ref().map(|cors| preflight(&cors.table, request))
        }
        Answer::HostRedirect => gate.redirect_host.as_deref().map(|host| host_redirect(host, url)),
        Answer::Respond(route) => gate.route(route).respond.as_deref().map(|respond| fixed(respond, url)),
    };
    response.unwrap_or_default()
}

/// Permits every method and header to a permitted origin: access rules decide about the request itself.
fn preflight(cors: &Cors, request: &Headers) -> OwnResponse {
    let mut headers = Headers::new();
    headers.append("vary", "Access-Control-Request-Method, Access-Control-Request-Headers");
    if cors.allowed_origin(request.get_only("origin")).is_some() {
        headers.append(
            "access-control-allow-methods",
            request.get("access-control-request-method").unwrap_or_default(),
        );
        for names in request.get_all("access-control-request-headers") {
            headers.append("access-control-allow-headers", names);
        }
        headers.append("access-control-max-age", cors.max_age.as_secs().to_string());
    }
    OwnResponse { status: StatusCode::NO_CONTENT, headers, body: Bytes::new() }
}

fn host_redirect(host: &str, url: RequestUrl<'_>) -> OwnResponse {
    let port = url.authority.port().map_or_else(String::new, |port| format!(":{port}"));
    let target = if url.target.as_str() == "*" { "" } else { url.target.as_str() };
    let location = format!("{}://{host}{port}{target}", url.scheme());
    let headers = Headers::from_iter([("location", location.as_str())]);
    OwnResponse { status: StatusCode::PERMANENT_REDIRECT, headers, body: Bytes::new() }
}

fn fixed(written: &Written<Respond>, url: RequestUrl<'_>) -> OwnResponse {
    let respond = &written.table;
    let mut response = OwnResponse { status: respond.status, ..OwnResponse::default() };
    match &respond.response {
        FixedResponse::Redirect(to) => {
            response.headers.append("location", url.redirected(&written.path_prefix, to));
        }
        FixedResponse::Page(page) => {
            response.headers.append("content-type", page.content_type);
            response.body = page.body.clone();
        }
        FixedResponse::Empty => {}
    }
    if let Some(wait) = respond.retry_after {
        response.headers.append("retry-after", wait.as_secs().to_string());
    }
    if respond.status.is_server_error() || !respond.except.is_empty() {
        response.headers.append("cache-control", "no-store");
    }
    response
}

impl RequestUrl<'_> {
    /// Returns the absolute URL in which `to` replaces `prefix`.
    fn redirected(self, prefix: &PathPrefix, to: &str) -> String {
        // A target with a query or fragment is complete.
        let location =
            if to.contains(['?', '#']) { to.to_owned() } else { replace_prefix(self.target, prefix, to) };
        if location.starts_with('/') {
            format!("{}://{}{location}", self.scheme(), self.authority)
        } else {
            location
        }
    }

    pub(super) fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{Example, gate, lines};

    /// Returns the response to a cleartext request for `authority` and `target`.
    fn answer(gate: &Gate, answer: Answer, authority: &str, target: &str) -> OwnResponse {
        let authority = &authority.parse().unwrap();
        let target = &target.parse().unwrap();
        own_response(gate, answer, RequestUrl { is_secure: false, authority, target }, &Headers::new())
    }

    fn respond(gate: &Gate, target: &str) -> OwnResponse {
        answer(gate, Answer::Respond(gate.match_routes(target).exact), "a.example:8080", target)
    }

    #[test]
    fn host_redirect_keeps_scheme_port_path_and_query() {
        let gate = gate("redirect_host = 'a.example'");
        for (authority, target, location) in [
            ("www.a.example", "/", "http://a.example/"),
            ("www.a.example:8080", "/%41//b?c=d", "http://a.example:8080/%41//b?c=d"),
            ("[::1]", "*", "http://a.example"),
        ] {
            let response = answer(&gate, Answer::HostRedirect, authority, target);
            assert_eq!((response.status.as_u16(), response.headers), (308, lines(&[("location", location)])));
        }
    }

    #[test]
    fn redirect_to_a_path_keeps_scheme_and_port() {
        let gate = gate("route = [{ path_prefix = '/old', respond.redirect = '/new/' }]");
        assert_eq!(respond(&gate, "/old/a").headers, lines(&[("location", "http://a.example:8080/new/a")]));
    }

    #[test]
    fn nothing_is_appended_to_a_target_with_a_fragment() {
        let gate = gate("respond.redirect = 'https://b.example/#moved'");
        assert_eq!(respond(&gate, "/a?b").headers, lines(&[("location", "https://b.example/#moved")]));
    }

    #[test]
    fn maintenance_page_has_its_type_and_a_delay_in_seconds_and_is_not_cached() {
        let keys = "respond = { status = 503, file = 'a.json', retry_after = '2m' }";
        let response = respond(&Example::new(keys).file("a.json", "{}").gate(), "/");
        let headers =
            [("content-type", "application/json"), ("retry-after", "120"), ("cache-control", "no-store")];
        assert_eq!(
            (response.status.as_u16(), response.headers, response.body),
            (503, lines(&headers), "{}".into())
        );
    }

    #[test]
    fn response_that_depends_on_the_client_is_not_cached() {
        assert_eq!(respond(&gate("respond.status = 410"), "/").headers, Headers::new());
        let excepting = gate("respond = { status = 410, except = ['10.0.0.0/8'] }");
        assert_eq!(respond(&excepting, "/").headers, lines(&[("cache-control", "no-store")]));
    }

    #[test]
    fn preflight_permits_all_requested_headers_for_the_configured_time() {
        let gate = gate("cors = { origins = ['https://app.example'], max_age = '1h' }");
        let request = lines(&[
            ("origin", "https://app.example"),
            ("access-control-request-method", "PUT"),
            ("access-control-request-headers", "a, b"),
            ("access-control-request-headers", "c"),
        ]);
        let headers = preflight(&gate.general.cors.as_ref().unwrap().table, &request).headers;
        assert_eq!(headers.elements("access-control-allow-headers").collect::<Vec<_>>(), [b"a", b"b", b"c"]);
        assert_eq!(headers.get("access-control-max-age"), Some(&b"3600"[..]));
        assert!(headers.has_element("vary", "access-control-request-headers"));
    }
}
