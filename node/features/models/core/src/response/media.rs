//! Audio and plain transcripts, which pass as they are.

use crate::endpoint::Endpoint;
use crate::exchange::{Delivery, Exchange};

/// Returns the type that a client gets for a provider's `Content-Type`, if it is known. It must never be one that browsers run.
pub(super) fn known_type(header: &[u8]) -> Option<&'static str> {
    let essence = header.split(|byte| *byte == b';').next()?.trim_ascii();
    let is_it = |known: &&str| {
        known.split(';').next().is_some_and(|known| known.as_bytes().eq_ignore_ascii_case(essence))
    };
    TYPES.into_iter().find(is_it)
}

/// Returns the type of a body that passes as it is, given its first bytes; `None` for JSON and events.
pub(super) fn opaque_type(
    exchange: &Exchange,
    stated: Option<&'static str>,
    start: &[u8],
) -> Option<&'static str> {
    // Raw samples can begin with any byte.
    let is_audio = stated.is_some_and(|stated| !stated.starts_with("text/"));
    let fallback = match (exchange.client, exchange.delivery) {
        _ if stated == Some(HTML) || (start.starts_with(b"{") && !is_audio) => return None,
        (_, Delivery::Audio) => "application/octet-stream",
        (Endpoint::Transcriptions | Endpoint::Translations, Delivery::Whole) if !start.starts_with(b"{") => {
            PLAIN
        }
        _ => return None,
    };
    Some(stated.unwrap_or(fallback))
}

/// The page of a proxy or a login.
const HTML: &str = "text/html";
const PLAIN: &str = "text/plain; charset=utf-8";
const TYPES: [&str; 16] = [
    HTML,
    PLAIN,
    "text/vtt; charset=utf-8",
    "application/x-subrip",
    "application/octet-stream",
    "audio/mpeg",
    "audio/mp3",
    "audio/mp4",
    "audio/ogg",
    "audio/opus",
    "audio/aac",
    "audio/flac",
    "audio/wav",
    "audio/x-wav",
    "audio/pcm",
    "audio/webm",
];
