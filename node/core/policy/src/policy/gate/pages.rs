//! Responses that the gateway gives itself: redirects, fixed responses and error pages.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::StatusCode;

use super::networks::NetworkList;

/// A response in place of a backend's.
#[derive(Debug, Clone)]
pub struct Respond {
    /// Its status.
    pub status: StatusCode,
    /// Its contents.
    pub response: FixedResponse,
    /// The value of `retry-after`.
    pub retry_after: Option<Duration>,
    /// The clients whose requests are forwarded nevertheless.
    pub except: Vec<Arc<NetworkList>>,
}

/// The contents of a response in place of a backend's.
#[derive(Debug, Clone)]
pub enum FixedResponse {
    /// A redirect to a path or URL, which replaces the route's prefix.
    Redirect(Box<str>),
    /// A body.
    Page(Page),
    /// No body.
    Empty,
}

/// A body with its type.
#[derive(Debug, Clone)]
pub struct Page {
    /// The value of `content-type`.
    pub content_type: &'static str,
    /// The body.
    pub body: Bytes,
}

/// The pages that replace error responses for clients that accept HTML.
#[derive(Debug, Clone, Default)]
pub struct ErrorPages {
    /// The pages for one status each.
    pub by_status: Vec<(u16, Page)>,
    /// The pages for the other statuses of a class, by its first digit.
    pub by_class: Vec<(u16, Page)>,
}

impl Respond {
    /// Returns whether a client gets this response.
    pub fn applies_to(&self, client: Option<IpAddr>) -> bool {
        !client.is_some_and(|client| self.except.iter().any(|list| list.contains(client)))
    }

    /// Returns whether the response keeps clients out, so that other spellings of a path get it too.
    pub fn is_restriction(&self) -> bool {
        self.status.as_u16() >= 400
    }
}

impl Page {
    /// The maximum size of a body.
    pub const BYTES_MAX: usize = 64 * 1024;
}

impl ErrorPages {
    /// Returns the page for a status.
    pub fn page(&self, status: StatusCode) -> Option<&Page> {
        let exact = self.by_status.iter().find(|(known, _)| *known == status.as_u16());
        let class = || self.by_class.iter().find(|(class, _)| *class == status.as_u16() / 100);
        exact.or_else(class).map(|(_, page)| page)
    }
}
