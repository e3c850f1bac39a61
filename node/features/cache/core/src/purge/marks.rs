//! What a purge is compared with to select a stored response. A *mark* is the hash of its URL, of a prefix of that, or of a tag.

use std::sync::Arc;

use graticule_node_http::headers::Headers;
use smallvec::SmallVec;

use super::wildcard::{Shape, Wildcard, url_text};
use super::{Mark, prefixes};
use crate::block::allocated;

#[derive(Debug, Clone, Default)]
pub(crate) struct Marks {
    /// Those of a short path without tags need no allocation.
    hashes: SmallVec<[Mark; 4]>,
    /// The beginnings of its URL and of its tags, one in each line, which wildcards are compared with.
    text: Option<Arc<[u8]>>,
}

impl Marks {
    /// `path` is normalized, and `target` lacks the ignored parameters. `url` is the mark of the URL as it was requested,
    /// by which unsafe requests purge.
    pub(crate) fn of(host: &str, path: &str, target: &str, url: Mark, response: &Headers) -> Self {
        let keys = response
            .elements("surrogate-key")
            .chain(response.elements("cache-tag"))
            .flat_map(|keys| keys.split(u8::is_ascii_whitespace));
        let mut tags = keys.filter(|key| !key.is_empty());
        let mut hashes = vec![url, Mark::decoded_url(host, path, target)];
        hashes.dedup();
        hashes.extend(prefixes(host, path));
        let mut text = url_text(host, path, Some(super::query_of(target).unwrap_or_default()));
        for tag in tags.by_ref().take(TAGS_MAX) {
            hashes.push(Mark::of_tag(tag));
            text.push(b'\n');
            text.extend_from_slice(&tag[..tag.len().min(Wildcard::TAG_BYTES_MAX)]);
        }
        hashes.extend(tags.next().map(|_| Mark::ANY_TAG));
        Self { hashes: SmallVec::from_slice(&hashes), text: Some(text.into()) }
    }

    pub(crate) fn hashes(&self) -> &[Mark] {
        &self.hashes
    }

    /// Returns the wildcards of one shape that match.
    pub(crate) fn wildcards(&self, shape: Shape) -> impl Iterator<Item = Wildcard> {
        let lines = self.text().split(|byte| *byte == b'\n');
        let (skipped, taken) = if shape.is_for_tags() { (1, TAGS_MAX) } else { (0, 1) };
        lines.skip(skipped).take(taken).filter_map(move |line| shape.wildcard_of(line))
    }

    pub(crate) fn text(&self) -> &[u8] {
        self.text.as_deref().unwrap_or_default()
    }

    /// Returns its memory, without that of the struct itself.
    pub(crate) fn weight(&self) -> usize {
        let hashes = if self.hashes.spilled() { size_of_val(self.hashes()) } else { 0 };
        allocated(hashes) + allocated(2 * size_of::<usize>() + self.text().len())
    }
}

impl Drop for Marks {
    /// Overwrites the URL, as the arena does with the rest of a response.
    fn drop(&mut self) {
        if let Some(text) = self.text.as_mut().and_then(Arc::get_mut) {
            text.fill(0);
            std::hint::black_box(text);
        }
    }
}

const TAGS_MAX: usize = 64;
