//! The URLs that a node calls: those of issuers, registries and providers.

use std::fmt;
use std::net::IpAddr;

use http::Uri;
use http::uri::{Authority, PathAndQuery};

use crate::headers::{HTTP_PORT, HTTPS_PORT};

/// A URL with the scheme `http` or `https` and a host, and without user information or a fragment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpUrl {
    /// Whether its scheme is `http`.
    pub is_cleartext: bool,
    /// The host, and the port if it is written.
    pub authority: Authority,
    /// The path and query.
    pub target: PathAndQuery,
}

/// A URL with the scheme `https`, or with `http` and a loopback host.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Deref)]
pub struct IssuerUrl(HttpUrl);

/// A URL without a query, to which the paths of an API are appended.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Deref)]
pub struct BaseUrl(HttpUrl);

impl HttpUrl {
    pub fn parse(text: &str) -> Option<Self> {
        let uri = text.parse::<Uri>().ok()?;
        let scheme = uri.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
        let authority = uri.authority()?.clone();
        let has_valid_port = authority.as_str() == authority.host() || authority.port_u16().is_some();
        let has_user = authority.as_str().contains('@');
        if authority.host().is_empty() || !has_valid_port || has_user || text.contains('#') {
            return None;
        }
        let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
        let target = format!("{}{query}", uri.path()).parse().ok()?;
        Some(Self { is_cleartext: scheme == "http", authority, target })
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

    pub fn scheme(&self) -> &'static str {
        if self.is_cleartext { "http" } else { "https" }
    }

    pub fn is_loopback(&self) -> bool {
        let host = self.server_name();
        host.eq_ignore_ascii_case("localhost")
            || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
    }
}

impl IssuerUrl {
    pub fn parse(text: &str) -> Option<Self> {
        HttpUrl::parse(text).filter(|url| !url.is_cleartext || url.is_loopback()).map(Self)
    }
}

impl BaseUrl {
    /// Parses a URL. Slashes at its end have no effect.
    pub fn parse(text: &str) -> Option<Self> {
        HttpUrl::parse(text.trim_end_matches('/')).filter(|url| url.target.query().is_none()).map(Self)
    }

    /// Returns the path, which is empty or ends without a slash.
    pub fn prefix(&self) -> &str {
        self.target.path().trim_end_matches('/')
    }
}

/// Leaves out the query, which can contain a secret.
impl fmt::Display for IssuerUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme(), self.authority, self.target.path())
    }
}

impl fmt::Display for BaseUrl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}{}", self.scheme(), self.authority, self.prefix())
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
            let url = IssuerUrl::parse(text).unwrap();
            assert_eq!([&url.host_and_port(), url.server_name(), url.target.as_str()], expected);
        }
    }

    #[test]
    fn base_has_no_query_and_no_slash_at_its_end() {
        for (text, prefix) in [("http://a.example", ""), ("https://[::1]:8443/api/v1", "/api/v1")] {
            let url = BaseUrl::parse(&format!("{text}//")).unwrap();
            assert_eq!([url.prefix(), &url.to_string()], [prefix, text]);
            assert_eq!(BaseUrl::parse(text), Some(url));
        }
        for text in ["http://a.example?", "http://a.example/?a=/", "http://u@a.example", "ftp://a.example"] {
            assert_eq!(BaseUrl::parse(text), None, "{text}");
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
