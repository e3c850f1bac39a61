//! `compression`: which responses are compressed, and how.

use std::fmt;
use std::str::FromStr;

use graticule_node_http::headers::{Headers, add_to_vary};
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::shape::Key;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, parsed};
use graticule_node_reader::{key, keys};
use http::StatusCode;

use super::GateRoute;
use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use crate::effect::Effect;

mod accept_encoding;
mod entity_tag;

pub use accept_encoding::accepted_encodings;
pub use entity_tag::restore_entity_tags;

keys! {
    /// Which responses are compressed, and how.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Compression: Default {
        /// The encodings, in order of preference.
        // The first one is used if a client has no preference.
        pub encodings: Vec<Encoding> = values(Encoding::NAMES.len(), one_of(Encoding::NAMES))
            .non_empty()
            .or(Encoding::NAMES.iter().map(|(_, encoding)| *encoding).collect());
        /// The media types to compress.
        pub content_types: Vec<MediaTypePattern> = values(64, string(content_type))
            .non_empty()
            .or(CONTENT_TYPES.iter().filter_map(|text| text.parse().ok()).collect())
            .otherwise("text, JSON, XML and similar types");
        /// The shortest body to compress.
        pub body_bytes_min: u32 = size(1..=1 << 30).or(1_024);
    }
}

impl Compression {
    /// Returns whether the body of a response is compressed for a client that accepts it. `body_bytes` is the length of
    /// the body if that is known without `Content-Length`.
    pub fn covers(&self, status: StatusCode, response: &Headers, body_bytes: Option<u64>) -> bool {
        status != StatusCode::NOT_MODIFIED
            && !is_range(status, response)
            && is_negotiable(self, status, response, body_bytes)
    }
}

impl RoutePolicy for Compression {
    const DECLARED: Key =
        key!("compression", "Compresses responses.", table(Self::KEYS).also(words([true, false])));
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        section.replace(&mut route.compression, Self::KEY, |node| read(section.diagnostics(), node));
    }

    fn effect(_: Comparison<'_>) -> Effect {
        Effect::Neutral
    }

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        explanation.applies(
            Phase::Finish,
            Self::KEY,
            explanation.route().compression.as_ref(),
            |compression| {
                compression.encodings.iter().map(|encoding| encoding.name()).collect::<Vec<_>>().join(", ")
            },
        );
    }
}

/// A content coding (RFC 9110, section 8.4.1).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Encoding {
    /// Zstandard (RFC 8878).
    Zstd,
    /// Brotli (RFC 7932).
    Brotli,
    /// gzip (RFC 1952).
    Gzip,
}

impl Encoding {
    /// Every encoding with its name, in the default order of preference.
    pub const NAMES: &[(&str, Self)] = &[("zstd", Self::Zstd), ("br", Self::Brotli), ("gzip", Self::Gzip)];

    /// Returns the name in headers and documents.
    pub const fn name(self) -> &'static str {
        Self::NAMES[self as usize].0
    }

    /// Returns the encoding with exactly this [name](Self::name).
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(known, _)| *known == name).map(|(_, encoding)| *encoding)
    }
}

/// A set of media types: `text/html`, `text/*` or `application/*+json`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MediaTypePattern {
    /// The text before the `*`, or all of it.
    prefix: Box<str>,
    /// The text after the `*`, if there is one.
    suffix: Option<Box<str>>,
}

/// The error for a text that is not a [`MediaTypePattern`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected a media type without parameters, such as `text/html`, `text/*` or `application/*+json`")]
pub struct MediaTypePatternError;

impl MediaTypePattern {
    /// Returns whether it includes a media type, which has no parameters. Case is ignored.
    pub fn matches(&self, media_type: &[u8]) -> bool {
        let Some((start, rest)) = media_type.split_at_checked(self.prefix.len()) else { return false };
        start.eq_ignore_ascii_case(self.prefix.as_bytes())
            && self.suffix.as_ref().map_or(rest.is_empty(), |suffix| {
                rest.len() > suffix.len()
                    && rest[rest.len() - suffix.len()..].eq_ignore_ascii_case(suffix.as_bytes())
            })
    }
}

impl FromStr for MediaTypePattern {
    type Err = MediaTypePatternError;

    fn from_str(text: &str) -> Result<Self, MediaTypePatternError> {
        let text = text.to_ascii_lowercase();
        let (kind, subtype) =
            text.split_once('/').filter(|(kind, _)| is_name(kind)).ok_or(MediaTypePatternError)?;
        match subtype.strip_prefix('*') {
            None if is_name(subtype) => Ok(Self { prefix: text.into(), suffix: None }),
            Some(suffix) if suffix.is_empty() || suffix.strip_prefix('+').is_some_and(is_name) => {
                Ok(Self { prefix: format!("{kind}/").into(), suffix: Some(suffix.into()) })
            }
            _ => Err(MediaTypePatternError),
        }
    }
}

impl fmt::Display for MediaTypePattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.prefix)?;
        self.suffix.iter().try_for_each(|suffix| write!(f, "*{suffix}"))
    }
}

/// Returns whether `text` is the name of a type or subtype (RFC 6838, section 4.2).
fn is_name(text: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
    (1..=NAME_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_legal)
}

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

    /// Returns the encoding that the client prefers, if any.
    pub fn encoding(self) -> Option<Encoding> {
        self.encoding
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
        if is_range(status, response) {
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

/// Ranges refer to the bytes of the backend, so they are never compressed.
fn is_range(status: StatusCode, response: &Headers) -> bool {
    status == StatusCode::PARTIAL_CONTENT || response.contains("content-range")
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
fn is_stream(media_type: &[u8]) -> bool {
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

/// Reads `true` or a table.
fn read(diagnostics: &Diagnostics, node: &Node) -> Option<Compression> {
    if node.as_boolean() == Some(true) {
        return Some(Compression::default());
    }
    if node.as_table().is_none() {
        mismatch(diagnostics, node, "true, false or a table");
        return None;
    }
    Compression::read(diagnostics, node)
}

fn content_type(diagnostics: &Diagnostics, node: &Node) -> Option<MediaTypePattern> {
    if node.as_text().is_some_and(|text| is_stream(text.as_bytes())) {
        diagnostics.error_with(
            node.location,
            "event streams and gRPC are never compressed",
            "remove this type",
        );
    }
    parsed(diagnostics, node)
}

const NAME_BYTES_MAX: usize = 127;

/// The default media types.
const CONTENT_TYPES: &[&str] = &[
    "text/*",
    "application/json",
    "application/*+json",
    "application/x-ndjson",
    "application/javascript",
    "application/xml",
    "application/*+xml",
    "application/yaml",
    "application/wasm",
    "image/svg+xml",
    "font/otf",
    "font/ttf",
];

/// The beginning of the media types of gRPC and gRPC-Web.
const GRPC: &[u8] = b"application/grpc";

/// The media type of a response with several ranges.
const RANGES: &[u8] = b"multipart/byteranges";

#[cfg(test)]
mod tests;
