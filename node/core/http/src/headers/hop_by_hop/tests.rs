//! Tests of the headers that are removed, and of those that cannot be.

use proptest::prelude::*;

use super::*;

fn map(lines: &[(&str, &str)]) -> Headers {
    lines.iter().copied().collect()
}

fn stripped(lines: &[(&str, &str)]) -> Headers {
    let mut headers = map(lines);
    strip_hop_by_hop(&mut headers, false);
    headers
}

#[test]
fn only_a_single_chunked_coding_is_supported() {
    for known in [&[][..], &[("Transfer-Encoding", "chunked")], &[("Transfer-Encoding", " Chunked ")]] {
        assert!(!has_unsupported_coding(&map(known)), "{known:?}");
    }
    for value in ["gzip, chunked", "gzip", "identity", "chunked, chunked", "chunked;q=1", "", "chunked,"] {
        assert!(has_unsupported_coding(&map(&[("Transfer-Encoding", value)])), "{value}");
    }
    let twice = [("Transfer-Encoding", "chunked"), ("Transfer-Encoding", "chunked")];
    assert!(has_unsupported_coding(&map(&twice)));
}

#[test]
fn content_length_together_with_a_transfer_coding_is_detected() {
    let length = ("Content-Length", "3");
    let coding = ("Transfer-Encoding", "chunked");
    assert!(has_ambiguous_length(&map(&[length, coding])));
    for one in [&[][..], &[length], &[coding]] {
        assert!(!has_ambiguous_length(&map(one)), "{one:?}");
    }
}

#[test]
fn hop_by_hop_headers_are_removed() {
    let remaining = stripped(&[
        ("Connection", "close"),
        ("Keep-Alive", "timeout=5"),
        ("Proxy-Connection", "keep-alive"),
        ("Proxy-Authorization", "Basic eDp5"),
        ("Proxy-Authenticate", "Basic"),
        ("Transfer-Encoding", "chunked"),
        ("Upgrade", "websocket"),
        ("HTTP2-Settings", "AAMAAABkAAQAAP__"),
        // Backends that do not distinguish `_` from `-` would interpret them as the headers above.
        ("transfer_encoding", "chunked"),
        ("proxy_authorization", "Basic eDp5"),
        ("Accept", "*/*"),
        ("Trailer", "x-sum"),
    ]);
    assert_eq!(remaining, map(&[("accept", "*/*"), ("trailer", "x-sum")]));
}

#[test]
fn headers_nominated_in_any_connection_line_are_removed() {
    let remaining = stripped(&[
        ("connection", "X-One , close"),
        ("connection", ",,x-two"),
        ("x-one", "1"),
        ("x-one", "again"),
        ("x-two", "2"),
        ("x-three", "3"),
    ]);
    assert_eq!(remaining, map(&[("x-three", "3")]));
}

#[test]
fn protected_headers_cannot_be_nominated_for_removal() {
    let relied_on = [
        ("host", "a.example"),
        ("content-length", "5"),
        ("authorization", "Bearer x"),
        ("cookie", "a=b"),
        ("x-forwarded-for", "192.0.2.1"),
        ("x-forwarded-proto", "https"),
        ("forwarded", "for=192.0.2.1"),
        ("x-real-ip", "192.0.2.1"),
        ("via", "1.1 a"),
        ("traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"),
        ("x-request-id", "1"),
    ];
    for (name, value) in relied_on {
        let remaining = stripped(&[(name, value), ("connection", name)]);
        assert_eq!(remaining, map(&[(name, value)]), "{name}");
    }
}

#[test]
fn te_keeps_only_trailers() {
    assert_eq!(stripped(&[("te", "gzip;q=0.5, Trailers")]), map(&[("te", "trailers")]));
    assert_eq!(stripped(&[("te", "gzip"), ("connection", "te")]), Headers::new());
    assert_eq!(stripped(&[("te", "trailers"), ("connection", "te")]), map(&[("te", "trailers")]));
}

#[test]
fn upgrade_header_is_kept_if_the_upgrade_is_forwarded() {
    let mut headers = map(&[("connection", "Upgrade"), ("upgrade", "websocket")]);
    assert!(has_forwardable_upgrade(&headers));
    strip_hop_by_hop(&mut headers, true);
    assert_eq!(headers, map(&[("upgrade", "websocket")]));
}

#[test]
fn upgrades_that_would_hide_requests_are_ignored() {
    for hidden in ["h2c", "H2C", "h2", "TLS/1.0", "HTTP/2.0", "websocket, h2c", ""] {
        let headers = map(&[("connection", "upgrade, http2-settings"), ("upgrade", hidden)]);
        assert!(!has_forwardable_upgrade(&headers), "{hidden}");
    }
    assert!(!has_forwardable_upgrade(&map(&[("upgrade", "websocket")])));
    assert!(!has_forwardable_upgrade(&map(&[("connection", "upgrade")])));
}

#[test]
fn number_of_nominations_is_limited() {
    let mut names: Vec<String> = (0..NOMINATIONS_MAX).map(|at| format!("y-{at}")).collect();
    names[NOMINATIONS_MAX - 1] = "x-last".into();
    names.push("x-over".into());
    let remaining = stripped(&[("connection", &names.join(",")), ("x-last", "1"), ("x-over", "1")]);
    assert_eq!(remaining, map(&[("x-over", "1")]));
}

#[test]
fn trailers_carry_no_length_route_or_credential() {
    let mut trailers = map(&[
        ("x-checksum", "1"),
        ("grpc-status", "0"),
        ("server-timing", "a"),
        ("content-length", "5"),
        ("transfer-encoding", "chunked"),
        ("host", "b.example"),
        ("authorization", "x"),
        ("set-cookie", "a=b"),
        ("x-forwarded-for", "192.0.2.1"),
        ("trailer", "x"),
        ("te", "trailers"),
    ]);
    strip_trailers(&mut trailers);
    assert_eq!(trailers, map(&[("x-checksum", "1"), ("grpc-status", "0"), ("server-timing", "a")]));
}

proptest! {
    #[test]
    fn stripped_headers_stay_unchanged(
        lines in prop::collection::vec(("(connection|te|upgrade|keep-alive|x-[ab]|cookie|trailer)", "[ -~]{0,20}"), 0..8),
    ) {
        let lines: Vec<(&str, &str)> = lines.iter().map(|(name, value)| (&name[..], &value[..])).collect();
        let once = stripped(&lines);
        let mut twice = once.clone();
        strip_hop_by_hop(&mut twice, false);
        prop_assert_eq!(twice, once);
    }
}
