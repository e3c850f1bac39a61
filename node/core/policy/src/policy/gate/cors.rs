//! Cross-origin resource sharing: the origins whose pages may call a tenant.

use std::fmt;
use std::net::Ipv6Addr;
use std::str::FromStr;
use std::time::Duration;

use graticule_node_http::headers::{HTTP_PORT, HTTPS_PORT};

use crate::policy::HostPattern;

/// The CORS rules of a tenant or route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cors {
    /// The permitted origins.
    pub origins: Vec<OriginPattern>,
    /// Whether pages may send cookies and client certificates.
    pub credentials: bool,
    /// The value of `access-control-expose-headers`: the document's names and [`OWN_HEADERS`](Self::OWN_HEADERS).
    pub expose: Box<str>,
    /// How long browsers may cache the response to a preflight request.
    pub max_age: Duration,
}

/// One or several origins, in the form in which browsers send them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum OriginPattern {
    /// All origins.
    Any,
    /// One origin.
    Exact(Box<str>),
    /// The origins that have one label between a scheme and the rest of a host.
    OneLabel {
        /// The scheme with `://`.
        scheme: Box<str>,
        /// The rest of the host with its leading dot, and the port.
        suffix: Box<str>,
    },
}

impl Cors {
    /// The headers in which nodes tell a client about its request. Pages may always read them.
    pub const OWN_HEADERS: [&str; 7] = [
        "proxy-status",
        "ratelimit",
        "ratelimit-policy",
        "retry-after",
        "www-authenticate",
        "x-graticule-region",
        "x-request-id",
    ];

    /// Returns the value of `access-control-allow-origin` for a request from `origin`, if it is permitted.
    pub fn allowed_origin<'o>(&self, origin: Option<&'o [u8]>) -> Option<&'o [u8]> {
        self.origins.iter().find_map(|pattern| match pattern {
            OriginPattern::Any => Some(&b"*"[..]),
            OriginPattern::Exact(exact) => origin.filter(|origin| *origin == exact.as_bytes()),
            OriginPattern::OneLabel { scheme, suffix } => {
                let label = origin?.strip_prefix(scheme.as_bytes())?.strip_suffix(suffix.as_bytes())?;
                let is_legal = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
                origin.filter(|_| !label.is_empty() && label.iter().all(is_legal))
            }
        })
    }
}

impl FromStr for OriginPattern {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match text {
            "*" => return Ok(Self::Any),
            "null" => return Err("the origin `null` cannot be permitted: any page can obtain it".to_owned()),
            _ => {}
        }
        let (scheme, authority) = scheme_and_authority(text)?;
        let (host, port) = host_and_port(&scheme, authority)?;
        Ok(match host {
            HostPattern::Exact(host) => Self::Exact(format!("{scheme}{host}{port}").into()),
            HostPattern::Wildcard(rest) => {
                Self::OneLabel { scheme: scheme.into(), suffix: format!(".{rest}{port}").into() }
            }
        })
    }
}

impl fmt::Display for OriginPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Any => f.write_str("*"),
            Self::Exact(origin) => f.write_str(origin),
            Self::OneLabel { scheme, suffix } => write!(f, "{scheme}*{suffix}"),
        }
    }
}

/// Splits an origin into its scheme, in lower case and with `://`, and the rest.
fn scheme_and_authority(origin: &str) -> Result<(String, &str), &'static str> {
    let parts = origin.split_once("://").filter(|(scheme, _)| is_scheme(scheme));
    let (scheme, authority) =
        parts.ok_or("expected an origin with its scheme, such as `https://app.example`")?;
    if authority.contains(['/', '?', '#']) {
        return Err("an origin has no path, not even `/`; remove everything after the host and port");
    }
    Ok((format!("{}://", scheme.to_ascii_lowercase()), authority))
}

fn is_scheme(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte))
}

/// Returns the host, and the port with its colon unless it is the default, which browsers omit.
fn host_and_port(scheme: &str, authority: &str) -> Result<(HostPattern, String), String> {
    let (host, port) = match authority.rsplit_once(':').filter(|(_, port)| !port.contains(']')) {
        Some((host, port)) => {
            (host, Some(port.parse::<u16>().map_err(|_| "expected a port from 0 to 65535")?))
        }
        None => (authority, None),
    };
    let port =
        port.filter(|port| !matches!((scheme, *port), ("http://", HTTP_PORT) | ("https://", HTTPS_PORT)));
    let host = match host.strip_prefix('[').and_then(|host| host.strip_suffix(']')?.parse::<Ipv6Addr>().ok())
    {
        Some(address) => HostPattern::Exact(format!("[{address}]")),
        None => host.parse::<HostPattern>().map_err(|error| error.to_string())?,
    };
    Ok((host, port.map_or_else(String::new, |port| format!(":{port}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn permits(pattern: &str, origin: &str) -> bool {
        let origins = vec![pattern.parse().unwrap()];
        let cors = Cors { origins, credentials: false, expose: Box::default(), max_age: Duration::ZERO };
        cors.allowed_origin(Some(origin.as_bytes())).is_some()
    }

    #[test]
    fn wildcard_matches_exactly_one_label() {
        assert!(permits("https://*.a.example", "https://app.a.example"));
        for origin in [
            "https://a.example",
            "https://.a.example",
            "https://x.y.a.example",
            "https://evila.example",
            "https://x.a.example.evil.example",
            "https://evil.example/.a.example",
            "https://x.a.example:444",
            "http://x.a.example",
            "null",
        ] {
            assert!(!permits("https://*.a.example", origin), "{origin}");
        }
    }

    #[test]
    fn origin_is_compared_as_browsers_send_it() {
        assert!(permits("HTTPS://App.Example:443", "https://app.example"));
        assert!(permits("https://bücher.example", "https://xn--bcher-kva.example"));
        assert!(permits("http://localhost:3000", "http://localhost:3000"));
        assert!(permits("http://[::1]:3000", "http://[::1]:3000"));
        assert!(permits("capacitor://localhost", "capacitor://localhost"));
        assert!(!permits("http://localhost:3000", "http://localhost"));
    }

    /// RFC 6454, section 6.2.
    #[test]
    fn only_the_default_port_of_the_scheme_is_omitted() {
        for (written, serialized) in [
            ("http://a.example:80", "http://a.example"),
            ("http://a.example:443", "http://a.example:443"),
            ("https://*.A.example:80", "https://*.a.example:80"),
            ("https://[2001:DB8:0::1]:443", "https://[2001:db8::1]"),
        ] {
            assert_eq!(written.parse::<OriginPattern>().unwrap().to_string(), serialized);
        }
    }

    #[test]
    fn pattern_is_a_scheme_a_host_and_a_port_only() {
        for authority in [
            "",
            "*",
            "a.*.example",
            "*a.example",
            "a.example:*",
            "a.example:65536",
            "u@a.example",
            "a.example?",
        ] {
            assert!(format!("https://{authority}").parse::<OriginPattern>().is_err(), "{authority}");
        }
        assert!("*://a.example".parse::<OriginPattern>().is_err());
        assert!("://a.example".parse::<OriginPattern>().is_err());
    }
}
