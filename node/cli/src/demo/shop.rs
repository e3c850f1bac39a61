//! The demo's described APIs: a shop whose requests are validated, and whose customers' addresses stay in the EU.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use http_body_util::Full;

/// Answers a request for the shop, always with the same orders and articles. Returns `None` for other paths.
pub(super) fn answer(path: &str) -> Option<Response<Full<Bytes>>> {
    let (status, body) = match path {
        ORDERS_PATH => (StatusCode::OK, ORDERS),
        "/stock/articles" => (StatusCode::OK, ARTICLES),
        "/stock/articles/lamp" => (StatusCode::OK, LAMP),
        _ if path.starts_with("/stock/articles/") => (StatusCode::NOT_FOUND, NO_ARTICLE),
        _ => return None,
    };
    let mut response = Response::new(Full::from(body));
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Some(response)
}

pub(super) const HOST: &str = "berlin.example";
pub(super) const ORDERS_PATH: &str = "/shop/orders";
/// The path of a description among the documents, and its text.
pub(super) const ORDERS_DESCRIPTION: (&str, &str) = ("apis/shop.json", include_str!("shop.json"));
pub(super) const STOCK_DESCRIPTION: (&str, &str) = ("apis/stock.json", include_str!("stock.json"));

/// The tenant's residency, and the tables that follow it.
pub(super) const RULES: &str = r#"allow = ["set:EU"]

[[route]]
path_prefix = "/shop"
openapi = { file = "apis/shop.json", validate = "block" }
fields.response = [
    { at = "/items/*/card", mask = { keep_last = 4 } },
    { at = "/items/*/email", remove = true, unless = { from = ["set:EU"] } },
]
"#;

const ORDERS: &str = r#"{"items": [{"id": 1, "article": "lamp", "card": "4242424242424242", "email": "customer@example.com"}]}
"#;
const ARTICLES: &str = r#"{"items": [{"name": "lamp", "in_stock": 12}]}
"#;
const LAMP: &str = r#"{"name": "lamp", "in_stock": 12}
"#;
const NO_ARTICLE: &str = r#"{"error": "no such article"}
"#;
