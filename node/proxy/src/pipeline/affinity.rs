//! Gives a client the cookie by which a pool keeps it with one backend.

use graticule_node_http::headers::{self, Headers};
use graticule_node_policy::policy::Pool;
use graticule_node_routing::pool::request_key;

use crate::gateway::Gateway;
use crate::message::UpstreamRequest;

/// A cookie that has been drawn for a client without one.
pub(super) struct NewCookie {
    /// The client's request with the cookie, so that it goes to the backend that the next ones go to.
    pub(super) request: UpstreamRequest,
    line: String,
}

impl NewCookie {
    /// Returns `None` if the pool sets no cookie, or the request has it.
    #[inline]
    pub(super) fn of(gateway: &Gateway, pool: &Pool, request: &UpstreamRequest) -> Option<Box<Self>> {
        pool.affinity_cookie.as_ref()?;
        Self::draw(gateway, pool, request)
    }

    fn draw(gateway: &Gateway, pool: &Pool, request: &UpstreamRequest) -> Option<Box<Self>> {
        let cookie = pool.affinity_cookie.as_ref()?;
        if request_key(pool, &request.headers, None).is_some() {
            return None;
        }
        let pair = cookie.pair(gateway.random.next_u128());
        let line = cookie.line(&pair, headers::forwarded_proto_is_tls(&request.headers));
        let mut request = request.clone();
        request.headers.append("cookie", pair);
        headers::join_cookies(&mut request.headers);
        Some(Box::new(Self { request, line }))
    }

    /// Sets the cookie. The cache neither stores nor shares a response that sets one.
    pub(super) fn add_to(&self, response: &mut Headers) {
        response.append("set-cookie", self.line.as_str());
    }
}
