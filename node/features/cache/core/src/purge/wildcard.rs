//! A trailing `*` in a purge: the length and the hash of what precedes it, so that no URL travels between nodes.

use siphasher::sip::SipHasher13;

use super::{Mark, decoded};

/// Its upper 16 bits are its shape. A collision only purges too much.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Wildcard(pub(crate) Mark);

/// Whether a wildcard is for URLs or for tags, and how many of their bytes it compares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shape(u16);

impl Wildcard {
    /// A wildcard after a longer text purges everything that begins like it.
    pub(super) const TAG_BYTES_MAX: usize = 128;
    const URL_BYTES_MAX: usize = 1_024;

    /// `stem` is from [`url_text`].
    pub(super) fn of_url(stem: &[u8]) -> Self {
        Self::new(Shape(stem.len() as u16), stem)
    }

    pub(super) fn of_tag(stem: &[u8]) -> Self {
        let stem = &stem[..stem.len().min(Self::TAG_BYTES_MAX)];
        Self::new(Shape(FOR_TAGS | stem.len() as u16), stem)
    }

    fn new(Shape(shape): Shape, stem: &[u8]) -> Self {
        let hash = SipHasher13::new_with_keys(b'w'.into(), 0).hash(stem);
        Self(Mark((u64::from(shape) << 48) | (hash >> 16)))
    }

    pub(crate) fn shape(self) -> Shape {
        let Mark(bits) = self.0;
        Shape((bits >> 48) as u16)
    }
}

impl Shape {
    pub(super) fn is_for_tags(self) -> bool {
        self.0 & FOR_TAGS != 0
    }

    /// Returns the wildcard of this shape that matches `text`, unless that is too short.
    pub(super) fn wildcard_of(self, text: &[u8]) -> Option<Wildcard> {
        Some(Wildcard::new(self, text.get(..usize::from(self.0 & !FOR_TAGS))?))
    }
}

/// Returns the beginning of a URL in the one form that all its spellings have. `path` is normalized.
pub(super) fn url_text(host: &str, path: &str, query: Option<&str>) -> Vec<u8> {
    let mut text = [host.strip_suffix('.').unwrap_or(host), path].concat().into_bytes();
    let host_bytes = text.len() - path.len();
    text[..host_bytes].make_ascii_lowercase();
    if let Some(query) = query {
        text.push(b'?');
        text.extend(decoded(query).take(Wildcard::URL_BYTES_MAX));
    }
    text.truncate(Wildcard::URL_BYTES_MAX);
    text
}

const FOR_TAGS: u16 = 1 << 15;
