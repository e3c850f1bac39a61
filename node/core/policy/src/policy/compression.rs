//! The settings for compressing a tenant's responses.

use std::fmt;
use std::str::FromStr;

/// Which responses are compressed, and how.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compression {
    /// The encodings, at least one. The first one is used if a client has no preference.
    pub encodings: Vec<Encoding>,
    /// The media types that are compressed.
    pub content_types: Vec<MediaTypePattern>,
    /// Responses that are known to be shorter are not compressed. At least 1.
    pub body_bytes_min: u32,
}

impl Default for Compression {
    fn default() -> Self {
        let content_types = CONTENT_TYPES.iter().filter_map(|text| text.parse().ok()).collect();
        let encodings = Encoding::NAMES.iter().map(|(_, encoding)| *encoding).collect();
        Self { encodings, content_types, body_bytes_min: 1_024 }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_whole_types_and_ignore_case() {
        for (pattern, included, excluded) in [
            ("Text/HTML", "text/Html", ["text/html5", "text/htm"]),
            ("text/*", "TEXT/css", ["text/", "texts/css"]),
            ("application/*+json", "application/problem+JSON", ["application/json", "image/a+json"]),
        ] {
            let parsed: MediaTypePattern = pattern.parse().unwrap();
            assert_eq!(parsed.to_string(), pattern.to_ascii_lowercase());
            assert!(parsed.matches(included.as_bytes()), "{included}");
            assert!(!excluded.iter().any(|other| parsed.matches(other.as_bytes())), "{pattern}");
        }
    }

    #[test]
    fn malformed_patterns_are_rejected() {
        for text in ["", "text", "text/", "*/*", "text/h*", "text/*ml", "text/*+", "text/html; charset=utf-8"]
        {
            assert!(text.parse::<MediaTypePattern>().is_err(), "{text}");
        }
    }

    #[test]
    fn default_tables_are_consistent() {
        assert_eq!(Compression::default().content_types.len(), CONTENT_TYPES.len());
        assert!(Encoding::NAMES.iter().all(|(name, encoding)| encoding.name() == *name));
    }
}
