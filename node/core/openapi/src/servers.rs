//! The path of the first server of a description. Its host is never used.

use crate::document::Document;
use crate::tree::Json;

/// Returns the path without a trailing `/`, with the defaults of its variables. It is empty if there is none.
pub(crate) fn path(document: &Document) -> String {
    let server = document.resolve(&document.root()["servers"]).items().first();
    let url = server.and_then(|server| expand(document.resolve(server))).unwrap_or_default();
    let url = url.split(['?', '#']).next().unwrap_or_default();
    let (has_host, rest) = match url.split_once("//") {
        Some((scheme, rest)) if !scheme.contains('/') => (true, rest),
        // People leave out the scheme, as in `api.example/v1`.
        _ => (url.split('/').next().is_some_and(|first| first.contains(['.', ':', '{'])), url),
    };
    let segments =
        rest.split('/').skip(usize::from(has_host)).filter(|segment| !matches!(*segment, "" | "." | ".."));
    let path: String = segments.flat_map(|segment| ["/", segment]).collect();
    if path.contains('{') || path.contains(char::is_control) { String::new() } else { path }
}

fn expand(server: &Json) -> Option<String> {
    let mut rest = server["url"].as_str()?;
    let mut url = String::new();
    while let Some((before, after)) = rest.split_once('{') {
        let (name, after) = after.split_once('}')?;
        url.push_str(before);
        match &server["variables"][name]["default"] {
            Json::String(text) => url.push_str(text),
            Json::Number(number) => url.push_str(&number.to_string()),
            _ => url.push_str("{}"),
        }
        if url.len() > URL_BYTES_MAX {
            return None;
        }
        rest = after;
    }
    (url.len() + rest.len() <= URL_BYTES_MAX).then(|| url + rest)
}

const URL_BYTES_MAX: usize = 2048;
