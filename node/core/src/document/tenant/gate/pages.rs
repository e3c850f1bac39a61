//! `respond` and `error_pages`: responses that the gateway gives itself.

use std::time::Duration;

use bytes::Bytes;
use http::{StatusCode, Uri};

use super::networks;
use super::reader::GateReader;
use crate::document::diagnostics::{Diagnostics, listed, shortened};
use crate::document::table_reader::{Key, Table, entries, key, keys};
use crate::document::toml_tree::Node;
use crate::document::value_readers::{count, duration, mismatch, text};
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

fn redirect(reader: &GateReader<'_>, node: &Node) -> Option<Box<str>> {
    let written = text(reader.diagnostics, node)?;
    let is_plain =
        written.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'\\') && !written.starts_with("//");
    let is_target = |uri: Uri| written.starts_with('/') || matches!(uri.scheme_str(), Some("http" | "https"));
    if is_plain && written.parse().is_ok_and(is_target) {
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
