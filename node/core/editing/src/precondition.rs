//! Entity tags of documents, and the conditions of `If-Match` and `If-None-Match` (RFC 9110).

/// Returns the entity tag of everything in this version of a tenant's document.
pub fn entity_tag(version: u64) -> String {
    format!("\"{version}\"")
}

/// The values of the conditional headers of a call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Precondition {
    pub if_match: Option<String>,
    pub if_none_match: Option<String>,
}

impl Precondition {
    /// Returns whether a change may proceed. `version` is `None` if its target does not exist.
    pub fn holds(&self, version: Option<u64>) -> bool {
        let tag = version.map(entity_tag);
        let lists = |header: &str, is_weak: bool| {
            let mut listed = header.split(',').map(str::trim);
            let is_same = |listed: &str, tag: &str| {
                listed == "*" || listed == tag || is_weak && listed.strip_prefix("W/") == Some(tag)
            };
            tag.as_deref().is_some_and(|tag| listed.any(|listed| is_same(listed, tag)))
        };
        self.if_match.as_deref().is_none_or(|header| lists(header, false))
            && self.if_none_match.as_deref().is_none_or(|header| !lists(header, true))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn if_match_needs_a_strong_tag_and_if_none_match_the_absence_of_any() {
        for (header, version, matches, matches_none) in [
            ("\"3\"", Some(3), true, false),
            ("\"1\", \"3\"", Some(3), true, false),
            ("\"1\"", Some(3), false, true),
            ("3", Some(3), false, true),
            ("W/\"3\"", Some(3), false, false),
            ("*", Some(3), true, false),
            ("*", None, false, true),
        ] {
            let value = Some(header.to_owned());
            let if_match = Precondition { if_match: value.clone(), if_none_match: None };
            let if_none_match = Precondition { if_match: None, if_none_match: value };
            assert_eq!(if_match.holds(version), matches, "{header}");
            assert_eq!(if_none_match.holds(version), matches_none, "{header}");
        }
        assert!(Precondition::default().holds(None));
    }
}
