//! The URLs at which the keys of issuers are fetched.

use http::Uri;
use http::uri::{Authority, PathAndQuery};

use crate::headers::HTTPS_PORT;

/// A URL with the scheme `https`, and without user information.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpsUrl {
    /// The host, and the port if it is written.
    pub authority: Authority,
    /// The path and query.
    pub target: PathAndQuery,
}

impl HttpsUrl {
    /// Parses a URL.
    pub fn parse(text: &str) -> Option<Self> {
        let uri = text
            .parse::<Uri>()
            .ok()
            .filter(|uri| uri.scheme_str() == Some("https") && !text.contains('#'))?;
        let authority = uri.authority().filter(|authority| !authority.as_str().contains('@'))?.clone();
        let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some();
        let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
        let target = format!("{}{query}", uri.path()).parse().ok()?;
        (has_valid_port && !authority.host().is_empty()).then_some(Self { authority, target })
    }

    /// Returns `HOST:PORT`.
    pub fn host_and_port(&self) -> String {
        format!("{}:{}", self.authority.host(), self.port())
    }

    /// Returns the port.
    pub fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(HTTPS_PORT)
    }

    /// Returns the name that the server's certificate must have.
    pub fn server_name(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }
}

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
            let url = HttpsUrl::parse(text).unwrap();
            assert_eq!([&url.host_and_port(), url.server_name(), url.target.as_str()], expected);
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
            assert_eq!(HttpsUrl::parse(&format!("https://{rest}")), None, "{rest}");
        }
        assert_eq!(HttpsUrl::parse("a.example:443"), None);
    }
}
