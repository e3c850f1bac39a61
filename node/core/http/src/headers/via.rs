//! Adds the node to `Via`, and detects requests that are forwarded in a loop.

use graticule_gossip_core::NodeName;
use http::Version;

use super::{Headers, VIA_HOPS_MAX, VIA_OWN_MAX};

/// The lines that a node adds to the messages it forwards, ready to be copied.
#[derive(Debug)]
pub struct NodeHeaders {
    /// `via` for each version of HTTP in which a message can arrive.
    via: [Headers; 4],
    /// All lines for a response to a client.
    response: Headers,
}

impl NodeHeaders {
    /// Creates the lines of a node.
    pub fn new(node: &NodeName) -> Self {
        let via = |version| Headers::from_iter([("via", format!("{version} {node}"))]);
        let mut response = via("1.1");
        response.append("proxy-status", node.as_str());
        Self { via: [via("1.0"), via("1.1"), via("2"), via("3")], response }
    }

    /// Returns the `via` of a message that arrived in this version of HTTP (RFC 9110, section 7.6.3).
    pub fn via(&self, version: Version) -> &Headers {
        let [http10, http11, http2, http3] = &self.via;
        match version {
            Version::HTTP_3 => http3,
            Version::HTTP_2 => http2,
            Version::HTTP_11 => http11,
            _ => http10,
        }
    }

    /// Returns the `via` and `proxy-status` of a response to a client (RFC 9209).
    #[inline]
    pub fn response(&self) -> &Headers {
        &self.response
    }
}

/// Returns whether a request has passed this node more than [`VIA_OWN_MAX`] times, or more than
/// [`VIA_HOPS_MAX`] proxies. Must be called before this node's [`NodeHeaders::via`] is added.
#[inline]
pub fn is_loop(headers: &Headers, node: &str) -> bool {
    if !headers.contains("via") {
        return false;
    }
    let mut own = 0;
    let mut hops = 0;
    for hop in headers.get_all("via").flat_map(|line| line.split(|byte| *byte == b',')) {
        hops += 1;
        own += usize::from(received_by(hop) == Some(node.as_bytes()));
        if own > VIA_OWN_MAX || hops > VIA_HOPS_MAX {
            return true;
        }
    }
    false
}

/// Returns the name of the proxy in an element of `Via`, which is `1.1 name` or `1.1 name (comment)`.
fn received_by(hop: &[u8]) -> Option<&[u8]> {
    hop.split(u8::is_ascii_whitespace).filter(|part| !part.is_empty()).nth(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn via(lines: &[&str]) -> Headers {
        lines.iter().map(|line| ("via", line)).collect()
    }

    fn own_lines(node: &str) -> NodeHeaders {
        NodeHeaders::new(&node.parse().unwrap())
    }

    #[test]
    fn node_is_appended_to_previous_proxies() {
        let mut headers = via(&["1.0 fred"]);
        headers.append_all(own_lines("eu-1").via(Version::HTTP_11));
        headers.append_all(own_lines("us-1").via(Version::HTTP_2));
        assert_eq!(headers, via(&["1.0 fred", "1.1 eu-1", "2 us-1"]));
    }

    #[test]
    fn response_names_the_node_in_via_and_proxy_status() {
        let expected = Headers::from_iter([("via", "1.1 eu-1"), ("proxy-status", "eu-1")]);
        assert_eq!(own_lines("eu-1").response(), &expected);
    }

    #[test]
    fn number_of_passes_through_a_node_is_limited() {
        assert!(!is_loop(&Headers::new(), "eu-1"));
        assert!(!is_loop(&via(&["1.1 eu-1, 1.1  us-1", "1.1 eu-1 (again)"]), "eu-1"));
        assert!(is_loop(&via(&["1.1 eu-1, 1.1 us-1,\t2 eu-1", "1.1 eu-1"]), "eu-1"));
        assert!(!is_loop(&via(&["1.1 eu-10, 1.1 eu-1x, eu-1, 1.1 x (eu-1)"]), "eu-1"));
    }

    #[test]
    fn number_of_proxies_is_limited() {
        let hops = |count: usize| via(&[&vec!["1.1 a"; count].join(",")]);
        assert!(!is_loop(&hops(VIA_HOPS_MAX), "eu-1"));
        assert!(is_loop(&hops(VIA_HOPS_MAX + 1), "eu-1"));
    }

    #[test]
    fn endless_loop_is_detected() {
        let mut headers = Headers::new();
        let mut passes = 0;
        while !is_loop(&headers, "eu-1") {
            headers.append_all(own_lines("eu-1").via(Version::HTTP_11));
            passes += 1;
        }
        assert_eq!(passes, VIA_OWN_MAX + 1);
    }
}
