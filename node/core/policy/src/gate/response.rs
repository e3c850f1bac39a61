//! The last stage of every response, including refusals: error pages, header rules and CORS.

use bytes::Bytes;
use graticule_node_http::headers::{Headers, KnownName, add_to_vary};
use http::{HeaderName, StatusCode};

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
    remove_body_headers(response);
    response.append("content-type", page.content_type);
    Some(page.body.clone())
}

/// Removes the headers that describe a body which is replaced.
pub(super) fn remove_body_headers(response: &mut Headers) {
    response.retain(|name, _| !BODY_HEADERS.iter().any(|known| known.as_bytes() == name));
}

/// Returns whether a value of `accept` names HTML. `*/*` does not count, because programs send it.
pub(super) fn accepts_html(accept: &[u8]) -> bool {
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

/// Replaces the backend's CORS headers, so that the document alone decides which pages may read a response.
fn add_cors(cors: &Cors, origin: Option<&[u8]>, response: &mut Headers) {
    let exposed = response.contains(EXPOSE_HEADERS.name()).then(|| with_exposed_by_backend(cors, response));
    for header in [ALLOW_ORIGIN, ALLOW_CREDENTIALS, EXPOSE_HEADERS] {
        response.remove(header.name());
    }
    add_to_vary(response, "Origin");
    let Some(origin) = cors.allowed_origin(origin) else { return };
    response.append_known(ALLOW_ORIGIN, origin);
    if cors.credentials {
        response.append_known(ALLOW_CREDENTIALS, b"true");
    }
    response.append_known(EXPOSE_HEADERS, exposed.as_deref().unwrap_or(cors.expose.as_bytes()));
}

/// Returns the exposed headers of `cors`, followed by the further ones that the backend exposes.
fn with_exposed_by_backend(cors: &Cors, response: &Headers) -> Vec<u8> {
    let mut names = cors.expose.as_bytes().to_vec();
    for name in response.elements(EXPOSE_HEADERS.name()) {
        let is_listed = cors.expose.split(", ").any(|listed| name.eq_ignore_ascii_case(listed.as_bytes()));
        // Browsers ignore the whole list if one name is invalid.
        if !is_listed && HeaderName::from_bytes(name).is_ok() {
            names.extend_from_slice(b", ");
            names.extend_from_slice(name);
        }
    }
    names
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{Example, gate, lines};

    fn finished(policies: &str, request: &[(&str, &str)], response: &[(&str, &str)]) -> Headers {
        let mut response = lines(response);
        finish_response(&gate(policies).general, &lines(request), false, &mut response);
        response
    }

    /// RFC 9110, sections 12.4.2 and 12.5.1.
    #[test]
    fn html_is_accepted_unless_its_own_weight_is_zero() {
        for accept in
            ["text/html;q=0.001", "text/html;level=0", "image/png;q=0,text/html", " text/html ; q=1 "]
        {
            assert!(accepts_html(accept.as_bytes()), "{accept}");
        }
        for accept in
            ["", "text/*", "text/html;Q=0", "text/html;level=1;q=0.000, */*", "text/html5", "a/b;c=text/html"]
        {
            assert!(!accepts_html(accept.as_bytes()), "{accept}");
        }
    }

    #[test]
    fn response_varies_by_accept_exactly_if_its_status_has_a_page() {
        let gate = Example::new("error_pages.404 = 'a.html'").file("a.html", "a").gate();
        let headers = |status| {
            let mut response = lines(&[("etag", "\"1\"")]);
            assert_eq!(error_page(&gate.general, &Headers::new(), status, &mut response), None);
            response
        };
        assert_eq!(headers(StatusCode::NOT_FOUND), lines(&[("etag", "\"1\""), ("vary", "Accept")]));
        assert_eq!(headers(StatusCode::GONE), lines(&[("etag", "\"1\"")]));
    }

    #[test]
    fn page_keeps_the_challenge_but_no_description_of_the_old_body() {
        let gate = Example::new("error_pages.4xx = 'a.txt'").file("a.txt", "a").gate();
        let request = lines(&[("accept", "image/png"), ("accept", "text/html")]);
        let old = ["content-length", "content-type", "content-disposition", "repr-digest", "last-modified"];
        let mut response: Headers =
            old.into_iter().chain(["www-authenticate"]).map(|name| (name, "1")).collect();
        assert!(error_page(&gate.general, &request, StatusCode::UNAUTHORIZED, &mut response).is_some());
        let kept =
            [("www-authenticate", "1"), ("vary", "Accept"), ("content-type", "text/plain; charset=utf-8")];
        assert_eq!(response, lines(&kept));
    }

    #[test]
    fn any_origin_is_answered_with_a_star_instead_of_being_reflected() {
        let headers = finished("cors.origins = ['*']", &[("origin", "null")], &[]);
        assert_eq!(headers.get_only("access-control-allow-origin"), Some(&b"*"[..]));
    }

    #[test]
    fn pages_read_the_headers_of_the_document_the_gateway_and_the_backend() {
        let cors = "cors = { origins = ['https://app.example'], expose = ['etag'] }";
        let name = EXPOSE_HEADERS.name();
        let exposed = |policies: &str, origin| {
            let backend = [(name, "X-Total, ETag"), (name, "not valid,, link")];
            let headers = finished(policies, &[("origin", origin)], &backend);
            headers.get_all(name).map(|line| line.escape_ascii().to_string()).collect::<Vec<_>>()
        };
        let own = format!("etag, {}", Cors::OWN_HEADERS.join(", "));
        assert_eq!(exposed(cors, "https://app.example"), [format!("{own}, X-Total, link")]);
        assert_eq!(
            exposed(&format!("{cors}\nheaders.response.{name} = false"), "https://app.example"),
            [own]
        );
        assert!(exposed(cors, "https://other.example").is_empty());
    }

    #[test]
    fn repeated_origin_is_not_permitted() {
        let origin = ("origin", "https://app.example");
        assert_eq!(
            finished("cors.origins = ['https://app.example']", &[origin, origin], &[]),
            lines(&[("vary", "Origin")])
        );
    }

    #[test]
    fn header_rules_cannot_override_cors() {
        let rules = "headers.response = { access-control-allow-origin = '*', vary = false }";
        let headers = finished(&format!("{rules}\ncors.origins = ['https://app.example']"), &[], &[]);
        assert_eq!(headers, lines(&[("vary", "Origin")]));
    }

    #[test]
    fn cors_headers_of_the_backend_stay_without_a_cors_table() {
        let backend = [("access-control-allow-origin", "*"), ("x_a", "1")];
        assert_eq!(finished("headers.response.x-a = false", &[], &backend), lines(&backend));
    }
}
