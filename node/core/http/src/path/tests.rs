//! Equivalent paths have the same normalized form, and ambiguous paths have one for each interpretation.

use proptest::prelude::*;

use super::*;
use crate::path_prefix::PathPrefix;

fn formed(path: &str) -> String {
    read(path).unwrap_or_else(|_| panic!("`{path}` is refused")).path.into_owned()
}

/// Returns all normalized forms of a path, beginning with the one that rules match.
fn forms(path: &str) -> Vec<String> {
    let readings = read(path).unwrap_or_else(|_| panic!("`{path}` is refused"));
    std::iter::once(readings.path.into_owned()).chain(readings.alternatives).collect()
}

#[test]
fn normalized_path_is_borrowed() {
    for path in [
        "/",
        "/a",
        "/a/",
        "/a/b.c",
        "/.well-known/x",
        "/...",
        "/a:b@c!$&'()*+,=~_-",
        "/a?b#c{d}",
        "/a%20b%25/%C3%A4",
    ] {
        let readings = read(path).unwrap();
        assert!(matches!(readings.path, Cow::Borrowed(same) if same == path), "{path}");
        assert!(readings.alternatives.is_empty(), "{path}");
    }
}

#[test]
fn equivalent_paths_have_the_same_form() {
    for path in [
        "/%65u-only/x",
        "//eu-only/x",
        "/eu-only%2fx",
        "/eu-only%2Fx",
        "/%2feu-only///x",
        "/eu%2Donly/x",
        "/eu-only;v=1/x",
        "/;a/eu-only/x;b=%41",
        "/eu-only%3Bv/x",
    ] {
        assert_eq!(formed(path), "/eu-only/x", "{path}");
    }
}

#[test]
fn unambiguous_path_has_one_form() {
    for path in ["/eu%2Fx", "//eu/x", "/%65u/x"] {
        assert_eq!(forms(path), ["/eu/x"], "{path}");
    }
}

#[test]
fn semicolon_is_interpreted_as_parameter_and_as_literal() {
    assert_eq!(forms("/eu;v=1/x"), ["/eu/x", "/eu;v=1/x"]);
    assert_eq!(forms("/eu%3Bv/x"), ["/eu/x", "/eu;v/x"]);
    assert_eq!(forms("/sign;to=%2Ftrack"), ["/sign/track", "/sign", "/sign;to=/track"]);
    assert_eq!(forms("/a/;x"), ["/a/", "/a/;x"]);
}

#[test]
fn encoded_backslash_is_interpreted_as_slash_and_as_literal() {
    assert_eq!(forms("/a%5Cb"), ["/a/b", "/a\\b"]);
    assert_eq!(forms("/a%5cb;c").len(), 4);
}

#[test]
fn characters_that_must_be_encoded_have_one_encoding() {
    assert_eq!(formed("/\u{e4}"), "/%C3%A4");
    assert_eq!(formed("/%c3%a4"), "/%C3%A4");
    assert_eq!(formed("/a%20b%7f"), "/a%20b%7F");
    assert_eq!(formed("/%3a%3F%23%7b"), "/:?#{");
    assert_eq!(formed("/%2565u"), "/%2565u", "escapes are decoded once");
}

#[test]
fn trailing_slash_is_kept() {
    assert_eq!(formed("/a//"), "/a/");
    assert_eq!(formed("/a/;x"), "/a/");
    assert_eq!(formed("//"), "/");
    assert_eq!(formed("/;x"), "/");
    assert_eq!(formed("//a"), "/a");
}

#[test]
fn dot_segments_are_interpreted_as_resolved_and_as_literal() {
    assert_eq!(forms("/repo/./Packages"), ["/repo/Packages", "/repo/./Packages"]);
    assert_eq!(forms("/a/%2e"), ["/a/", "/a/."]);
    assert_eq!(forms("/bucket/a/../b"), ["/bucket/b", "/bucket/", "/bucket/a/../b"]);
}

#[test]
fn servers_differ_on_the_segment_that_two_dots_remove() {
    for (path, results) in [("/a/b%2fc/../x", ["/a/b/x", "/a/x"]), ("/a/b//../x", ["/a/x", "/a/b/x"])] {
        assert!(results.iter().all(|result| forms(path).iter().any(|form| form == result)), "{path}");
    }
    assert!(forms("/a/b%2fc/..;/x").iter().any(|form| form == "/a/x"));
}

#[test]
fn path_that_leaves_a_prefix_and_returns_has_a_form_outside() {
    assert!(forms("/api/../api/x").iter().any(|form| form == "/"));
}

#[test]
fn climbing_above_the_root_is_refused() {
    for path in ["/..", "/a/../..", "/%2e%2e/a", "/a%2fb/../../x", "//../a", "/a/..;/..;/b"] {
        assert_eq!(read(path), Err(Reason::BadRequest), "{path}");
    }
}

#[test]
fn length_of_a_path_with_dot_segments_is_limited() {
    let of_length = |bytes: usize| format!("/./{}", "a".repeat(bytes - 3));
    assert!(read(&of_length(4_096)).is_ok());
    assert_eq!(read(&of_length(4_097)), Err(Reason::BadRequest));
}

#[test]
fn dot_segments_are_found_in_every_encoding() {
    for path in [
        "/public/../eu-only",
        "/public/%2e%2E/eu-only",
        "/public/.%2e/eu-only",
        "/public/..;/eu-only",
        "/public/..%3bx/eu-only",
        "/public%2f..%2feu-only",
        "/public%5c..%5ceu-only",
        "/public/..%5ceu-only",
        "/public;x=%2f..%2feu-only",
        "/public;/..;/eu-only",
    ] {
        let Ok(readings) = read(path) else { continue };
        assert_eq!(readings.path, "/eu-only", "{path}");
        assert!(has_dot_segments(&readings.alternatives), "{path}");
    }
}

#[test]
fn malformed_paths_are_refused() {
    for path in ["/%", "/%4", "/%zz", "/%u0065", "/%+1", "/a%00", "/a;b=%00", "/a\\b", "a", ""] {
        assert_eq!(read(path), Err(Reason::BadRequest), "{path:?}");
    }
}

#[test]
fn asterisk_of_options_requests_becomes_the_root() {
    assert_eq!(formed("*"), "/");
}

/// How several kinds of backends interpret a path; `None` if they refuse it.
#[expect(clippy::unnecessary_wraps, reason = "all have the same signature, so that they can be listed")]
mod backend {
    /// Static file servers and most frameworks: decode the path, merge slashes, and resolve dot
    /// segments.
    pub(super) fn decoding(path: &str) -> Option<String> {
        Some(resolve(&merged(&unescape(path)?)))
    }

    /// Servlet containers: remove parameters before decoding.
    pub(super) fn servlet(path: &str) -> Option<String> {
        let stripped: Vec<_> = path.split('/').map(|segment| segment.split(';').next().unwrap()).collect();
        decoding(&stripped.join("/"))
    }

    /// Decodes the path first, and then removes parameters.
    pub(super) fn decoding_servlet(path: &str) -> Option<String> {
        let decoded = unescape(path)?;
        let stripped: Vec<_> = decoded.split('/').map(|segment| segment.split(';').next().unwrap()).collect();
        Some(resolve(&merged(&stripped.join("/"))))
    }

    /// Windows: a backslash also separates segments.
    pub(super) fn windows(path: &str) -> Option<String> {
        Some(resolve(&merged(&unescape(path)?.replace('\\', "/"))))
    }

    /// The URL standard: resolves dot segments, including encoded ones, and decodes nothing else.
    pub(super) fn url_standard(path: &str) -> Option<String> {
        Some(resolve(&path.replace("%2e", ".").replace("%2E", ".").replace('\\', "/")))
    }

    /// Decodes each segment by itself.
    pub(super) fn by_segment(path: &str) -> Option<String> {
        let segments: Option<Vec<_>> = merged(path).split('/').map(unescape).collect();
        Some(segments?.join("/"))
    }

    /// Uses the path unchanged.
    pub(super) fn literal(path: &str) -> Option<String> {
        Some(path.to_owned())
    }

    fn unescape(path: &str) -> Option<String> {
        let mut pieces = path.split('%');
        let mut bytes = pieces.next()?.as_bytes().to_vec();
        for piece in pieces {
            bytes.push(u8::from_str_radix(piece.get(..2)?, 16).ok()?);
            bytes.extend_from_slice(&piece.as_bytes()[2..]);
        }
        String::from_utf8(bytes).ok()
    }

    fn merged(path: &str) -> String {
        let mut merged = path.to_owned();
        while merged.contains("//") {
            merged = merged.replace("//", "/");
        }
        merged
    }

    fn resolve(path: &str) -> String {
        let mut segments = Vec::new();
        for segment in path.split('/').skip(1) {
            match segment {
                "." => {}
                ".." => drop(segments.pop()),
                segment => segments.push(segment),
            }
        }
        format!("/{}", segments.join("/"))
    }
}

fn tricky() -> impl Strategy<Value = String> {
    let pieces = [
        "/", "/", "//", "eu", "eu", "deep", "%65u", "e%75", "e%55", "public", "..", "/../", ".", "%2e",
        "%2E", "%2f", "%2F", ";", "%3b", ";x=1", "\\", "%5c", "%", "%25", "%00", "\u{e4}", "a:b", "?", "%20",
    ];
    prop::collection::vec(prop::sample::select(pieces.to_vec()), 0..8)
        .prop_map(|pieces| format!("/{}", pieces.concat()))
}

proptest! {
    #[test]
    fn normalization_is_idempotent(path in prop_oneof![tricky(), "/.{0,40}"]) {
        if let Ok(formed) = read(&path).map(|readings| readings.path.into_owned()) {
            let again = read(&formed).unwrap();
            prop_assert!(matches!(again.path, Cow::Borrowed(same) if same == formed));
            prop_assert!(again.alternatives.is_empty());
        }
    }

    #[test]
    fn any_path_has_a_limited_number_of_forms_of_limited_length(path in ".{0,300}") {
        let forms = if read(&path).is_ok() { forms(&path) } else { Vec::new() };
        prop_assert!(forms.len() <= 1 + ALTERNATIVES_MAX);
        for formed in forms {
            prop_assert!(formed.len() <= path.len().max(1) * 3);
            prop_assert!(formed.starts_with('/'));
            prop_assert!(formed.bytes().all(|byte| byte.is_ascii_graphic()));
        }
    }

    /// Whichever way a backend interprets a forwarded path, the rules for that interpretation were
    /// applied.
    #[test]
    fn path_that_a_backend_interprets_as_a_routes_path_matches_the_route(path in tricky()) {
        let Ok(readings) = read(&path) else { return Ok(()) };
        for prefix in ["/eu", "/eu/deep", "/public/eu"].map(|prefix| PathPrefix::new(prefix).unwrap()) {
            let matched = prefix.matches(&readings.path);
            if readings.alternatives.iter().any(|other| prefix.matches(other) != matched) {
                continue;
            }
            let resolving = [backend::decoding, backend::servlet, backend::decoding_servlet, backend::windows];
            for read in resolving.into_iter().filter_map(|backend| backend(&path)) {
                prop_assert_eq!(prefix.matches(&read), matched, "`{}` as `{}`, {:?}", path, read, prefix);
            }
            let others = [backend::url_standard, backend::by_segment, backend::literal];
            for read in others.into_iter().filter_map(|backend| backend(&path)) {
                prop_assert!(!prefix.matches(&read) || matched, "`{}` as `{}`, {:?}", path, read, prefix);
            }
        }
    }

    #[test]
    fn percent_encoding_of_a_character_does_not_change_the_form(text in "[a-z:@!$&=~{}|]{1,12}", at in any::<u16>()) {
        let encoded: String = text
            .bytes()
            .enumerate()
            .map(|(i, byte)| if at >> i & 1 == 1 { format!("%{byte:02x}") } else { char::from(byte).to_string() })
            .collect();
        prop_assert_eq!(formed(&format!("/{encoded}")), formed(&format!("/{text}")));
    }
}
