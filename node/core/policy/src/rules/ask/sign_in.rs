//! Sends a browser that an authorizer does not know to the page at which it can sign in.

use std::fmt::Write;

use graticule_node_http::headers::Headers;
use http::{Method, StatusCode};

use crate::rules::shared::{RequestUrl, accepts_html, remove_body_headers};

/// Turns the headers of an authorizer's 401 into those of a redirect to `sign_in`, and returns its status. Returns
/// `None` for programs and scripts, which cannot sign in.
pub fn redirect_to_sign_in(
    sign_in: &str,
    method: &Method,
    url: RequestUrl<'_>,
    request: &Headers,
    response: &mut Headers,
) -> Option<StatusCode> {
    if !is_navigation(request) {
        return None;
    }
    let location = location(sign_in, url)?;
    remove_body_headers(response);
    response.remove("www-authenticate");
    response.insert("location", location);
    response.insert("cache-control", "no-store");
    Some(if matches!(*method, Method::GET | Method::HEAD) {
        StatusCode::FOUND
    } else {
        StatusCode::SEE_OTHER
    })
}

/// Returns whether a browser shows the response as a page. Browsers send `sec-fetch-mode` over TLS only.
fn is_navigation(request: &Headers) -> bool {
    request.get_all("accept").any(accepts_html)
        && request.get("sec-fetch-mode").is_none_or(|mode| mode == b"navigate")
        && !request.has_element("x-requested-with", "XMLHttpRequest")
        && !request.contains("upgrade")
}

/// Returns `None` for a request of the sign-in page itself, which would be redirected without end.
fn location(sign_in: &str, url: RequestUrl<'_>) -> Option<String> {
    let origin = format!("{}://{}", url.scheme(), url.authority);
    let own_path = sign_in.strip_prefix(&origin).unwrap_or(sign_in).split(['?', '#']).next();
    if own_path == Some(url.target.path()) {
        return None;
    }
    if !sign_in.ends_with('=') {
        return Some(sign_in.to_owned());
    }
    let target = url.target.as_str();
    let target = if target.starts_with('/') && target.len() <= TARGET_BYTES_MAX { target } else { "/" };
    // Authorizers return to a path without a list of permitted hosts. But `//a` would name the host `a`.
    let is_path_enough = sign_in.starts_with('/') && !target.starts_with("//");
    let origin = if is_path_enough { "" } else { &origin };
    let mut location = sign_in.to_owned();
    for byte in origin.bytes().chain(target.bytes()) {
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
            location.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            let _ = write!(location, "%{byte:02X}");
        }
    }
    Some(location)
}

/// The longest path and query that a browser returns to. Encoded, it still fits into the target of a request.
const TARGET_BYTES_MAX: usize = 4 * 1024;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::lines;

    const HTML: (&str, &str) = ("accept", "text/html,*/*;q=0.8");

    /// Returns the status and headers with which a request for `https://a.example:8443` is redirected.
    fn redirected(sign_in: &str, line: &str, request: &[(&str, &str)]) -> Option<(u16, Headers)> {
        let (method, target) = line.split_once(' ').unwrap();
        let authority = &"a.example:8443".parse().unwrap();
        let url = RequestUrl { is_secure: true, authority, target: &target.parse().unwrap() };
        let mut response =
            lines(&[("content-length", "12"), ("www-authenticate", "Basic"), ("set-cookie", "a=")]);
        let status =
            redirect_to_sign_in(sign_in, &method.parse().unwrap(), url, &lines(request), &mut response)?;
        Some((status.as_u16(), response))
    }

    #[test]
    fn redirect_keeps_the_cookies_and_is_not_cached() {
        let headers = lines(&[("set-cookie", "a="), ("location", "/in"), ("cache-control", "no-store")]);
        assert_eq!(redirected("/in", "GET /a", &[HTML]), Some((302, headers.clone())));
        assert_eq!(
            redirected("/in", "POST /a", &[HTML, ("sec-fetch-mode", "navigate")]),
            Some((303, headers))
        );
    }

    #[test]
    fn original_url_is_one_encoded_parameter() {
        let long = format!("/{}", "a".repeat(TARGET_BYTES_MAX));
        for (sign_in, target, expected) in [
            ("/in?rd=", "/a%2Fb?c=d&rd=e+f", "%2Fa%252Fb%3Fc%3Dd%26rd%3De%2Bf"),
            ("/in?rd=", "//b.example", "https%3A%2F%2Fa.example%3A8443%2F%2Fb.example"),
            ("https://login.example/a?rd=", "/a", "https%3A%2F%2Fa.example%3A8443%2Fa"),
            ("/in?rd=", &long, "%2F"),
            ("/in?rd=", "*", "%2F"),
        ] {
            let (_, headers) = redirected(sign_in, &format!("GET {target}"), &[HTML]).unwrap();
            assert_eq!(headers.get("location"), Some(format!("{sign_in}{expected}").as_bytes()), "{target}");
        }
    }

    #[test]
    fn programs_and_scripts_are_not_redirected() {
        for request in [
            &[("accept", "*/*")][..],
            &[HTML, ("sec-fetch-mode", "cors")],
            &[HTML, ("x-requested-with", "XMLHttpRequest")],
            &[HTML, ("upgrade", "websocket")],
        ] {
            assert_eq!(redirected("/in", "GET /a", request), None, "{request:?}");
        }
    }

    #[test]
    fn sign_in_page_is_not_redirected_to_itself() {
        for sign_in in ["/in?rd=", "https://a.example:8443/in"] {
            assert_eq!(redirected(sign_in, "GET /in?rd=%2F", &[HTML]), None, "{sign_in}");
        }
    }
}
