//! Digests of documents. Their canonical encoding depends only on the contents, not on layout, order or
//! comments.
//!
//! Every part is preceded by its length, so that different contents cannot have the same encoding.

use aws_lc_rs::digest::{Context, SHA256, digest};
use graticule_node_base::text::Hex;

/// A SHA-256 digest of one or all documents.
#[derive(derive_more::Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, derive_more::Display)]
#[display("{}", Hex(&self.0))]
#[debug("{self}")]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Returns the SHA-256 of `bytes`.
    pub fn of(bytes: impl AsRef<[u8]>) -> Self {
        let mut sum = [0; 32];
        sum.copy_from_slice(digest(&SHA256, bytes.as_ref()).as_ref());
        Self(sum)
    }

    /// Returns the first eight bytes as a big-endian number.
    pub fn prefix(&self) -> u64 {
        self.0.first_chunk().copied().map_or(0, u64::from_be_bytes)
    }
}

/// A canonical encoding under construction.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Canonical(Vec<u8>);

impl Default for Canonical {
    fn default() -> Self {
        Self(Vec::with_capacity(USUAL_BYTES))
    }
}

impl Canonical {
    /// Begins an encoding of the kind `name`, which ends with the version of the encoding.
    pub fn of(name: &str) -> Self {
        Self::default().text(name)
    }

    pub fn text(self, text: &str) -> Self {
        self.bytes(text.as_bytes())
    }

    pub fn number(mut self, number: u64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    /// Appends a digest or other bytes.
    pub fn bytes(mut self, bytes: &[u8]) -> Self {
        self = self.number(bytes.len() as u64);
        self.0.extend_from_slice(bytes);
        self
    }

    /// Appends parts whose order matters.
    pub fn list(self, parts: impl IntoIterator<Item = Self>) -> Self {
        let parts: Vec<Self> = parts.into_iter().collect();
        parts.iter().fold(self.number(parts.len() as u64), |all, part| all.bytes(&part.0))
    }

    /// Appends parts whose order does not matter.
    pub fn set(self, parts: impl IntoIterator<Item = Self>) -> Self {
        let mut parts: Vec<Self> = parts.into_iter().collect();
        parts.sort_unstable();
        self.list(parts)
    }

    /// Appends an optional part.
    pub fn maybe(self, part: Option<Self>) -> Self {
        self.list(part)
    }

    pub fn digest(&self) -> Digest {
        Digest::of(&self.0)
    }

    /// Returns the digest of this encoding followed by a [list](Self::list) and `rest`, and holds only one part of
    /// the list in memory at a time.
    pub(crate) fn digest_with_list(self, parts: impl ExactSizeIterator<Item = Self>, rest: &Self) -> Digest {
        let mut context = Context::new(&SHA256);
        context.update(&self.number(parts.len() as u64).0);
        for part in parts {
            context.update(&(part.0.len() as u64).to_be_bytes());
            context.update(&part.0);
        }
        context.update(&rest.0);
        let mut sum = [0; 32];
        sum.copy_from_slice(context.finish().as_ref());
        Digest(sum)
    }
}

/// Most encodings fit, and need not grow in several steps.
const USUAL_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn texts(texts: &[String]) -> Vec<Canonical> {
        texts.iter().map(|text| Canonical::default().text(text)).collect()
    }

    #[test]
    fn digest_is_sha_256_of_the_encoding() {
        assert_eq!(
            Canonical::default().digest().to_string(),
            "e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855"
        );
        assert_eq!(Canonical::of("a"), Canonical(vec![0, 0, 0, 0, 0, 0, 0, 1, b'a']));
    }

    proptest! {
        #[test]
        fn streamed_list_has_the_digest_of_the_whole_encoding(parts: Vec<String>, rest: String) {
            let whole = Canonical::of("kind").list(texts(&parts)).text(&rest).digest();
            let rest = Canonical::default().text(&rest);
            prop_assert_eq!(Canonical::of("kind").digest_with_list(texts(&parts).into_iter(), &rest), whole);
        }

        #[test]
        fn different_lists_have_different_encodings(a: Vec<String>, b: Vec<String>) {
            let equal = Canonical::default().list(texts(&a)) == Canonical::default().list(texts(&b));
            prop_assert_eq!(equal, a == b);
        }

        #[test]
        fn order_of_a_set_does_not_matter(a: Vec<String>, by in 0..8usize) {
            let mut turned = a.clone();
            turned.rotate_left(by.min(a.len()));
            prop_assert_eq!(Canonical::default().set(texts(&a)), Canonical::default().set(texts(&turned)));
        }

        #[test]
        fn missing_part_differs_from_an_empty_one(text: String) {
            let there = Canonical::default().maybe(Some(Canonical::default().text(&text)));
            prop_assert_ne!(there, Canonical::default().maybe(None));
        }
    }
}
