//! What `Content-Type` says about a body.

use graticule_node_http::headers::Headers;

/// The value of `Content-Type`, split into the type and its parameters.
///
/// It is empty if the header is missing, repeated or a list, which recipients read in different ways.
pub(super) struct MediaType<'h> {
    pub(super) essence: &'h [u8],
    parameters: &'h [u8],
}

impl<'h> MediaType<'h> {
    pub(super) fn of(headers: &'h Headers) -> Self {
        let value =
            headers.get_only("content-type").filter(|value| !value.contains(&b',')).unwrap_or_default();
        let (essence, parameters) =
            value.split_at(value.iter().position(|byte| *byte == b';').unwrap_or(value.len()));
        Self { essence: essence.trim_ascii(), parameters }
    }

    pub(super) fn is_json(&self) -> bool {
        let ends_with = |suffix: &[u8; 5]| {
            self.essence.last_chunk::<5>().is_some_and(|end| end.eq_ignore_ascii_case(suffix))
        };
        (ends_with(b"/json") || ends_with(b"+json")) && !self.essence.iter().any(u8::is_ascii_whitespace)
    }

    /// Returns whether it is a sequence of messages, whose end is not worth waiting for.
    pub(super) fn is_stream(&self) -> bool {
        let begins_with = |start: &str| {
            self.essence.get(..start.len()).is_some_and(|own| own.eq_ignore_ascii_case(start.as_bytes()))
        };
        STREAMS.into_iter().any(begins_with)
    }

    /// Returns whether a recipient reads ASCII as such. In UTF-7, other bytes can spell the name that a rule selects.
    pub(super) fn keeps_ascii(&self) -> bool {
        let pairs = self.parameters.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
        let mut charsets =
            pairs.filter(|pair| pair.get(..7).is_some_and(|name| name.eq_ignore_ascii_case(b"charset")));
        charsets.all(|pair| {
            let name = pair[7..].iter().filter(|byte| !b"=\" ".contains(byte)).map(u8::to_ascii_lowercase);
            CHARSETS.iter().any(|known| name.clone().eq(known.bytes()))
        })
    }
}

const STREAMS: [&str; 9] = [
    "text/event-stream",
    "application/grpc",
    "application/connect+",
    "application/x-ndjson",
    "application/ndjson",
    "application/jsonl",
    "application/json-seq",
    "application/stream+json",
    "multipart/",
];
const CHARSETS: [&str; 5] = ["utf-8", "utf8", "us-ascii", "iso-8859-1", "windows-1252"];
