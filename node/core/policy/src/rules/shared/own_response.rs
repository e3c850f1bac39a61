//! The parts of responses that the gateway gives itself: pages, targets of redirects, and their headers.

use bytes::Bytes;
use graticule_node_http::headers::Headers;
use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, listed};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, mismatch_with, text};
use http::uri::{Authority, PathAndQuery};
use http::{StatusCode, Uri};

use super::prefix::replace_prefix;
use super::reader::GateReader;

/// A complete response.
#[derive(Debug, Default)]
pub struct OwnResponse {
    pub status: StatusCode,
    pub headers: Headers,
    pub body: Bytes,
}

/// The URL that a client has requested.
#[derive(Debug, Clone, Copy)]
pub struct RequestUrl<'a> {
    /// Whether its scheme is `https`.
    pub is_secure: bool,
    pub authority: &'a Authority,
    pub target: &'a PathAndQuery,
}

impl RequestUrl<'_> {
    /// Returns the absolute URL in which `to` replaces `prefix`.
    pub(crate) fn redirected(self, prefix: &PathPrefix, to: &str) -> String {
        let location = redirect_target(self.target, prefix, to);
        if location.starts_with('/') {
            format!("{}://{}{location}", self.scheme(), self.authority)
        } else {
            location
        }
    }

    pub(crate) fn scheme(self) -> &'static str {
        if self.is_secure { "https" } else { "http" }
    }
}

/// Returns the path or URL in which `to` replaces `prefix`. With a query or fragment, `to` is complete.
pub(crate) fn redirect_target(target: &PathAndQuery, prefix: &PathPrefix, to: &str) -> String {
    if to.contains(['?', '#']) { to.to_owned() } else { replace_prefix(target, prefix, to) }
}

/// A body with its type.
#[derive(Debug, Clone)]
pub struct Page {
    pub content_type: &'static str,
    pub body: Bytes,
}

impl Page {
    /// The maximum size of a body.
    pub const BYTES_MAX: usize = 64 * 1024;
}

/// Reads the target of a redirect.
pub(crate) fn read_redirect(reader: &GateReader<'_>, node: &Node) -> Option<Box<str>> {
    let written = text(reader.diagnostics, node)?;
    let is_plain =
        written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') && !written.starts_with("//");
    let is_target = |uri: Uri| written.starts_with('/') || matches!(uri.scheme_str(), Some("http" | "https"));
    let variable = VARIABLES.into_iter().find(|variable| written.contains(*variable));
    if is_plain && written.parse().is_ok_and(is_target) {
        if let Some(variable) = variable {
            reader.diagnostics.warn(
                node.location,
                format!("`{}` is sent as it is", &variable[..1]),
                VARIABLE_HELP,
            );
        }
        return Some(written.into());
    }
    let expected = "a path such as \"/new\", or a URL such as \"https://new.example/\"";
    mismatch_with(reader.diagnostics, node, expected, variable.is_some().then(|| VARIABLE_HELP.to_owned()));
    None
}

/// Reads the file of a page.
pub(crate) fn read_page(reader: &GateReader<'_>, node: &Node) -> Option<Page> {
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

/// Removes the headers that describe a body which is replaced.
pub(crate) fn remove_body_headers(response: &mut Headers) {
    response.retain(|name, _| !BODY_HEADERS.iter().any(|known| known.as_bytes() == name));
}

/// Returns whether a value of `accept` names HTML. `*/*` does not count, because programs send it.
pub(crate) fn accepts_html(accept: &[u8]) -> bool {
    String::from_utf8_lossy(accept).split(',').any(|range| {
        let mut parts = range.split(';').map(str::trim);
        let is_refused = |part: &str| {
            part.strip_prefix(['q', 'Q']).and_then(|q| q.strip_prefix('=')?.parse().ok()) == Some(0.0)
        };
        parts.next().is_some_and(|kind| kind.eq_ignore_ascii_case("text/html")) && !parts.any(is_refused)
    })
}

pub(crate) const PLAIN_TEXT: &str = "text/plain; charset=utf-8";

/// The content types of pages, by the extension of their file.
const TYPES: [(&str, &str); 5] = [
    ("html", "text/html; charset=utf-8"),
    ("htm", "text/html; charset=utf-8"),
    ("txt", PLAIN_TEXT),
    ("json", "application/json"),
    ("xml", "application/xml"),
];

/// What people copy from configurations of nginx and Caddy.
const VARIABLES: [&str; 11] = [
    "$request_uri",
    "$escaped_request_uri",
    "$uri",
    "$scheme",
    "$host",
    "$http_host",
    "$1",
    "${",
    "{uri}",
    "{path}",
    "{host}",
];
const VARIABLE_HELP: &str = "there are no variables; a `redirect` keeps the path and query by itself, \
    and a `sign_in` that ends with `=` gets the requested address";

/// The headers that describe a body.
const BODY_HEADERS: [&str; 13] = [
    "content-digest",
    "content-disposition",
    "content-encoding",
    "content-language",
    "content-length",
    "content-location",
    "content-md5",
    "content-type",
    "digest",
    "etag",
    "last-modified",
    "repr-digest",
    "trailer",
];

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 9110, sections 12.4.2 and 12.5.1.
    #[test]
    fn html_is_accepted_unless_its_own_weight_is_zero() {
        for accept in
            ["text/html;q=0.001", "text/html;level=0", "image/png;q=0,text/html", " text/html ; q=1 "]
        {
            assert!(accepts_html(accept.as_bytes()), "{accept}");
        }
        for accept in
            ["", "text/*", "text/html;Q=0", "text/html;level=1;q=0.000, */*", "text/html5", "a/b;c=text/html"]
        {
            assert!(!accepts_html(accept.as_bytes()), "{accept}");
        }
    }
}
