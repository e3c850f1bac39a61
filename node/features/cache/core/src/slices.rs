//! Objects that are stored in slices, and what keeps their versions apart.
//!
//! The entry of such an object has the head and no body. Each slice is another entry, whose key contains the id of the
//! object. A new version gets a new id, so it cannot find the slices of another.

use std::ops::Range;

use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Cache;

use crate::date;
use crate::range::{ByteRange, LENGTH_MAX, Part};
use crate::request::{Audience, Key, Profile};
use crate::secret::{Digest, Parts};

/// One version of a body. Its slices are freed when no entry and no request has it any more.
#[derive(Debug)]
pub struct Object {
    pub(crate) id: u64,
    pub length: usize,
    pub version: Version,
}

/// Equal for responses whose bodies are parts of the same bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Version(Digest);

impl Object {
    /// Returns the bytes of the slice that contains `position`.
    pub fn slice_at(&self, position: usize) -> Range<usize> {
        slice_at(position, self.length)
    }

    /// Returns what selects the slice that contains `position`, for a request that may get the object.
    pub fn slice_profile(&self, request: &Profile, position: usize) -> Profile {
        let digest = [self.id, (position / SLICE_BYTES) as u64];
        Profile { key: Key { digest, ..request.key }, audience: Audience::Anonymous, ..*request }
    }
}

impl Version {
    /// Returns `None` if the response has no strong validator (RFC 9110, section 8.8).
    pub fn of(response: &Headers, length: usize, profile: &Profile) -> Option<Self> {
        let tag = response.get("etag").unwrap_or_default();
        let mut parts = Parts::default();
        parts.push(tag);
        if tag.is_empty() || tag.starts_with(b"W/") {
            let modified = response.get_only("last-modified")?;
            let time = date::parse(modified)?;
            // Content can change twice within the second in which it is sent.
            if response.get("date").and_then(date::parse).is_some_and(|sent| sent <= time) {
                return None;
            }
            parts.push(modified);
        }
        parts.push(&length.to_be_bytes());
        response.get_all("content-encoding").for_each(|encoding| parts.push(encoding));
        Some(Self(parts.digest(profile.secret)))
    }
}

impl ByteRange {
    /// Returns a range that contains all slices of which this one has a byte.
    pub fn widened(self) -> Self {
        match self {
            Self::From { start, end } if start <= LENGTH_MAX => Self::From {
                start: start - start % SLICE_BYTES,
                end: end.filter(|end| *end <= LENGTH_MAX).map(|end| end.next_multiple_of(SLICE_BYTES)),
            },
            Self::Suffix(bytes @ 1..=LENGTH_MAX) => Self::Suffix(bytes + SLICE_BYTES),
            unchanged => unchanged,
        }
    }
}

impl Part {
    /// Returns whether it is too long or too incomplete for one entry, and has at least one slice that may be stored.
    pub fn is_for_slices(&self, settings: &Cache) -> bool {
        let first = self.span.start.next_multiple_of(SLICE_BYTES);
        (!self.is_whole() || self.length > WHOLE_BYTES_MAX)
            && settings.body_bytes_max.is_none_or(|bytes_max| self.length <= bytes_max as usize)
            && first < self.length
            && slice_at(first, self.length).end <= self.span.end
    }
}

/// Returns the length up to which a body is stored that cannot be sliced.
pub fn whole_bytes_max(settings: &Cache) -> usize {
    settings.body_bytes_max.map_or(WHOLE_BYTES_MAX, |bytes_max| bytes_max as usize)
}

fn slice_at(position: usize, length: usize) -> Range<usize> {
    let start = position - position % SLICE_BYTES;
    start..length.min(start + SLICE_BYTES)
}

pub const SLICE_BYTES: usize = 1 << 20;
const WHOLE_BYTES_MAX: usize = 8 << 20;

#[cfg(test)]
mod tests;
