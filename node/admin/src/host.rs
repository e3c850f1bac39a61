//! Finds hosts in admin calls that may belong to a web page.
//!
//! A web page can make its own host name resolve to this node, have the browser call that name, and read
//! the response (DNS rebinding). Such a host is never an IP address and never `localhost`.

use std::net::IpAddr;

use axum::http::{HeaderMap, Uri, header};
use graticule_node_api::Problem;
use graticule_node_control::problems::ProblemKind;

/// Refuses a call whose host may belong to a web page. Calls with a token need no check, because a page has none.
pub(super) fn check(uri: &Uri, headers: &HeaderMap) -> Result<(), Problem> {
    let Some(host) = untrusted(uri, headers) else { return Ok(()) };
    let detail = format!(
        "the host `{host}` may belong to a web page that is open in a browser; call 127.0.0.1 or localhost"
    );
    Err(ProblemKind::UnknownHost.with(detail))
}

/// Returns the first host that a call names and that may belong to a web page, or `None` if there is
/// none.
fn untrusted<'c>(uri: &'c Uri, headers: &'c HeaderMap) -> Option<&'c str> {
    let from_headers =
        headers.get_all(header::HOST).iter().map(|value| value.to_str().unwrap_or("(unreadable)"));
    let mut hosts = uri.authority().map(http::uri::Authority::as_str).into_iter().chain(from_headers);
    hosts.find(|host| !is_trusted(host))
}

fn is_trusted(authority: &str) -> bool {
    let host = match authority.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((host, _)) => host,
        None => authority.rsplit_once(':').map_or(authority, |(host, _)| host),
    };
    let host = host.trim_end_matches('.').to_ascii_lowercase();
    // Browsers resolve `localhost` and its subdomains to loopback without DNS.
    host.parse::<IpAddr>().is_ok() || host == "localhost" || host.ends_with(".localhost")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn untrusted_among<'c>(uri: &'c Uri, headers: &'c mut HeaderMap, hosts: &[&str]) -> Option<&'c str> {
        headers.extend(hosts.iter().map(|host| (header::HOST, host.parse().unwrap())));
        untrusted(uri, headers)
    }

    #[test]
    fn only_ip_addresses_and_localhost_are_trusted() {
        let path = Uri::from_static("/v1/nodes");
        for host in [
            "127.0.0.1:9901",
            "127.0.0.1",
            "[::1]:9901",
            "[::1]",
            "10.0.0.7:80",
            "localhost",
            "LocalHost.:9901",
            "a.localhost:1",
        ] {
            assert_eq!(untrusted_among(&path, &mut HeaderMap::new(), &[host]), None, "{host}");
        }
        for host in [
            "evil.example:9901",
            "localhost.evil.example",
            "127.0.0.1.evil.example",
            "evil",
            "",
            "[evil]",
            "a:b:c",
        ] {
            assert_eq!(untrusted_among(&path, &mut HeaderMap::new(), &[host]), Some(host), "{host}");
        }
        assert_eq!(untrusted_among(&path, &mut HeaderMap::new(), &[]), None, "browsers always send a host");
    }

    #[test]
    fn request_target_and_every_host_header_are_checked() {
        let absolute = Uri::from_static("http://evil.example/v1/nodes");
        assert_eq!(untrusted_among(&absolute, &mut HeaderMap::new(), &["localhost"]), Some("evil.example"));
        let path = Uri::from_static("/v1/nodes");
        assert_eq!(
            untrusted_among(&path, &mut HeaderMap::new(), &["localhost", "evil.example"]),
            Some("evil.example")
        );
    }
}
