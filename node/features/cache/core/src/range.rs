//! Byte ranges: the one that a request asks for, and the one that a response contains (RFC 9110, section 14).

use std::fmt;
use std::ops::Range;

use graticule_node_http::headers::Headers;
use http::StatusCode;

use crate::directives::number;

/// A single range of a request. It is displayed as the value of `Range`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ByteRange {
    /// `end` is the position after the last byte.
    From { start: usize, end: Option<usize> },
    /// The number of bytes at the end.
    Suffix(usize),
}

/// The bytes of an object that a response contains.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    pub span: Range<usize>,
    /// The length of the whole object.
    pub length: usize,
}

impl ByteRange {
    /// Returns `None` if the request has no range, several, or an invalid one.
    pub fn of(request: &Headers) -> Option<Self> {
        let range = without_prefix(request.get_only("range")?, b"bytes=")?;
        match split(range.trim_ascii(), b'-')? {
            ([], suffix) => Some(Self::Suffix(position(suffix)?)),
            (first, []) => Some(Self::From { start: position(first)?, end: None }),
            (first, last) => {
                let start = position(first)?;
                let last = position(last).filter(|last| *last >= start)?;
                Some(Self::From { start, end: last.checked_add(1) })
            }
        }
    }

    /// Returns the bytes that it selects, which are none if it is unsatisfiable.
    pub(crate) fn within(self, length: usize) -> Range<usize> {
        match self {
            Self::From { start, end } => start..end.unwrap_or(length).min(length),
            Self::Suffix(bytes) => length.saturating_sub(bytes)..length,
        }
    }
}

impl fmt::Display for ByteRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::From { start, end: Some(end) } => write!(f, "bytes={start}-{}", end - 1),
            Self::From { start, end: None } => write!(f, "bytes={start}-"),
            Self::Suffix(bytes) => write!(f, "bytes=-{bytes}"),
        }
    }
}

impl Part {
    /// Returns `None` unless the status is 200 or 206, the object's length is known, and the headers agree with
    /// `body_bytes`.
    pub fn of(status: StatusCode, response: &Headers, body_bytes: Option<u64>) -> Option<Self> {
        let body_bytes = body_bytes.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        let part = match status {
            StatusCode::OK => Self::whole(body_bytes?),
            // Many backends compress a range after selecting it, so that `Content-Range` counts other bytes.
            StatusCode::PARTIAL_CONTENT if body_bytes.is_none() && response.contains("content-encoding") => {
                return None;
            }
            StatusCode::PARTIAL_CONTENT => {
                let (span, length) =
                    split(without_prefix(response.get_only("content-range")?, b"bytes ")?, b'/')?;
                let (first, last) = split(span, b'-')?;
                let span = position(first)?..position(last)?.checked_add(1)?;
                let length = position(length)?;
                (!span.is_empty() && span.end <= length).then_some(Self { span, length })?
            }
            _ => return None,
        };
        (part.length <= LENGTH_MAX && body_bytes.is_none_or(|bytes| bytes == part.span.len())).then_some(part)
    }

    pub fn whole(length: usize) -> Self {
        Self { span: 0..length, length }
    }

    pub fn is_whole(&self) -> bool {
        self.span.len() == self.length
    }

    /// Turns the headers of a response with this part into those of the whole object.
    pub fn describe_whole(&self, response: &mut Headers) {
        response.remove("content-range");
        if !self.is_whole() {
            remove_checksums(response);
        }
    }

    /// Turns the headers of the whole object into those of a response with this part, apart from `Content-Length`.
    pub fn describe(&self, response: &mut Headers) {
        let Self { span, length } = self;
        response.insert("content-range", format!("bytes {}-{}/{length}", span.start, span.end - 1));
        if !self.is_whole() {
            remove_checksums(response);
        }
    }
}

/// Returns the headers of a response with status 416. Those of the object would let other caches keep the error.
pub fn unsatisfiable(length: usize) -> Headers {
    let mut response = Headers::new();
    response.insert("content-range", format!("bytes */{length}"));
    response
}

/// Clients compare these with the body that they get.
fn remove_checksums(response: &mut Headers) {
    response.retain(|name, _| {
        !matches!(name, b"content-digest" | b"content-md5") && !name.starts_with(b"x-amz-checksum-")
    });
}

fn without_prefix<'t>(text: &'t [u8], prefix: &[u8]) -> Option<&'t [u8]> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    start.eq_ignore_ascii_case(prefix).then_some(rest)
}

fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
    let mut parts = text.splitn(2, |byte| *byte == separator);
    parts.next().zip(parts.next())
}

fn position(digits: &[u8]) -> Option<usize> {
    number(digits).map(|number| usize::try_from(number).unwrap_or(usize::MAX))
}

/// Positions in an object can be rounded up and added without an overflow.
pub(crate) const LENGTH_MAX: usize = usize::MAX / 4;
