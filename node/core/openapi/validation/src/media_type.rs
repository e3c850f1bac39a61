//! Reads `Content-Type`, and selects the media type of an operation that fits it best.

use graticule_node_openapi::Content;

use crate::request::Request;

pub(crate) struct MediaType<'r> {
    /// Type and subtype, in any case.
    essence: &'r str,
    parameters: &'r str,
}

impl<'r> MediaType<'r> {
    /// Returns `None` if backends could disagree about the type. A request without one has that of RFC 9110.
    pub(crate) fn of(request: &Request<'r>) -> Option<Self> {
        let mut values = request.header_values("content-type");
        let value = values.next().unwrap_or(b"application/octet-stream");
        let text = str::from_utf8(value).ok()?;
        let (essence, parameters) = text.split_once(';').unwrap_or((text, ""));
        let essence = essence.trim();
        let is_one = values.all(|other| other == value) && !essence.contains([',', ' ', '\t']);
        is_one.then_some(Self { essence, parameters })
    }

    /// Returns the position of the most specific type that includes this one.
    pub(crate) fn select(&self, content: &[Content]) -> Option<usize> {
        let (kind, _) = self.essence.split_once('/')?;
        let find = |fits: &dyn Fn(&str) -> bool| content.iter().position(|one| fits(&one.media_type));
        let is_of_kind = |range: &str, end: &str| {
            range.strip_suffix(end).is_some_and(|own| own.eq_ignore_ascii_case(kind))
        };
        find(&|range| range.eq_ignore_ascii_case(self.essence))
            .or_else(|| find(&|range| is_of_kind(range, "/*+json") && self.is_json()))
            .or_else(|| find(&|range| is_of_kind(range, "/*")))
            .or_else(|| find(&|range| range == "*/*"))
    }

    pub(crate) fn is_json(&self) -> bool {
        is_json(self.essence)
    }

    /// Returns whether a backend that obeys `charset` finds the same structure as one that reads UTF-8.
    pub(crate) fn has_usable_charset(&self) -> bool {
        let pairs = self.parameters.split(';').filter_map(|parameter| parameter.split_once('='));
        pairs.filter(|(name, _)| name.trim().eq_ignore_ascii_case("charset")).all(|(_, value)| {
            CHARSETS.iter().any(|charset| charset.eq_ignore_ascii_case(value.trim().trim_matches('"')))
        })
    }
}

pub(crate) fn is_json(essence: &str) -> bool {
    essence.rsplit_once(['/', '+']).is_some_and(|(_, syntax)| syntax.eq_ignore_ascii_case("json"))
}

/// Returns whether a media type of a description includes one of JSON.
pub(crate) fn includes_json(range: &str) -> bool {
    is_json(range) || range.ends_with("/*")
}

/// Some clients name the last one whatever they send.
const CHARSETS: [&str; 4] = ["utf-8", "utf8", "us-ascii", "iso-8859-1"];
