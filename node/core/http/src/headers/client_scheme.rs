//! Determines whether the client of a trusted proxy connected with TLS.

use std::net::IpAddr;

use super::Headers;
use super::address_list;
use super::client_address::{ClientAddressHeader, ClientAddressRule};

/// Returns whether the client connected with TLS, if a trusted proxy reports it.
///
/// Must be called before [`forward_client_address`](super::forward_client_address), which removes the
/// headers that are read here.
///
/// In `Forwarded`, the `proto` parameter of the proxy that received the client's request counts, or else
/// that of the next proxy that has one. In `X-Forwarded-Proto`, the first element counts. If both
/// headers are present, `Forwarded` takes precedence if `rule` also reads the client's address from it,
/// and `X-Forwarded-Proto` otherwise.
#[inline]
pub fn client_used_tls(headers: &Headers, peer: IpAddr, rule: &ClientAddressRule) -> Option<bool> {
    let is_reported = headers.contains(X_FORWARDED_PROTO) || headers.contains("forwarded");
    if !is_reported || !rule.trusts(peer.to_canonical()) {
        return None;
    }
    let listed = || x_forwarded_proto(headers);
    let forwarded = || rule.forwarded_scheme(headers);
    let scheme = match rule.header {
        ClientAddressHeader::Forwarded => forwarded().or_else(listed),
        _ => listed().or_else(forwarded),
    };
    scheme.map(|scheme| scheme == Scheme::Secure)
}

/// Returns whether `X-Forwarded-Proto` reports that the client connected with TLS.
#[inline]
pub fn forwarded_proto_is_tls(headers: &Headers) -> bool {
    x_forwarded_proto(headers) == Some(Scheme::Secure)
}

/// Returns whether any proxy, trusted or not, reports that its client connected with TLS.
#[inline]
pub fn reports_tls(headers: &Headers) -> bool {
    let elements = address_list::forwarded(headers).flatten();
    forwarded_proto_is_tls(headers)
        || elements.filter_map(|element| element.scheme).any(|scheme| Scheme::of(&scheme) == Scheme::Secure)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Scheme {
    Secure,
    Other,
}

impl Scheme {
    /// Parses a scheme. `wss` is secure too, because some proxies report the scheme of a WebSocket.
    fn of(name: &[u8]) -> Self {
        let is_secure = name.eq_ignore_ascii_case(b"https") || name.eq_ignore_ascii_case(b"wss");
        if is_secure { Self::Secure } else { Self::Other }
    }
}

/// Returns the first scheme of all `X-Forwarded-Proto` lines, which the first proxy has added.
fn x_forwarded_proto(headers: &Headers) -> Option<Scheme> {
    headers.elements(X_FORWARDED_PROTO).next().map(Scheme::of)
}

impl ClientAddressRule {
    fn forwarded_scheme(&self, headers: &Headers) -> Option<Scheme> {
        let mut scheme = None;
        for element in address_list::forwarded(headers).map_while(|element| element) {
            scheme = element.scheme.as_deref().map(Scheme::of).or(scheme);
            if element.address().is_none_or(|address| !self.trusts(address)) {
                break;
            }
        }
        scheme
    }
}

/// The header with the scheme that the client of a proxy used.
pub const X_FORWARDED_PROTO: &str = "x-forwarded-proto";

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: &str = "10.0.0.1";

    fn says_tls(peer: &str, header: ClientAddressHeader, lines: &[(&'static str, &'static str)]) -> bool {
        let rule = ClientAddressRule {
            header,
            trusted: vec!["10.0.0.0/8".parse().unwrap()],
            trusted_headers: Vec::new(),
        };
        let headers = lines.iter().copied().collect();
        client_used_tls(&headers, peer.parse().unwrap(), &rule) == Some(true)
    }

    fn listed(value: &'static str) -> bool {
        says_tls(PROXY, ClientAddressHeader::XForwardedFor, &[("x-forwarded-proto", value)])
    }

    fn forwarded(value: &'static str) -> bool {
        says_tls(PROXY, ClientAddressHeader::Forwarded, &[("forwarded", value)])
    }

    #[test]
    fn first_element_of_x_forwarded_proto_counts() {
        for secure in ["https", "HTTPS", "Https", "https,http", "https , https", " https", ", https", "wss"] {
            assert!(listed(secure), "{secure:?}");
        }
        for other in ["http", "http, https", "", ",", "httpsx", "on", "ws"] {
            assert!(!listed(other), "{other:?}");
        }
        let lines = [("x-forwarded-proto", "https"), ("x-forwarded-proto", "http")];
        assert!(says_tls(PROXY, ClientAddressHeader::XForwardedFor, &lines), "lines are one list");
    }

    #[test]
    fn forwarded_element_of_the_client_counts() {
        for secure in [
            "for=192.0.2.1;proto=https",
            "for=192.0.2.1;PROTO=\"HTTPS\"",
            "for=192.0.2.1;proto=https, for=10.1.1.1;proto=http",
            "for=192.0.2.1, for=10.1.1.1;proto=https",
            "for=10.2.2.2;proto=https, for=10.1.1.1;proto=http",
            "proto=https",
            "proto=http;by=\", for=192.0.2.1;proto=https",
        ] {
            assert!(forwarded(secure), "{secure}");
        }
        for other in [
            "for=192.0.2.1;proto=http, for=10.1.1.1;proto=https",
            "for=203.0.113.5;proto=https, for=192.0.2.1;proto=http",
            "for=192.0.2.1",
            "for=192.0.2.1;by=\"proto=https\"",
            "for=192.0.2.1;proto=https;\"",
            "",
        ] {
            assert!(!forwarded(other), "{other}");
        }
    }

    #[test]
    fn header_with_the_client_address_takes_precedence() {
        let lines = [("x-forwarded-proto", "http"), ("forwarded", "for=192.0.2.1;proto=https")];
        assert!(says_tls(PROXY, ClientAddressHeader::Forwarded, &lines));
        assert!(!says_tls(PROXY, ClientAddressHeader::XForwardedFor, &lines));
        assert!(
            says_tls(PROXY, ClientAddressHeader::XForwardedFor, &lines[1..]),
            "`Forwarded` counts if it is the only header"
        );
        assert!(says_tls(PROXY, ClientAddressHeader::None, &lines[1..]));
    }

    #[test]
    fn cleartext_is_reported_only_if_a_trusted_proxy_reports_it() {
        let header = ClientAddressHeader::XForwardedFor;
        let rule = ClientAddressRule {
            header,
            trusted: vec!["10.0.0.0/8".parse().unwrap()],
            trusted_headers: Vec::new(),
        };
        let reported = |peer: &str, lines: &[(&str, &str)]| {
            client_used_tls(&lines.iter().copied().collect(), peer.parse().unwrap(), &rule)
        };
        assert_eq!(reported(PROXY, &[("x-forwarded-proto", "http")]), Some(false));
        assert_eq!(reported(PROXY, &[]), None);
        assert_eq!(reported("192.0.2.9", &[("x-forwarded-proto", "http")]), None);
    }

    #[test]
    fn headers_of_untrusted_peers_are_ignored() {
        let lines = [("x-forwarded-proto", "https"), ("forwarded", "for=192.0.2.1;proto=https")];
        for header in [ClientAddressHeader::XForwardedFor, ClientAddressHeader::Forwarded] {
            assert!(!says_tls("192.0.2.9", header.clone(), &lines));
            assert!(
                says_tls("::ffff:10.0.0.1", header, &lines),
                "an IPv4-mapped address matches IPv4 networks"
            );
        }
    }
}
