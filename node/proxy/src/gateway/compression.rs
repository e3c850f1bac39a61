//! Selects the encoding of a response at the edge, after all other changes to it.

use graticule_node_policy::compression::Negotiation;
use graticule_node_policy::policy::{Compression, Encoding};
use http::Method;
use http_body::Body;

use super::Gateway;
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{EncoderSlot, ResponseBody};

impl Gateway {
    /// Adapts the headers of `response` to the client's `request`. Returns how its body must be compressed, if at all.
    pub(super) fn negotiate_encoding(
        &self,
        settings: &Compression,
        request: &UpstreamRequest,
        response: &mut Response<ResponseBody>,
    ) -> Option<(Encoding, EncoderSlot)> {
        let negotiation = Negotiation::new(settings, &request.headers);
        let slot = self.encoders.take();
        let negotiation = if slot.is_some() { negotiation } else { negotiation.without_encoding() };
        // A backend's response to `HEAD` has an empty body, whatever the length of the content.
        let is_omitted = request.method == Method::HEAD && response.body().is_end_stream();
        let body_bytes = response.body().size_hint().exact().filter(|_| !is_omitted);
        let encoding = negotiation.apply(settings, response.status(), response.headers_mut(), body_bytes);
        encoding.zip(slot).filter(|_| !is_omitted)
    }
}
