//! The forward proxy through which outside servers are reached, as `HTTPS_PROXY` and `NO_PROXY` describe it.

use std::fmt;
use std::net::IpAddr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::uri::Authority;
use ipnet::IpNet;
use percent_encoding::percent_decode_str;

use crate::url::HttpUrl;

/// An HTTP proxy that supports `CONNECT`.
#[derive(Clone)]
pub struct ForwardProxy {
    host_and_port: String,
    /// The value of `proxy-authorization`.
    authorization: Option<String>,
    /// The entries of `NO_PROXY`, in lower case.
    exceptions: Vec<String>,
}

/// The error for an unusable proxy. It does not show the URL, which can contain a password.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a URL of the form http://[USER:PASSWORD@]HOST[:PORT]")]
pub struct ForwardProxyError;

impl ForwardProxy {
    /// Parses the URL of a proxy, whose scheme may be missing, and the list of servers that are reached without it.
    pub fn parse(url: &str, exceptions: &str) -> Result<Self, ForwardProxyError> {
        let (scheme, rest) = url.trim().split_once("://").unwrap_or(("http", url.trim()));
        let (user, server) =
            rest.rsplit_once('@').map_or((None, rest), |(user, server)| (Some(user), server));
        let server: Authority = server.trim_end_matches('/').parse().map_err(|_| ForwardProxyError)?;
        let port = if server.as_str() == server.host() { Some(HTTP_PORT) } else { server.port_u16() };
        let is_usable = scheme.eq_ignore_ascii_case("http") && !server.host().is_empty();
        let port = port.filter(|_| is_usable).ok_or(ForwardProxyError)?;
        let entries = exceptions.split([',', ' ']).map(str::trim).filter(|entry| !entry.is_empty());
        Ok(Self {
            host_and_port: format!("{}:{port}", server.host()),
            authorization: user.map(basic_authorization),
            exceptions: entries.map(str::to_ascii_lowercase).collect(),
        })
    }

    /// Returns `HOST:PORT` of the proxy.
    pub fn host_and_port(&self) -> &str {
        &self.host_and_port
    }

    /// Returns whether `url` is fetched through the proxy. A cleartext URL never is.
    pub fn is_used_for(&self, url: &HttpUrl) -> bool {
        let host = url.server_name().trim_end_matches('.').to_ascii_lowercase();
        !url.is_cleartext && !self.exceptions.iter().any(|entry| is_excepted(entry, &host, url.port()))
    }

    /// Returns the request for a tunnel to `HOST:PORT`.
    pub fn connect_request(&self, target: &str) -> String {
        let authorization =
            self.authorization.as_ref().map(|value| format!("Proxy-Authorization: {value}\r\n"));
        format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n{}\r\n", authorization.unwrap_or_default())
    }

    /// Returns the status of the proxy's response; `None` while its head is incomplete.
    pub fn response_status(received: &[u8]) -> Result<Option<u16>, httparse::Error> {
        let mut headers = [httparse::EMPTY_HEADER; RESPONSE_HEADERS_MAX];
        let mut response = httparse::Response::new(&mut headers);
        let is_complete = response.parse(received)?.is_complete();
        Ok(response.code.filter(|_| is_complete))
    }
}

impl fmt::Debug for ForwardProxy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("ForwardProxy").field(&self.host_and_port).finish()
    }
}

/// Returns the credentials for the percent-encoded `USER:PASSWORD` of a URL.
fn basic_authorization(user: &str) -> String {
    let mut decoded: Vec<u8> = percent_decode_str(user).collect();
    if !user.contains(':') {
        decoded.push(b':');
    }
    format!("Basic {}", STANDARD.encode(decoded))
}

/// Returns whether an entry of `NO_PROXY` matches a server: `*`, a network, or an address or domain with an optional
/// port.
fn is_excepted(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if let Ok(network) = entry.parse::<IpNet>() {
        return address.is_some_and(|address| network.contains(&address));
    }
    let with_port =
        entry.rsplit_once(':').filter(|_| entry.parse::<IpAddr>().is_err() && !entry.ends_with(']'));
    let name = match with_port {
        Some((name, named)) if named.parse() == Ok(port) => name,
        Some(_) => return false,
        None => entry,
    };
    if name == "*" {
        true
    } else if let Some(address) = address {
        name.trim_matches(['[', ']']).parse() == Ok(address)
    } else {
        let domain = name.trim_start_matches('*').trim_matches('.');
        host.strip_suffix(domain).is_some_and(|labels| labels.is_empty() || labels.ends_with('.'))
    }
}

const HTTP_PORT: u16 = 80;
const RESPONSE_HEADERS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_of_a_proxy_may_lack_scheme_and_port() {
        for (url, expected) in [
            ("http://proxy.example:3128/", Some("proxy.example:3128")),
            ("proxy.example:3128", Some("proxy.example:3128")),
            (" HTTP://a:b@[::1]\n", Some("[::1]:80")),
            ("socks5://proxy.example:1080", None),
            ("http://proxy.example:port", None),
            ("http://", None),
        ] {
            let proxy = ForwardProxy::parse(url, "").ok();
            assert_eq!(proxy.as_ref().map(ForwardProxy::host_and_port), expected, "{url}");
        }
    }

    /// RFC 7617, section 2.
    #[test]
    fn credentials_are_decoded_and_appear_only_in_the_request() {
        let proxy = ForwardProxy::parse("http://Aladdin:open%20sesame@proxy.example", "").unwrap();
        assert_eq!(
            proxy.connect_request("a.example:443"),
            "CONNECT a.example:443 HTTP/1.1\r\nHost: a.example:443\r\n\
             Proxy-Authorization: Basic QWxhZGRpbjpvcGVuIHNlc2FtZQ==\r\n\r\n"
        );
        assert_eq!(format!("{proxy:?}"), "ForwardProxy(\"proxy.example:80\")");
    }

    #[test]
    fn exceptions_match_domains_addresses_networks_and_ports() {
        for (exceptions, url, is_used) in [
            ("", "https://login.example", true),
            ("", "http://127.0.0.1", false),
            ("*", "https://login.example", false),
            ("other, Login.Example", "https://LOGIN.example.", false),
            (".example", "https://a.login.example", false),
            ("*.example", "https://login.example", false),
            ("gin.example,.", "https://login.example", true),
            ("login.example:443", "https://login.example", false),
            ("login.example:8443", "https://login.example", true),
            ("10.0.0.0/8", "https://10.1.2.3", false),
            ("10.0.0.0/8,2.3", "https://11.1.2.3", true),
            ("::1", "https://[::1]:8443", false),
            ("[::1]:8443", "https://[::1]:8443", false),
        ] {
            let proxy = ForwardProxy::parse("proxy.example", exceptions).unwrap();
            assert_eq!(proxy.is_used_for(&HttpUrl::parse(url).unwrap()), is_used, "{exceptions}: {url}");
        }
    }

    #[test]
    fn status_counts_when_the_head_is_complete() {
        assert_eq!(ForwardProxy::response_status(b"HTTP/1.0 200 Connection established\r\n"), Ok(None));
        assert_eq!(ForwardProxy::response_status(b"HTTP/1.1 407 No\r\nA: b\r\n\r\nbody"), Ok(Some(407)));
        assert!(ForwardProxy::response_status(b"SSH-2.0\r\n").is_err());
    }
}
