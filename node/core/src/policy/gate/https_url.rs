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
        format!("{}:{}", self.authority.host(), self.authority.port_u16().unwrap_or(HTTPS_PORT))
    }

    /// Returns the name that the server's certificate must have.
    pub fn server_name(&self) -> &str {
        self.authority.host().trim_matches(['[', ']'])
    }
}
