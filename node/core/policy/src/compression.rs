//! Decides whether a response is compressed, and adapts its headers.

use graticule_node_http::headers::{Headers, add_to_vary};
use http::StatusCode;

use crate::policy::{Compression, Encoding};

mod accept_encoding;
mod entity_tag;

pub use entity_tag::restore_entity_tags;

/// The properties of a request that determine the encoding of its response.
#[derive(Debug, Clone, Copy)]
pub struct Negotiation<'r> {
    encoding: Option<Encoding>,
    request: &'r Headers,
}

impl<'r> Negotiation<'r> {
    /// Reads the headers of a request as the client has sent them.
    pub fn new(settings: &Compression, request: &'r Headers) -> Self {
        let encoding = accept_encoding::select(request, &settings.encodings);
        Self { encoding: encoding.filter(|_| !forbids_transformation(request)), request }
    }

    /// Adapts the headers of a response, and returns the encoding that its body must get. `body_bytes` is
    /// the length of the body if that is known without `Content-Length`.
    ///
    /// The method is irrelevant, so that a response to `HEAD` gets the headers of one to `GET`.
    pub fn apply(
        self,
        settings: &Compression,
        status: StatusCode,
        response: &mut Headers,
        body_bytes: Option<u64>,
    ) -> Option<Encoding> {
        if !is_negotiable(settings, status, response, body_bytes) {
            return None;
        }
        add_to_vary(response, "Accept-Encoding");
        if status == StatusCode::NOT_MODIFIED {
            if let Some(encoding) = self.revalidated_encoding(response) {
                describe_encoded(encoding, response);
            }
            return None;
        }
        // Ranges refer to the bytes of the backend.
        if status == StatusCode::PARTIAL_CONTENT || response.contains("content-range") {
            return None;
        }
        let encoding = self.encoding?;
        describe_encoded(encoding, response);
        response.insert("content-encoding", encoding.name());
        Some(encoding)
    }

    /// Returns the encoding of the stored response that a 304 confirms.
    fn revalidated_encoding(self, response: &Headers) -> Option<Encoding> {
        let is_accepted = |encoding: &Encoding| accept_encoding::select(self.request, &[*encoding]).is_some();
        let others = Encoding::NAMES.iter().map(|(_, encoding)| *encoding).filter(is_accepted);
        let mut encodings = self.encoding.into_iter().chain(others);
        encodings.find(|encoding| entity_tag::is_revalidated(self.request, response, *encoding)).or_else(
            || {
                // A strong tag of the backend belongs to an uncompressed response.
                let is_uncompressed = self.request.contains("if-none-match")
                    && !self.request.elements("if-none-match").any(|tag| tag.starts_with(b"W/"));
                self.encoding.filter(|_| !is_uncompressed)
            },
        )
    }

    /// Returns the negotiation for a response that cannot be compressed now.
    pub fn without_encoding(self) -> Self {
        Self { encoding: None, ..self }
    }
}

/// The headers and trailers with digests of the uncompressed content.
pub const DIGESTS: [&str; 4] = ["content-digest", "repr-digest", "digest", "content-md5"];

/// Returns whether the complete response would be compressed for a client that accepts it. 206 and 304
/// responses do not always show that; they count unless their headers rule it out.
fn is_negotiable(
    settings: &Compression,
    status: StatusCode,
    response: &Headers,
    body_bytes: Option<u64>,
) -> bool {
    if must_stay_unchanged(response) {
        return false;
    }
    let media_type = response.get("content-type").and_then(|value| value.split(|byte| *byte == b';').next());
    let media_type = media_type.map(<[u8]>::trim_ascii);
    let is_included = |media_type: &[u8]| {
        !is_stream(media_type) && settings.content_types.iter().any(|pattern| pattern.matches(media_type))
    };
    match status.as_u16() {
        100..200 | 204 | 205 => false,
        206 | 304 => media_type.is_none_or(|name| is_included(name) || name.eq_ignore_ascii_case(RANGES)),
        _ => {
            let is_long_enough = |bytes: u64| bytes >= u64::from(settings.body_bytes_min);
            media_type.is_some_and(is_included)
                && declared_length(response).or(body_bytes).is_none_or(is_long_enough)
        }
    }
}

fn must_stay_unchanged(response: &Headers) -> bool {
    let is_encoded =
        response.elements("content-encoding").any(|name| !name.eq_ignore_ascii_case(b"identity"));
    // A signature (RFC 9421) may cover the headers that compression changes.
    is_encoded || forbids_transformation(response) || response.contains("signature-input")
}

fn declared_length(response: &Headers) -> Option<u64> {
    str::from_utf8(response.get("content-length")?).ok()?.parse().ok()
}

/// Returns whether a media type is that of an event stream or of gRPC, which are never compressed.
pub(crate) fn is_stream(media_type: &[u8]) -> bool {
    media_type.eq_ignore_ascii_case(b"text/event-stream")
        || media_type.get(..GRPC.len()).is_some_and(|start| start.eq_ignore_ascii_case(GRPC))
}

/// Returns whether a message has `Cache-Control: no-transform`.
pub fn forbids_transformation(headers: &Headers) -> bool {
    headers.has_element("cache-control", "no-transform")
}

/// Removes or changes the headers that describe the exact bytes of the uncompressed body.
fn describe_encoded(encoding: Encoding, response: &mut Headers) {
    for name in ["content-length", "accept-ranges"].into_iter().chain(DIGESTS) {
        response.remove(name);
    }
    entity_tag::mark(encoding, response);
}

/// The beginning of the media types of gRPC and gRPC-Web.
const GRPC: &[u8] = b"application/grpc";
/// The media type of a response with several ranges.
const RANGES: &[u8] = b"multipart/byteranges";

#[cfg(test)]
mod tests;
