//! The demo's described API: a shop whose requests are validated, and whose customers' addresses stay in the EU.

use bytes::Bytes;
use http::{HeaderValue, Response, header};
use http_body_util::Full;

/// Answers every request for the shop with the same orders.
pub(super) fn answer() -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(ORDERS));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

pub(super) const HOST: &str = "berlin.example";
pub(super) const ORDERS_PATH: &str = "/shop/orders";
/// The path of the description among the documents, and its text.
pub(super) const DESCRIPTION: (&str, &str) = ("apis/shop.json", include_str!("shop.json"));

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
