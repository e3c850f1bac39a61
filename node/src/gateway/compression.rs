//! Compresses a response at the edge, after all other changes to it.

use graticule_node_core::compression::Negotiation;
use graticule_node_core::policy::Compression;
use http::Method;
use http_body::Body;

use super::Gateway;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::ResponseBody;

impl Gateway {
    /// Compresses `response` if its headers and those of the client's `request` permit that.
    pub(super) fn compress(
        &self,
        settings: &Compression,
        request: &UpstreamRequest,
        response: &mut Response<ResponseBody>,
    ) {
        let (negotiation, slot) = (Negotiation::new(settings, &request.headers), self.encoders.take());
        let negotiation = if slot.is_some() { negotiation } else { negotiation.without_encoding() };
        // A backend's response to `HEAD` has an empty body, whatever the length of the content.
        let is_omitted = request.method == Method::HEAD && response.body().is_end_stream();
        let body_bytes = response.body().size_hint().exact().filter(|_| !is_omitted);
        let encoding = negotiation.apply(settings, response.status(), response.headers_mut(), body_bytes);
        if let (Some(encoding), Some(slot), false) = (encoding, slot, is_omitted) {
            response.body_mut().compress(encoding, slot);
        }
    }
}
