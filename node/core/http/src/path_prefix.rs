//! The path prefixes of claims, routes and content rules.

/// A path prefix that matches whole segments: `/a` matches `/a` and `/a/b`, not `/ab`.
///
/// Prefixes and the paths that they are compared with are normalized as in [`path`](crate::path).
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PathPrefix(String);

impl PathPrefix {
    /// Creates a prefix, if `text` begins with `/`. A trailing `/` is ignored.
    pub fn new(text: &str) -> Option<Self> {
        text.starts_with('/').then(|| Self(text.trim_end_matches('/').to_owned()))
    }

    /// Returns whether `path` begins with the prefix.
    #[inline]
    pub fn matches(&self, path: &str) -> bool {
        path.strip_prefix(self.0.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }

    /// Returns the prefix without a trailing `/`, so that the root is empty.
    #[inline]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the prefix as a path, so that the root is `/`.
    #[inline]
    pub fn as_path(&self) -> &str {
        if self.0.is_empty() { "/" } else { &self.0 }
    }
}

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(seeded())]

        #[test]
        fn prefix_matches_the_paths_that_begin_with_its_segments(prefix in "(/[aA]{1,2}){0,2}", path in "(/[aA]{1,2}){1,3}/?") {
            let [expected, found] = [&prefix, &path].map(|text| text.split('/').collect::<Vec<_>>());
            let prefix = PathPrefix::new(&format!("{prefix}/")).unwrap();
            prop_assert_eq!(prefix.matches(&path), found.starts_with(&expected));
            prop_assert_eq!(PathPrefix::new(prefix.as_path()), Some(prefix));
        }
    }
}
