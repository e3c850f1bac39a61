//! Compresses a response once, on the first node that knows the client's encoding and has the body.
//!
//! The edge names that encoding to the serving node. What that compresses keeps the headers of the uncompressed response,
//! and all phases of the edge see the uncompressed body. Only the last one takes the compressed bytes, if they still suit.

use graticule_node_policy::compression::Negotiation;
use graticule_node_policy::policy::{Compression, Encoding, TenantId};
use http::Method;
use http_body::Body;

use super::responses;
use crate::gateway::{Gateway, RequestRecord};
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{DecompressedBody, ResponseBody};

/// Compresses the response to one request.
pub(super) struct Compressor<'a> {
    pub(super) gateway: &'a Gateway,
    pub(super) tenant: &'a TenantId,
    pub(super) settings: &'a Compression,
    pub(super) record: &'a mut RequestRecord,
}

impl Compressor<'_> {
    /// Gives a response the encoding that the client's `request` prefers, and the headers for that.
    pub(super) fn for_client(mut self, request: &UpstreamRequest, response: &mut Response<ResponseBody>) {
        // A backend's response to `HEAD` has an empty body, whatever the length of the content.
        let is_omitted = request.method == Method::HEAD && response.body().is_end_stream();
        let body_bytes = response.body().size_hint().exact().filter(|_| !is_omitted);
        let mut negotiation = Negotiation::new(self.settings, &request.headers);
        if let Some(encoding) = negotiation.encoding()
            && !is_omitted
            && self.covers(response)
            && !self.encode(encoding, response.body_mut())
        {
            negotiation = negotiation.without_encoding();
        }
        negotiation.apply(self.settings, response.status(), response.headers_mut(), body_bytes);
    }

    /// Compresses a response for an edge that has asked for `encoding`.
    pub(super) fn for_tunnel(mut self, encoding: Encoding, response: &mut Response<ResponseBody>) {
        let content_bytes = response.body().size_hint().exact();
        if !response.body().is_end_stream()
            && self.covers(response)
            && self.encode(encoding, response.body_mut())
        {
            response.headers_mut().remove("content-length");
            responses::mark_as_compressed(response.headers_mut(), encoding, content_bytes);
        }
    }

    fn covers(&self, response: &Response<ResponseBody>) -> bool {
        self.settings.covers(response.status(), response.headers(), response.body().size_hint().exact())
    }

    /// Returns `false` if the body stays as it is, because no encoder is free.
    fn encode(&mut self, encoding: Encoding, body: &mut ResponseBody) -> bool {
        let content_bytes = body.size_hint().exact();
        // Usage is the length of the content, which a compressed stream from a peer does not show.
        if !self.record.is_counted_in_place_of_peer() && body.select_encoding(self.tenant, encoding) {
            self.record.meter_precompressed(body, content_bytes);
            return true;
        }
        let Some(slot) = self.gateway.encoders.take(self.tenant) else { return false };
        self.record.meter_uncompressed(body);
        body.compress(encoding, slot);
        true
    }
}

/// Makes a response from a tunnel look as it did before [`Compressor::for_tunnel`].
pub(super) fn from_tunnel(response: &mut Response<ResponseBody>) {
    let Some((encoding, content_bytes)) = responses::take_compression_mark(response.headers_mut()) else {
        return;
    };
    if let Some(bytes) = content_bytes {
        response.headers_mut().insert("content-length", bytes.to_string());
    }
    response.body_mut().wrap(|source| DecompressedBody::new(source, encoding, content_bytes));
}
