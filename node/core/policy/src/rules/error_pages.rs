//! `error_pages`: pages that replace error responses for browsers.

use bytes::Bytes;
use graticule_node_http::headers::{Headers, add_to_vary};
use graticule_node_reader::diagnostics::shortened;
use graticule_node_reader::key;
use graticule_node_reader::shape::Key;
use graticule_node_reader::table_reader::entries;
use graticule_node_reader::toml_tree::Node;
use http::StatusCode;

use super::GateRoute;
use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use super::shared::{GateReader, Page, accepts_html, read_page, remove_body_headers};
use crate::effect::Effect;

/// The pages that replace error responses for clients that accept HTML.
#[derive(Debug, Clone, Default)]
pub struct ErrorPages {
    /// The pages for one status each.
    pub by_status: Vec<(u16, Page)>,
    /// The pages for the other statuses of a class, by its first digit.
    pub by_class: Vec<(u16, Page)>,
}

impl RoutePolicy for ErrorPages {
    const DECLARED: Key = key!(
        "error_pages",
        "The files of error pages, by status or class.",
        map(None, text()).with_names("^[45](xx|[0-9]{2})$").or_false()
    );
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.error_pages, Self::KEY, |node| read(section.reader, node));
    }

    fn effect(_: Comparison<'_>) -> Effect {
        Effect::Neutral
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        explanation.applies(Phase::ErrorPage, Self::KEY, explanation.route().error_pages.as_ref(), describe);
    }
}

impl ErrorPages {
    pub fn page(&self, status: StatusCode) -> Option<&Page> {
        let exact = self.by_status.iter().find(|(known, _)| *known == status.as_u16());
        let class = || self.by_class.iter().find(|(class, _)| *class == status.as_u16() / 100);
        exact.or_else(class).map(|(_, page)| page)
    }
}

/// Returns the body that replaces that of an error response, if the route has a page for it and the client accepts
/// HTML. Changes the headers to match.
pub fn error_page(
    route: &GateRoute,
    request: &Headers,
    status: StatusCode,
    response: &mut Headers,
) -> Option<Bytes> {
    let page = route.error_pages.as_ref()?.table.page(status)?;
    add_to_vary(response, "Accept");
    if !request.get_all("accept").any(accepts_html) {
        return None;
    }
    remove_body_headers(response);
    response.append("content-type", page.content_type);
    Some(page.body.clone())
}

fn describe(pages: &ErrorPages) -> String {
    let statuses = pages.by_status.iter().map(|(status, _)| status.to_string());
    let classes = pages.by_class.iter().map(|(class, _)| format!("{class}xx"));
    format!("browsers get a page for {}", statuses.chain(classes).collect::<Vec<_>>().join(", "))
}

fn read(reader: &GateReader<'_>, node: &Node) -> Option<ErrorPages> {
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
        list.extend(read_page(reader, &entry.node).map(|page| (number, page)));
    }
    Some(pages)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::Example;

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
