//! `respond` and `error_pages`: responses that the gateway gives itself.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_reader::diagnostics::{Diagnostics, listed, shortened};
use graticule_node_reader::table_reader::{Key, Table, entries, key, keys};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{count, duration, mismatch, text};
use http::{StatusCode, Uri};

use super::networks;
use super::reader::GateReader;
use crate::policy::{ErrorPages, FixedResponse, Page, Respond};

pub(super) fn respond(reader: &GateReader<'_>, node: &Node) -> Option<Respond> {
    let diagnostics = reader.diagnostics;
    let table = Table::open(diagnostics, node, KEYS)?;
    if let Some(second) = ["redirect", "file", "body"].into_iter().filter_map(|key| table.entry(key)).nth(1) {
        diagnostics.error(second.location, "expected only one of `redirect`, `file` and `body`");
    }
    let retry_after =
        table.optional("retry_after", duration(Duration::from_secs(1)..=Duration::from_hours(24 * 7)));
    let except = table.or("except", Vec::new(), |_, node| networks::lists(reader, node));
    let is_redirect = table.entry("redirect").is_some();
    let (status, response) =
        if is_redirect { redirect_response(reader, &table)? } else { page_response(reader, &table)? };
    Some(Respond { status, response, retry_after: retry_after.map(|wait| wait.value), except })
}

fn redirect_response(reader: &GateReader<'_>, table: &Table<'_>) -> Option<(StatusCode, FixedResponse)> {
    let target = table.optional("redirect", |_, node| redirect(reader, node));
    let status = table.or("status", StatusCode::TEMPORARY_REDIRECT, redirect_status);
    Some((status, FixedResponse::Redirect(target?.value)))
}

/// Reads a response with `file`, with `body`, or without a body.
fn page_response(reader: &GateReader<'_>, table: &Table<'_>) -> Option<(StatusCode, FixedResponse)> {
    let inline =
        table.optional("body", text).map(|body| Page { content_type: PLAIN_TEXT, body: body.value.into() });
    let page = table.optional("file", |_, node| page(reader, node)).map(|page| page.value).or(inline);
    let status = table.required("status", |diagnostics, node| page_status(diagnostics, node, page.is_some()));
    Some((status?.value, page.map_or(FixedResponse::Empty, FixedResponse::Page)))
}

fn redirect_status(diagnostics: &Diagnostics, node: &Node) -> Option<StatusCode> {
    let Some(status @ (301 | 302 | 303 | 307 | 308)) = node.as_integer() else {
        mismatch(diagnostics, node, "the status of a redirect: 301, 302, 303, 307 or 308");
        return None;
    };
    StatusCode::from_u16(u16::try_from(status).ok()?).ok()
}

fn page_status(diagnostics: &Diagnostics, node: &Node, has_body: bool) -> Option<StatusCode> {
    match count(200..=599_u16)(diagnostics, node)? {
        300..=399 => {
            diagnostics.error_with(node.location, "a redirect needs a target", "add `redirect = \"/new\"`");
        }
        204 | 205 if has_body => diagnostics.error(node.location, "a response with this status has no body"),
        status => return StatusCode::from_u16(status).ok(),
    }
    None
}

/// What people copy from configurations of nginx.
const VARIABLES: [&str; 8] =
    ["$request_uri", "$escaped_request_uri", "$uri", "$scheme", "$host", "$http_host", "$1", "${"];

/// Reads the target of a redirect.
pub(super) fn redirect(reader: &GateReader<'_>, node: &Node) -> Option<Box<str>> {
    let written = text(reader.diagnostics, node)?;
    let is_plain =
        written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') && !written.starts_with("//");
    let is_target = |uri: Uri| written.starts_with('/') || matches!(uri.scheme_str(), Some("http" | "https"));
    if is_plain && written.parse().is_ok_and(is_target) {
        if VARIABLES.iter().any(|variable| written.contains(variable)) {
            let help = "there are no variables; a `sign_in` that ends with `=` gets the requested address";
            reader.diagnostics.warn(node.location, "`$` is sent as it is", help);
        }
        return Some(written.into());
    }
    mismatch(reader.diagnostics, node, "a path such as \"/new\", or a URL such as \"https://new.example/\"");
    None
}

pub(super) fn error_pages(reader: &GateReader<'_>, node: &Node) -> Option<ErrorPages> {
    let mut pages = ErrorPages::default();
    for entry in entries(reader.diagnostics, node)? {
        let (list, number) = match (entry.key.as_str(), entry.key.parse()) {
            ("4xx", _) => (&mut pages.by_class, 4),
            ("5xx", _) => (&mut pages.by_class, 5),
            (key, Ok(status @ 400..=599)) if key.len() == 3 => (&mut pages.by_status, status),
            (key, _) => {
                let message =
                    format!("expected a status from 400 to 599, `4xx` or `5xx`, found `{}`", shortened(key));
                reader.diagnostics.error(entry.location, message);
                continue;
            }
        };
        list.extend(page(reader, &entry.node).map(|page| (number, page)));
    }
    Some(pages)
}

/// Reads the file of a page.
fn page(reader: &GateReader<'_>, node: &Node) -> Option<Page> {
    let content_type = content_type(reader.diagnostics, node)?;
    let named = reader.file(node)?;
    let bytes = named.file.contents.len();
    if bytes > Page::BYTES_MAX {
        let message =
            format!("`{}` has {bytes} bytes; the limit for a page is {}", named.path, Page::BYTES_MAX);
        reader.diagnostics.error_with(node.location, message, "load images and styles from another host");
        return None;
    }
    let body = reader.parse_text(&named, |text, _| Some(Bytes::copy_from_slice(text.as_bytes())))?;
    Some(Page { content_type, body })
}

/// Returns the content type of the file that `node` names. Only known extensions are accepted, so that no private
/// key next to the documents can be published.
fn content_type(diagnostics: &Diagnostics, node: &Node) -> Option<&'static str> {
    let written = text(diagnostics, node)?;
    let extension = written.rsplit_once('.').map_or("", |(_, extension)| extension);
    let found = TYPES.into_iter().find(|(known, _)| known.eq_ignore_ascii_case(extension));
    if found.is_none() {
        let extensions = listed(TYPES.into_iter().map(|(extension, _)| extension));
        mismatch(diagnostics, node, &format!("the path of a file with one of the extensions {extensions}"));
    }
    found.map(|(_, content_type)| content_type)
}

const KEYS: &[Key] = &[key("status", "503"), keys("redirect file body retry_after except")];
const PLAIN_TEXT: &str = "text/plain; charset=utf-8";
/// The content types of pages, by the extension of their file.
const TYPES: [(&str, &str); 5] = [
    ("html", "text/html; charset=utf-8"),
    ("htm", "text/html; charset=utf-8"),
    ("txt", PLAIN_TEXT),
    ("json", "application/json"),
    ("xml", "application/xml"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{Example, assert_accepted, assert_rejected};

    fn with_page(path: &str, contents: impl Into<Vec<u8>>) -> Example {
        Example::new(&format!("error_pages.404 = '{path}'")).file(path, contents)
    }

    fn not_found(example: Example) -> Page {
        example
            .gate()
            .general
            .error_pages
            .as_ref()
            .unwrap()
            .table
            .page(StatusCode::NOT_FOUND)
            .unwrap()
            .clone()
    }

    #[test]
    fn redirect_has_one_of_five_statuses() {
        let redirect = |status| format!("respond = {{ redirect = 'https://b.example', status = {status} }}");
        for status in [301, 302, 303, 307, 308] {
            assert_accepted(&redirect(status));
        }
        for status in [200, 300, 304, 305, 306, 309, 404] {
            assert_rejected(&redirect(status), "the status of a redirect");
        }
    }

    #[test]
    fn other_responses_are_final_and_no_redirects() {
        for status in [200, 299, 400, 599] {
            assert_accepted(&format!("respond.status = {status}"));
        }
        for (status, expected) in
            [(199, "from 200"), (600, "to 599"), (300, "needs a target"), (399, "needs a target")]
        {
            assert_rejected(&format!("respond.status = {status}"), expected);
        }
    }

    /// RFC 9110, sections 15.3.5 and 15.3.6.
    #[test]
    fn statuses_without_content_have_no_body() {
        for status in [204, 205] {
            assert_accepted(&format!("respond.status = {status}"));
            assert_rejected(&format!("respond = {{ status = {status}, body = 'a' }}"), "has no body");
        }
    }

    #[test]
    fn response_has_one_kind_of_contents() {
        for keys in
            ["redirect = '/a', body = 'a'", "redirect = '/a', file = 'a.txt'", "file = 'a.txt', body = 'a'"]
        {
            assert_rejected(&format!("respond = {{ {keys} }}"), "expected only one of");
        }
    }

    #[test]
    fn target_of_a_redirect_is_an_absolute_path_or_a_web_url() {
        for target in ["", "new", "b.example/new", "ftp://b.example/", "javascript:a", "/\\b.example", "/a b"]
        {
            let route = format!("route = [{{ path_prefix = '/old', respond.redirect = '{target}' }}]");
            assert_rejected(&route, "expected a path such as");
        }
    }

    #[test]
    fn content_type_follows_the_last_extension_in_any_case() {
        for (path, expected) in [
            ("a.HTML", "text/html; charset=utf-8"),
            ("a.html.txt", "text/plain; charset=utf-8"),
            ("pages/a.json", "application/json"),
            ("a.xml", "application/xml"),
        ] {
            assert_eq!(not_found(with_page(path, "a")).content_type, expected);
        }
        for path in ["html", "a.html.key", "a.html/key"] {
            assert!(with_page(path, "a").messages().contains("one of the extensions"), "{path}");
        }
    }

    #[test]
    fn page_has_at_most_64_kib() {
        assert_eq!(not_found(with_page("a.txt", vec![b'a'; 65_536])).body.len(), 65_536);
        assert!(with_page("a.txt", vec![b'a'; 65_537]).messages().contains("has 65537 bytes"));
    }

    #[test]
    fn page_is_sent_as_utf_8_without_a_byte_order_mark() {
        let utf16: Vec<u8> = "\u{feff}Gr\u{fc}n".encode_utf16().flat_map(u16::to_be_bytes).collect();
        assert_eq!(not_found(with_page("a.txt", utf16)).body, "Gr\u{fc}n");
        assert_eq!(not_found(with_page("a.txt", "\u{feff}Gr\u{fc}n")).body, "Gr\u{fc}n");
        assert!(with_page("a.txt", *b"Gr\xfcn").messages().contains("`a.txt` has errors"));
    }

    #[test]
    fn error_pages_are_for_client_and_server_errors() {
        let messages = |key: &str| {
            Example::new(&format!("error_pages.'{key}' = 'a.html'")).file("a.html", "a").messages()
        };
        for key in ["400", "599", "4xx", "5xx"] {
            assert_eq!(messages(key), "");
        }
        for key in ["399", "600", "3xx", "40x", "4XX", "0404", "+404"] {
            assert!(messages(key).starts_with("expected a status from 400 to 599"), "{key}");
        }
    }
}
