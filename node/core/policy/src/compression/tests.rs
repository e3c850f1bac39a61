//! Tests of which responses are compressed, and of their headers.

use super::*;

fn headers(text: &str) -> Headers {
    let mut headers = Headers::new();
    text.split('|')
        .filter_map(|line| line.split_once(": "))
        .for_each(|(name, value)| headers.append(name, value));
    headers
}

/// Returns the headers that the client gets.
fn negotiated(request: &str, status: u16, response: &str) -> String {
    let settings = Compression::default();
    let mut response = headers(response);
    let was_encoded = response.get("content-encoding") == Some(b"br");
    let request = headers(request);
    let negotiation = Negotiation::new(&settings, &request);
    let encoding = negotiation.apply(&settings, StatusCode::from_u16(status).unwrap(), &mut response, None);
    if !was_encoded {
        assert_eq!(encoding.map(|encoding| encoding.name().as_bytes()), response.get("content-encoding"));
    }
    let line = |(name, value): (&[u8], &[u8])| String::from_utf8([name, b": ", value].concat()).unwrap();
    response.iter().map(line).collect::<Vec<_>>().join("|")
}

#[test]
fn compressed_response_loses_the_headers_about_its_bytes() {
    let response = "content-type: Text/HTML ; charset=utf-8|content-length: 1024|etag: \"v1\"|accept-ranges: bytes|\
                    content-digest: a|repr-digest: b|digest: c|content-md5: d|vary: Origin|vary: Cookie";
    let expected = "content-type: Text/HTML ; charset=utf-8|etag: \"v1-graticule-gzip\"|\
                    vary: Origin, Cookie, Accept-Encoding|content-encoding: gzip";
    for status in [200, 201, 404, 500] {
        assert_eq!(negotiated(GZIP, status, response), expected);
    }
}

#[test]
fn weak_etag_is_kept_and_malformed_one_is_removed() {
    assert!(negotiated(GZIP, 200, "content-type: text/css|etag: W/\"v1\"").contains("|etag: W/\"v1\"|"));
    assert!(!negotiated(GZIP, 200, "content-type: text/css|etag: v1").contains("etag"));
}

#[test]
fn uncompressed_variant_only_gets_vary() {
    let response = "content-type: text/css|content-length: 5000|etag: \"v1\"|accept-ranges: bytes";
    for (request, status) in
        [("", 200), ("accept-encoding: gzip|cache-control: no-transform", 200), (GZIP, 206)]
    {
        assert_eq!(negotiated(request, status, response), format!("{response}|{VARY}"));
    }
    let ranges = "content-type: multipart/byteranges; boundary=a";
    assert_eq!(negotiated(GZIP, 206, ranges), format!("{ranges}|{VARY}"));
    let unsatisfiable = "content-type: text/html|content-range: bytes */9";
    assert_eq!(negotiated(GZIP, 416, unsatisfiable), format!("{unsatisfiable}|{VARY}"));
}

#[test]
fn vary_is_not_repeated() {
    for response in ["content-type: text/css|vary: *", "content-type: text/css|vary: origin, accept-encoding"]
    {
        assert_eq!(negotiated("", 200, response), response);
    }
}

#[test]
fn excluded_responses_are_unchanged() {
    for (status, response) in [
        (200, "etag: \"v1\""),
        (200, "content-type: image/png"),
        (200, "content-type: text/Event-Stream; charset=utf-8"),
        (200, "content-type: application/grpc+json"),
        (200, "content-type: application/grpc-web+json"),
        (200, "content-type: text/css|content-length: 1023"),
        (200, "content-type: text/css|content-encoding: br"),
        (200, "content-type: text/css|cache-control: public|cache-control: max-age=1, No-Transform"),
        (200, "content-type: text/css|signature-input: sig=(\"content-digest\")"),
        (101, "content-type: text/css"),
        (204, "content-type: text/css"),
        (205, "content-type: text/css"),
        (304, "content-type: image/png|etag: \"v1\""),
        (304, "cache-control: no-transform|etag: \"v1\""),
    ] {
        assert_eq!(negotiated(GZIP, status, response), response);
    }
}

#[test]
fn length_of_the_body_counts_without_content_length() {
    let settings = Compression::default();
    let request = headers(GZIP);
    let negotiation = Negotiation::new(&settings, &request);
    let apply =
        |bytes| negotiation.apply(&settings, StatusCode::OK, &mut headers("content-type: text/css"), bytes);
    assert_eq!([Some(0), Some(1_024), None].map(apply), [None, Some(Encoding::Gzip), Some(Encoding::Gzip)]);
}

#[test]
fn not_modified_has_the_etag_of_the_variant_that_the_client_holds() {
    let response = "etag: \"v1\"|content-length: 5000";
    for (accepted, held, expected) in [
        ("gzip", "\"v1-graticule-gzip\"", Some("gzip")),
        ("gzip", "W/\"v1-graticule-gzip\"", Some("gzip")),
        ("gzip, br", "\"v0-graticule-br\", \"v1-graticule-gzip\"", Some("gzip")),
        ("gzip, br", "\"v1-graticule-gzip\", \"v1-graticule-br\"", Some("br")),
        ("gzip", "W/\"v1\"", Some("gzip")),
        ("gzip", "\"v1\"", None),
        ("identity", "\"v1-graticule-gzip\"", None),
        ("identity", "W/\"v1\"", None),
    ] {
        let expected = expected.map_or(response.to_owned(), |name| format!("etag: \"v1-graticule-{name}\""));
        let request = format!("accept-encoding: {accepted}|if-none-match: {held}");
        assert_eq!(negotiated(&request, 304, response), format!("{expected}|{VARY}"), "{request}");
    }
}

fn restored(request: &str) -> Headers {
    let mut request = headers(request);
    restore_entity_tags(&mut request);
    request
}

#[test]
fn preconditions_get_the_tags_of_the_backend() {
    for name in ["if-match", "if-none-match", "if"] {
        for (sent, expected) in [
            ("\"v1-graticule-zstd\"", "\"v1\""),
            ("\"a,b-graticule-br\", \"c\",W/\"-graticule-gzip\"", "\"a,b\", \"c\",W/\"\""),
            ("</a> ([\"v1-graticule-gzip\"])", "</a> ([\"v1\"])"),
            ("\"v1-gzip\", W/\"v1\", \"v1-graticule-lzma\"", "\"v1-gzip\", W/\"v1\", \"v1-graticule-lzma\""),
            ("*", "*"),
        ] {
            assert_eq!(
                restored(&format!("{name}: \"v0\"|{name}: {sent}")),
                headers(&format!("{name}: \"v0\"|{name}: {expected}"))
            );
        }
    }
}

#[test]
fn compressed_response_is_not_continued_with_a_range() {
    assert_eq!(restored("range: bytes=9-|if-range: \"v1-graticule-gzip\""), Headers::new());
    assert_eq!(restored("range: bytes=9-|if-match: \"v1-graticule-gzip\""), headers("if-match: \"v1\""));
    let uncompressed = "range: bytes=9-|if-range: \"v1\"|if-match: \"v1\"";
    assert_eq!(restored(uncompressed), headers(uncompressed));
}

const GZIP: &str = "accept-encoding: gzip";
const VARY: &str = "vary: Accept-Encoding";
