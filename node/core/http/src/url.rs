//! The URLs at which the keys of issuers are fetched.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use http::uri::{Authority, PathAndQuery};

use crate::headers::HTTPS_PORT;

/// A URL without user information, with the scheme `https`, or with `http` and a loopback host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IssuerUrl {
    /// Whether its scheme is `http`.
    pub is_cleartext: bool,
    /// The host, and the port if it is written.
    pub authority: Authority,
    /// The path and query.
    pub target: PathAndQuery,
}

impl IssuerUrl {
    pub fn parse(text: &str) -> Option<Self> {
        let uri = text
            .parse::<Uri>()
            .ok()
            .filter(|uri| matches!(uri.scheme_str(), Some("https" | "http")) && !text.contains('#'))?;
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?.clone();
        let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some();
        let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
        let target = format!("{}{query}", uri.path()).parse().ok()?;
        let url = Self { is_cleartext: uri.scheme_str() == Some("http"), authority, target };
        let has_valid_host =
            if url.is_cleartext { url.is_loopback() } else { !url.authority.host().is_empty() };
        (has_valid_port && has_valid_host).then_some(url)
    }

    /// Returns `HOST:PORT`.
    pub fn host_and_port(&self) -> String {
        format!("{}:{}", self.authority.host(), self.port())
    }

    pub fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(if self.is_cleartext { HTTP_PORT } else { HTTPS_PORT })
    }

    /// Returns the name that the server's certificate must have.
    pub fn server_name(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }

    fn is_loopback(&self) -> bool {
        let host = self.server_name();
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }
}

/// Leaves out the query, which can contain a secret.
impl fmt::Display for IssuerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scheme = if self.is_cleartext { "http" } else { "https" };
        write!(f, "{scheme}://{}{}", self.authority, self.target.path())
    }
}

const HTTP_PORT: u16 = 80;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_gives_the_address_the_server_name_and_the_target() {
        for (text, expected) in [
            ("https://a.example", ["a.example:443", "a.example", "/"]),
            ("https://a.example:8443/k?v=2", ["a.example:8443", "a.example", "/k?v=2"]),
            ("https://a.example?v=2", ["a.example:443", "a.example", "/?v=2"]),
            ("https://192.0.2.1/a@b", ["192.0.2.1:443", "192.0.2.1", "/a@b"]),
            ("https://[2001:db8::1]", ["[2001:db8::1]:443", "2001:db8::1", "/"]),
            ("https://[2001:db8::1]:65535/", ["[2001:db8::1]:65535", "2001:db8::1", "/"]),
        ] {
            let url = IssuerUrl::parse(text).unwrap();
            assert_eq!([&url.host_and_port(), url.server_name(), url.target.as_str()], expected);
        }
    }

    #[test]
    fn cleartext_is_for_loopback_only() {
        let address = |host| IssuerUrl::parse(&format!("http://{host}/keys")).map(|url| url.host_and_port());
        assert_eq!(address("localhost").as_deref(), Some("localhost:80"));
        assert!(["127.0.0.2:8080", "[::1]:8080"].into_iter().all(|host| address(host).is_some()));
        for host in ["a.example", "10.0.0.1", "0.0.0.0", "localhost.example", "127.0.0.1.example"] {
            assert_eq!(address(host), None, "{host}");
        }
    }

    #[test]
    fn url_needs_a_host_and_has_no_fragment_or_invalid_port() {
        for rest in [
            "",
            "/keys",
            ":443/",
            "a.example/#a",
            "a.example:65536",
            "a.example:https",
            "a b/",
            "a:b@a.example",
        ] {
            assert_eq!(IssuerUrl::parse(&format!("https://{rest}")), None, "{rest}");
        }
        assert_eq!(IssuerUrl::parse("a.example:443"), None);
    }
}
