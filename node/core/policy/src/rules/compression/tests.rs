//! Tests of which responses are compressed, and of their headers.

use graticule_node_reader::source::Source;

use super::*;
use crate::document::testing::{errors, loaded, tenant};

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

#[test]
fn patterns_match_whole_types_and_ignore_case() {
    for (pattern, included, excluded) in [
        ("Text/HTML", "text/Html", ["text/html5", "text/htm"]),
        ("text/*", "TEXT/css", ["text/", "texts/css"]),
        ("application/*+json", "application/problem+JSON", ["application/json", "image/a+json"]),
    ] {
        let parsed: MediaTypePattern = pattern.parse().unwrap();
        assert_eq!(parsed.to_string(), pattern.to_ascii_lowercase());
        assert!(parsed.matches(included.as_bytes()), "{included}");
        assert!(!excluded.iter().any(|other| parsed.matches(other.as_bytes())), "{pattern}");
    }
}

#[test]
fn malformed_patterns_are_rejected() {
    for text in ["", "text", "text/", "*/*", "text/h*", "text/*ml", "text/*+", "text/html; charset=utf-8"] {
        assert!(text.parse::<MediaTypePattern>().is_err(), "{text}");
    }
}

#[test]
fn default_tables_are_consistent() {
    assert_eq!(Compression::default().content_types.len(), CONTENT_TYPES.len());
    assert!(Encoding::NAMES.iter().all(|(name, encoding)| encoding.name() == *name));
}

fn source(keys: &str) -> [Source; 1] {
    let mut source = tenant("a", "allow = [\"any\"]");
    source.text = format!("{keys}\n{}", String::from_utf8_lossy(&source.text)).into();
    [source]
}

#[test]
fn routes_inherit_replace_or_disable_it() {
    let loaded = loaded(&source(
        r#"compression = true
            route = [
                { path_prefix = "/health", access = "anyone" },
                { path_prefix = "/account", compression = false },
                { path_prefix = "/csv", compression = { encodings = ["gzip", "br"], content_types = ["text/csv"], body_bytes_min = 1 } },
            ]"#,
    ));
    let gate = loaded.policy.tenants[0].gate.as_deref().unwrap();
    let at = |path| gate.compression(&gate.match_routes(path)).cloned();
    assert_eq!([at("/"), at("/health")], [Some(Compression::default()), Some(Compression::default())]);
    assert_eq!([at("/account/keys"), at("/Account")], [None, None]);
    let encodings = vec![Encoding::Gzip, Encoding::Brotli];
    let content_types = vec!["text/csv".parse().unwrap()];
    assert_eq!(at("/csv"), Some(Compression { encodings, content_types, body_bytes_min: 1 }));
}

#[test]
fn invalid_settings_are_reported_at_their_position() {
    for (value, expected) in [
        ("\"gzip\"", "1:15: error: expected true, false or a table"),
        ("{ encodings = [] }", "1:29: error: expected at least one item"),
        ("{ encodings = [\"deflate\"] }", "1:30: error: expected one of"),
        ("{ content_types = [\"*/*\"] }", "1:34: error: expected a media type"),
        ("{ content_types = [\"text/event-stream\"] }", "1:34: error: event streams"),
        ("{ body_bytes_min = 0 }", "1:34: error: expected an integer from 1"),
    ] {
        let found = errors(&source(&format!("compression = {value}")));
        assert!(found.contains(expected), "{found}");
    }
}
