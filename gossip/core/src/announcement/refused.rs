//! The documents that a node refuses to apply, encoded as one gossip value: `2 fleet.toml
//! tenants/acme.toml`.

/// Documents on a node's disk that the node refuses to apply.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RefusedDocuments {
    count: u32,
    named: Vec<String>,
}

impl RefusedDocuments {
    /// Counts `files` and keeps the names of the first 16. Names are truncated to 100 characters, and
    /// every character that is not visible ASCII becomes `?`.
    pub fn new(files: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let mut refused = Self::default();
        for file in files {
            refused.count = refused.count.saturating_add(1);
            if refused.named.len() < NAMED_MAX {
                let shown = |c: char| if c.is_ascii_graphic() { c } else { '?' };
                refused.named.push(file.as_ref().chars().take(NAME_BYTES_MAX).map(shown).collect());
            }
        }
        refused
    }

    /// Returns the number of refused documents.
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns the file names of the first 16 refused documents.
    pub fn named(&self) -> &[String] {
        &self.named
    }

    pub(super) fn to_value(&self) -> String {
        let count = self.count.to_string();
        std::iter::once(count.as_str())
            .chain(self.named.iter().map(String::as_str))
            .collect::<Vec<_>>()
            .join(" ")
    }

    /// Decodes a gossip value leniently: an unreadable count is 0. The result is only displayed, so
    /// errors do not matter.
    pub(super) fn from_value(value: &str) -> Self {
        let mut words = value.split(' ').filter(|word| !word.is_empty());
        let count = words.next().and_then(|count| count.parse().ok()).unwrap_or_default();
        let named = Self::new(words.take(count as usize)).named;
        Self { count, named }
    }
}

/// Maximum number of file names in a value. The node itself reports all refused documents.
const NAMED_MAX: usize = 16;
/// Maximum length of a file name. Together with [`NAMED_MAX`], this keeps a value below 2 KiB.
const NAME_BYTES_MAX: usize = 100;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn value_round_trips_for_any_file_names(files in prop::collection::vec(".{1,120}", 0..40)) {
            let refused = RefusedDocuments::new(&files);
            prop_assert_eq!(refused.count() as usize, files.len());
            prop_assert!(refused.to_value().len() < 2_048);
            prop_assert_eq!(RefusedDocuments::from_value(&refused.to_value()), refused);
        }

        #[test]
        fn decoded_file_names_are_bounded_and_printable(value in ".{0,300}") {
            let read = RefusedDocuments::from_value(&value);
            prop_assert!(read.named().iter().flat_map(|name| name.bytes()).all(|byte| byte.is_ascii_graphic()));
            prop_assert!(read.named().len() <= NAMED_MAX.min(read.count() as usize));
        }
    }

    #[test]
    fn value_contains_count_and_file_names() {
        let refused = RefusedDocuments::new(["fleet.toml", "tenants/my shop.toml"]);
        assert_eq!(refused.to_value(), "2 fleet.toml tenants/my?shop.toml");
        assert_eq!(RefusedDocuments::default().to_value(), "0");
    }
}
