//! Tests with chains of trusted and untrusted proxies.

use proptest::prelude::*;

use super::*;
use crate::headers::{ADDRESS_LIST_BYTES_MAX, ADDRESSES_MAX};

const PROXY: &str = "10.0.0.1";
const STRANGER: &str = "198.51.100.9";

fn ip(text: &str) -> IpAddr {
    text.parse().unwrap()
}

fn rule(header: ClientAddressHeader) -> ClientAddressRule {
    let trusted = ["10.0.0.0/8", "2001:db8:ffff::/48"];
    ClientAddressRule {
        header,
        trusted: trusted.iter().map(|net| net.parse().unwrap()).collect(),
        trusted_headers: Vec::new(),
    }
}

fn xff() -> ClientAddressRule {
    rule(ClientAddressHeader::XForwardedFor)
}

fn rfc() -> ClientAddressRule {
    rule(ClientAddressHeader::Forwarded)
}

fn single() -> ClientAddressRule {
    rule(ClientAddressHeader::Single(HeaderName::from_static("x-real-ip")))
}

fn map(lines: &[(&'static str, &str)]) -> Headers {
    lines.iter().copied().collect()
}

fn from_xff(lines: &[&str]) -> Option<IpAddr> {
    let lines: Vec<_> = lines.iter().map(|line| ("x-forwarded-for", *line)).collect();
    client_address(&map(&lines), ip(PROXY), &xff())
}

fn from_rfc(lines: &[&str]) -> Option<IpAddr> {
    let lines: Vec<_> = lines.iter().map(|line| ("forwarded", *line)).collect();
    client_address(&map(&lines), ip(PROXY), &rfc())
}

fn forwarded(lines: &[(&'static str, &str)], rule: &ClientAddressRule, peer: &str) -> Headers {
    let mut headers = map(lines);
    forward_client_address(&mut headers, rule, ip(peer));
    headers
}

// --- reading ---

#[test]
fn untrusted_peer_is_the_client_regardless_of_its_headers() {
    let lies =
        map(&[("x-forwarded-for", "192.0.2.1"), ("forwarded", "for=192.0.2.1"), ("x-real-ip", "192.0.2.1")]);
    for rule in [xff(), rfc(), single(), rule(ClientAddressHeader::None)] {
        assert_eq!(client_address(&lies, ip(STRANGER), &rule), Some(ip(STRANGER)));
    }
}

#[test]
fn trusted_peer_is_the_client_if_no_header_is_configured() {
    let headers = map(&[("x-forwarded-for", "192.0.2.1")]);
    assert_eq!(client_address(&headers, ip(PROXY), &rule(ClientAddressHeader::None)), Some(ip(PROXY)));
}

#[test]
fn rightmost_untrusted_address_is_the_client() {
    assert_eq!(from_xff(&["192.0.2.1"]), Some(ip("192.0.2.1")));
    assert_eq!(from_xff(&["192.0.2.1, 10.1.1.1,10.2.2.2"]), Some(ip("192.0.2.1")));
    assert_eq!(from_xff(&["203.0.113.5, 192.0.2.1, 10.1.1.1"]), Some(ip("192.0.2.1")));
    assert_eq!(from_xff(&["[2001:db8::7]:1234, 2001:db8:ffff::1"]), Some(ip("2001:db8::7")));
    assert_eq!(
        from_rfc(&["for=203.0.113.5, for=192.0.2.1;proto=https, for=10.1.1.1"]),
        Some(ip("192.0.2.1"))
    );
    assert_eq!(from_rfc(&["for=\"[2001:db8::7]:1234\""]), Some(ip("2001:db8::7")));
}

#[test]
fn lists_of_one_or_two_elements_follow_the_rule_of_longer_ones() {
    let elements =
        [STRANGER, PROXY, "10.0.0.2", "203.0.113.250", "10.0.0.02", "10.0.0.256", "10.0.0.1:80", "unknown"];
    let pairs = elements.iter().flat_map(|first| elements.map(|second| format!("{first}, {second}")));
    for list in elements.map(str::to_owned).into_iter().chain(pairs) {
        // Trusted proxies at the end of a list do not change its client.
        assert_eq!(from_xff(&[&list]), from_xff(&[&format!("{list}, 10.0.0.3, 10.0.0.4")]), "{list}");
    }
}

#[test]
fn several_lines_form_one_list() {
    assert_eq!(from_xff(&["203.0.113.5", "192.0.2.1", "10.1.1.1"]), Some(ip("192.0.2.1")));
    assert_eq!(from_rfc(&["for=203.0.113.5", "for=192.0.2.1, for=10.1.1.1"]), Some(ip("192.0.2.1")));
}

#[test]
fn leftmost_address_is_the_client_if_all_are_trusted() {
    assert_eq!(from_xff(&["10.3.3.3, 10.1.1.1"]), Some(ip("10.3.3.3")));
    assert_eq!(from_rfc(&["for=10.3.3.3, for=10.1.1.1"]), Some(ip("10.3.3.3")));
}

#[test]
fn client_is_unknown_if_a_trusted_proxy_sends_no_header() {
    for rule in [xff(), rfc(), single()] {
        assert_eq!(client_address(&Headers::new(), ip(PROXY), &rule), None);
    }
}

#[test]
fn only_the_configured_header_is_read() {
    let other = map(&[("forwarded", "for=192.0.2.1"), ("x-real-ip", "192.0.2.1")]);
    assert_eq!(client_address(&other, ip(PROXY), &xff()), None);
    let other = map(&[("x-forwarded-for", "192.0.2.1")]);
    assert_eq!(client_address(&other, ip(PROXY), &rfc()), None);
}

#[test]
fn client_is_unknown_if_its_element_is_not_an_address() {
    for wrong in [
        "unknown",
        "_hidden",
        "192.0.2.1, unknown",
        "192.0.2.1, ",
        "192.0.2.1,, 10.1.1.1",
        ",",
        "",
        "192.0.2.1;10.1.1.1",
        "192.0.2.1, 10.0.0.1/8",
        "\"192.0.2.1\"",
        "for=192.0.2.1",
        "192.0.2.1, fe80::1%eth0",
    ] {
        assert_eq!(from_xff(&[wrong]), None, "{wrong:?}");
    }
    for wrong in [
        "for=unknown",
        "for=_hidden",
        "proto=https",
        "for=192.0.2.1, proto=https",
        "for=\"_000000007F2F367E:60138\"",
        "for=192.0.2.1, for=",
        "for=192.0.2.1, for=192.0.2.2;for=192.0.2.3",
        "192.0.2.1",
        "for=192.0.2.1, for=\"[fe80::1%eth0]\"",
    ] {
        assert_eq!(from_rfc(&[wrong]), None, "{wrong:?}");
    }
}

#[test]
fn elements_before_the_client_are_ignored() {
    assert_eq!(from_xff(&["<script>, 192.0.2.1"]), Some(ip("192.0.2.1")));
    assert_eq!(from_rfc(&["for=unknown, for=192.0.2.1"]), Some(ip("192.0.2.1")));
}

#[test]
fn forms_of_common_proxies_are_read() {
    for (line, client) in [
        ("proto=http;for=192.0.2.1", "192.0.2.1"),
        ("host=\"a.example\";by=_haproxy;for=\"[2001:db8::7]:10\"", "2001:db8::7"),
        ("for=192.0.2.1;host=a.example:8443;proto=https;proto-version=", "192.0.2.1"),
        ("for=2001:db8::7;host=a.example;proto=https", "2001:db8::7"),
    ] {
        assert_eq!(from_rfc(&[line]), Some(ip(client)), "{line}");
    }
    assert_eq!(from_xff(&["203.0.113.5,192.0.2.1:8080"]), Some(ip("192.0.2.1")));
}

#[test]
fn client_cannot_change_the_address_that_a_proxy_appends() {
    let long =
        [",".repeat(ADDRESSES_MAX), "for=a,".repeat(ADDRESSES_MAX), "a".repeat(ADDRESS_LIST_BYTES_MAX)];
    let malformed = ["for=\"", "for=192.0.2.66;by=\"", "for=\"\\", "\"", "for=a;for=b", "\u{e9}", ""];
    for own in malformed.into_iter().chain(long.iter().map(String::as_str)) {
        for (name, rule, appended, client) in [
            ("forwarded", rfc(), "for=192.0.2.1", "192.0.2.1"),
            ("forwarded", rfc(), "for=\"[2001:db8::7]\", for=10.1.1.1", "2001:db8::7"),
            ("x-forwarded-for", xff(), "192.0.2.1, 10.1.1.1", "192.0.2.1"),
        ] {
            let joined = format!("{own}, {appended}");
            for lines in [vec![(name, joined.as_str())], vec![(name, own), (name, appended)]] {
                assert_eq!(client_address(&map(&lines), ip(PROXY), &rule), Some(ip(client)), "{lines:?}");
                let sent = forwarded(&lines, &rule, PROXY);
                assert_eq!(forwarded_client_address(&sent, &rule), Some(ip(client)), "{lines:?}");
            }
        }
    }
}

#[test]
fn ipv4_mapped_addresses_are_converted_to_ipv4() {
    assert_eq!(client_address(&Headers::new(), ip("::ffff:198.51.100.9"), &xff()), Some(ip(STRANGER)));
    let headers = map(&[("x-forwarded-for", "::ffff:192.0.2.1, ::ffff:10.1.1.1")]);
    assert_eq!(client_address(&headers, ip("::ffff:10.0.0.1"), &xff()), Some(ip("192.0.2.1")));
}

#[test]
fn last_line_of_a_header_for_a_single_address_must_contain_exactly_one() {
    let read = |lines: &[(&'static str, &str)]| client_address(&map(lines), ip(PROXY), &single());
    assert_eq!(read(&[("x-real-ip", " 192.0.2.1 ")]), Some(ip("192.0.2.1")));
    assert_eq!(read(&[("x-real-ip", "10.9.9.9")]), Some(ip("10.9.9.9")));
    assert_eq!(read(&[("x-real-ip", "192.0.2.1, 192.0.2.2")]), None);
    let added = [("x-real-ip", "192.0.2.66"), ("x-real-ip", "192.0.2.1")];
    assert_eq!(read(&added), Some(ip("192.0.2.1")));
    assert_eq!(forwarded(&added, &single(), PROXY), map(&added[1..]));
}

#[test]
fn limits_are_exact() {
    let is_forwarded = |list: &str| {
        let sent = forwarded(&[("x-forwarded-for", list)], &xff(), PROXY);
        sent.get("x-forwarded-for").unwrap().len() > list.len()
    };
    let list = |count: usize| vec!["10.1.1.1"; count].join(",");
    assert!(is_forwarded(&list(ADDRESSES_MAX)));
    assert!(!is_forwarded(&list(ADDRESSES_MAX + 1)));
    let padded = |bytes: usize| format!("{},192.0.2.1", "a".repeat(bytes - ",192.0.2.1".len()));
    assert!(is_forwarded(&padded(ADDRESS_LIST_BYTES_MAX)));
    assert!(!is_forwarded(&padded(ADDRESS_LIST_BYTES_MAX + 1)));
}

#[test]
fn trusted_proxy_without_an_address_hides_its_client_unless_the_request_is_its_own() {
    let is_hidden = |lines: &[(&'static str, &str)], rule: &ClientAddressRule| {
        let headers = map(lines);
        is_client_hidden(&headers, client_address(&headers, ip(PROXY), rule), ip(PROXY), rule)
    };
    let custom = || rule(ClientAddressHeader::Single(HeaderName::from_static("x-visitor")));
    assert!(is_hidden(&[("forwarded", "for=_hidden")], &rfc()));
    assert!(is_hidden(&[("x-forwarded-for", "unknown")], &xff()));
    assert!(is_hidden(&[("x-visitor", "192.0.2.66, 192.0.2.1")], &custom()));
    for rule in [xff(), rfc(), custom()] {
        assert!(is_hidden(&[("x-forwarded-proto", "https")], &rule));
        assert!(!is_hidden(&[("user-agent", "ELB-HealthChecker/2.0")], &rule));
    }
}

#[test]
fn private_address_that_forwards_for_others_is_an_untrusted_proxy() {
    let is_proxy = |lines: &[(&'static str, &str)], rule: &ClientAddressRule, peer: &str| {
        let headers = map(lines);
        let client = client_address(&headers, ip(peer), rule).unwrap();
        is_client_hidden(&headers, Some(client), ip(peer), rule)
    };
    for name in ["x-forwarded-for", "forwarded", "x-real-ip", "x-forwarded-proto", "via"] {
        for peer in ["192.168.0.1", "::ffff:127.0.0.1", "fd00::1"] {
            assert!(is_proxy(&[(name, "x")], &xff(), peer), "{name} from {peer}");
        }
        assert!(!is_proxy(&[(name, "x")], &xff(), STRANGER), "{name}");
    }
    assert!(!is_proxy(&[("accept", "*/*")], &xff(), "192.168.0.1"));

    let chain = [("x-forwarded-for", "192.0.2.1, 192.168.0.1, 10.1.1.1")];
    assert!(is_proxy(&chain, &xff(), PROXY));
    assert!(!is_proxy(&chain, &rule(ClientAddressHeader::None), PROXY));
    assert!(!is_proxy(&[("x-forwarded-for", "192.168.0.1, 10.1.1.1")], &xff(), PROXY));
    assert!(is_proxy(&[("forwarded", "for=192.0.2.1, for=192.168.0.1")], &rfc(), PROXY));
    assert!(!is_proxy(&[("forwarded", "for=192.168.0.1")], &rfc(), PROXY));
}

// --- forwarding ---

#[test]
fn headers_of_untrusted_peers_are_replaced_by_the_peer_address() {
    let lines = [
        ("x-forwarded-for", "192.0.2.1"),
        ("x-forwarded-for", "192.0.2.2"),
        ("forwarded", "for=192.0.2.1"),
        ("accept", "*/*"),
    ];
    let expected_with = |name, value| map(&[("accept", "*/*"), (name, value)]);
    assert_eq!(forwarded(&lines, &xff(), STRANGER), expected_with("x-forwarded-for", STRANGER));
    assert_eq!(forwarded(&lines, &rfc(), STRANGER), expected_with("forwarded", "for=198.51.100.9"));
    assert_eq!(forwarded(&lines, &rfc(), "2001:db8::7"), expected_with("forwarded", "for=\"[2001:db8::7]\""));
    assert_eq!(forwarded(&lines, &single(), STRANGER), expected_with("x-real-ip", STRANGER));
}

#[test]
fn trusted_list_is_forwarded_in_one_line_with_the_peer_appended() {
    let lines = [("x-forwarded-for", "203.0.113.5"), ("x-forwarded-for", "192.0.2.1, 10.1.1.1")];
    assert_eq!(
        forwarded(&lines, &xff(), PROXY),
        map(&[("x-forwarded-for", "203.0.113.5, 192.0.2.1, 10.1.1.1, 10.0.0.1")])
    );
    let lines = [("forwarded", "for=192.0.2.1;proto=https")];
    let sent = forwarded(&lines, &rfc(), "2001:db8:ffff::1");
    assert_eq!(sent, map(&[("forwarded", "for=192.0.2.1;proto=https, for=\"[2001:db8:ffff::1]\"")]));
}

#[test]
fn trusted_single_address_is_forwarded_unchanged_or_removed() {
    assert_eq!(
        forwarded(&[("x-real-ip", "192.0.2.1")], &single(), PROXY),
        map(&[("x-real-ip", "192.0.2.1")])
    );
    assert_eq!(forwarded(&[("x-real-ip", "rubbish")], &single(), PROXY), Headers::new());
    assert_eq!(forwarded(&[("x-forwarded-for", "192.0.2.1")], &single(), PROXY), Headers::new());
}

#[test]
fn next_proxy_does_not_mistake_a_trusted_proxy_for_the_client() {
    let long = vec!["unknown"; ADDRESSES_MAX + 1].join(",");
    for lines in [vec![], vec![("x-forwarded-for", &long[..])]] {
        let sent = forwarded(&lines, &xff(), PROXY);
        assert_eq!(sent, map(&[("x-forwarded-for", "unknown, 10.0.0.1")]));
        assert_eq!(client_address(&sent, ip("10.7.7.7"), &xff()), None);
    }
    for lines in [vec![], vec![("forwarded", "for=\"")]] {
        let sent = forwarded(&lines, &rfc(), PROXY);
        assert_eq!(sent, map(&[("forwarded", "for=unknown, for=10.0.0.1")]));
        assert_eq!(client_address(&sent, ip("10.7.7.7"), &rfc()), None);
    }
}

#[test]
fn backends_get_the_peer_address_if_no_header_is_configured() {
    let none = rule(ClientAddressHeader::None);
    let sent = forwarded(&[("x-forwarded-for", "192.0.2.1"), ("x-real-ip", "192.0.2.1")], &none, PROXY);
    assert_eq!(sent, map(&[("x-forwarded-for", PROXY)]));
}

#[test]
fn other_headers_with_client_addresses_are_removed() {
    for name in [
        "forwarded",
        "x-real-ip",
        "true-client-ip",
        "cf-connecting-ip",
        "x-client-ip",
        "x-cluster-client-ip",
        "fastly-client-ip",
        "x_forwarded_for",
        "x-forwarded_for",
        "true_client_ip",
    ] {
        for (peer, expected) in [(PROXY, "192.0.2.2, 10.0.0.1"), (STRANGER, STRANGER)] {
            let sent = forwarded(&[(name, "192.0.2.1"), ("x-forwarded-for", "192.0.2.2")], &xff(), peer);
            assert_eq!(sent, map(&[("x-forwarded-for", expected)]), "{name} from {peer}");
        }
    }
}

#[test]
fn proxy_is_trusted_only_for_the_scheme_and_the_stated_headers() {
    let names = [
        "x-forwarded-proto",
        "x-forwarded-host",
        "x-forwarded-prefix",
        "x-forwarded-port",
        "x-forwarded-ssl",
        "x-forwarded-uri",
        "x_forwarded_proto",
        "x_forwarded_host",
    ];
    let kept = |rule: &ClientAddressRule, peer: &str| {
        let sent = forwarded(&names.map(|name| (name, "x")), rule, peer);
        names.into_iter().filter(|name| sent.contains(name)).collect::<Vec<_>>()
    };
    let with_host =
        ClientAddressRule { trusted_headers: vec![HeaderName::from_static("x-forwarded-host")], ..xff() };
    assert_eq!(kept(&xff(), PROXY), ["x-forwarded-proto"]);
    assert_eq!(kept(&with_host, PROXY), ["x-forwarded-proto", "x-forwarded-host"]);
    assert!(kept(&with_host, STRANGER).is_empty());
}

#[test]
fn forwarded_keeps_only_addresses_and_schemes_unless_it_is_stated() {
    let list = "host=evil.example;proto=\"a;host=b\", for=192.0.2.1;proto=https;by=c";
    let expected = "for=unknown, for=192.0.2.1;proto=https, for=10.0.0.1";
    assert_eq!(forwarded(&[("forwarded", list)], &rfc(), PROXY), map(&[("forwarded", expected)]));
    let stated = ClientAddressRule { trusted_headers: vec![HeaderName::from_static("forwarded")], ..rfc() };
    let whole = format!("{list}, for=10.0.0.1");
    assert_eq!(forwarded(&[("forwarded", list)], &stated, PROXY), map(&[("forwarded", whole.as_str())]));
}

proptest! {
    #[test]
    fn next_proxy_determines_the_same_client(
        front in prop::collection::vec("[ -+\\--~]{0,12}", 0..4),
        client in prop_oneof![any::<[u8; 2]>().prop_map(|[a, b]| IpAddr::from([192, 0, a, b])),
            any::<u16>().prop_map(|end| IpAddr::from([0x2001, 0xdb8, 0, 0, 0, 0, 0, end]))],
        proxies in prop::collection::vec(any::<u16>(), 0..5),
    ) {
        // An untrusted client behind trusted proxies, after arbitrary text that the client has sent.
        let proxies = proxies.iter().map(|proxy| IpAddr::from([10, 1, (proxy >> 8) as u8, *proxy as u8]));
        let mut list: Vec<String> = front;
        list.push(client.to_string());
        list.extend(proxies.map(|proxy| proxy.to_string()));
        let mut headers = map(&[("x-forwarded-for", &list.join(", "))]);
        prop_assert_eq!(client_address(&headers, ip(PROXY), &xff()), Some(client));
        // For the next proxy, this node is one more trusted hop.
        forward_client_address(&mut headers, &xff(), ip(PROXY));
        prop_assert_eq!(client_address(&headers, ip("10.7.7.7"), &xff()), Some(client));
        prop_assert_eq!(headers.get_all("x-forwarded-for").count(), 1);
    }

    #[test]
    fn arbitrary_headers_do_not_panic_and_are_not_forwarded_from_untrusted_peers(
        lines in prop::collection::vec(("(x-forwarded-for|forwarded|x-real-ip|x_real_ip|true-client-ip)", "[ -~]{0,60}"), 0..6),
        trusted in any::<bool>(),
    ) {
        let mut headers = Headers::new();
        for (name, value) in &lines {
            headers.append(name, value);
        }
        let peer = ip(if trusted { PROXY } else { STRANGER });
        for rule in [xff(), rfc(), single(), rule(ClientAddressHeader::None)] {
            let known = client_address(&headers, peer, &rule);
            let mut sent = headers.clone();
            forward_client_address(&mut sent, &rule, peer);
            prop_assert!(sent.len() <= 1);
            if trusted && rule.header != ClientAddressHeader::None {
                prop_assert_eq!(client_address(&sent, ip("10.7.7.7"), &rule), known);
            }
            if !trusted {
                prop_assert_eq!(known, Some(peer));
                prop_assert_eq!(sent.len(), 1);
                let value = str::from_utf8(sent.iter().next().unwrap().1).unwrap();
                prop_assert_eq!(value.strip_prefix("for=").unwrap_or(value), STRANGER);
            }
        }
    }
}

#[test]
fn proxy_address_is_forwarded_if_it_does_not_identify_the_client() {
    for (rule, lines) in [(xff(), &[][..]), (xff(), &[("x-forwarded-for", "unknown")]), (rfc(), &[])] {
        let sent = forwarded(lines, &rule, PROXY);
        assert_eq!(forwarded_client_address(&sent, &rule), None);
        assert_eq!(forwarded_peer_address(&sent, &rule), Some(ip(PROXY)));
    }
    let none = rule(ClientAddressHeader::None);
    assert_eq!(forwarded_peer_address(&forwarded(&[], &none, STRANGER), &none), Some(ip(STRANGER)));
}

#[test]
fn client_is_found_in_the_longest_list_after_the_edge_has_appended_a_proxy() {
    let elements = |first: &str, next: &str| [vec![first], vec![next; ADDRESSES_MAX - 1]].concat().join(", ");
    for (name, list, rule) in [
        ("x-forwarded-for", elements("192.0.2.1", "10.1.1.1"), xff()),
        ("forwarded", elements("for=192.0.2.1", "for=10.1.1.1"), rfc()),
    ] {
        let sent = forwarded(&[(name, &list)], &rule, PROXY);
        assert_eq!(forwarded_client_address(&sent, &rule), Some(ip("192.0.2.1")), "{name}");
        assert_eq!(forwarded_peer_address(&sent, &rule), Some(ip(PROXY)), "{name}");
    }
}

#[test]
fn empty_elements_of_forwarded_are_ignored() {
    for lines in [
        &["for=192.0.2.1,"][..],
        &[", for=192.0.2.1"],
        &["for=203.0.113.5, , for=192.0.2.1"],
        &["", "for=192.0.2.1"],
    ] {
        assert_eq!(from_rfc(lines), Some(ip("192.0.2.1")), "{lines:?}");
    }
    assert_eq!(from_rfc(&[",", ""]), None);
}
