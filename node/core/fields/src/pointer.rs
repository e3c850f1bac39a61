//! JSON pointers (RFC 6901) in which `*` stands for every member or item, and `**` for any number of levels.

use std::fmt;
use std::str::FromStr;

use jsonptr::Token;

/// The values that a rule selects. The empty pointer selects the whole text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pointer {
    text: Box<str>,
    /// Without `**`.
    pub(crate) segments: Box<[Segment]>,
    /// Whether `**` precedes the last segment, which then selects members at its depth and at all greater ones.
    pub(crate) is_deep: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Segment {
    Any,
    /// A member of an object. A number also selects the item at that `index` of an array.
    Named {
        name: Box<str>,
        index: Option<u32>,
    },
}

/// The error for a text that is not a [`Pointer`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PointerError {
    #[error("expected a JSON pointer that begins with `/`, such as `/items/*/email`")]
    Start,
    #[error("expected a name or `*` after each `/`; the pointer to the whole body is \"\"")]
    EmptySegment,
    #[error("`*` stands for one whole name or index, as in `/items/*/email`")]
    PartialWildcard,
    #[error("expected exactly one name after `**`, as in `/**/email` or `/items/**/email`")]
    DeepWildcard,
    #[error("expected `~0` for `~`, or `~1` for `/`")]
    Escape,
    #[error("a pointer has at most {SEGMENTS_MAX} segments and {BYTES_MAX} bytes")]
    TooLong,
}

impl Pointer {
    /// Returns the name that it ends with, unless that is `*`.
    pub fn name(&self) -> Option<&str> {
        match self.segments.last()? {
            Segment::Named { name, .. } => Some(name),
            Segment::Any => None,
        }
    }

    /// Returns the segment for the members or items of a value at `depth`, and whether it is the last.
    #[inline]
    pub(crate) fn segment(&self, depth: usize) -> (Option<&Segment>, bool) {
        let position = if self.is_deep { depth.min(self.segments.len() - 1) } else { depth };
        (self.segments.get(position), position + 1 == self.segments.len())
    }

    /// Returns whether it certainly selects all that `other` does.
    pub(crate) fn covers(&self, other: &Self) -> bool {
        match (self.segments.split_last(), other.segments.split_last()) {
            (Some((name, parents)), Some((other_name, other_parents))) if self.is_deep => {
                name == other_name && other_parents.starts_with(parents)
            }
            _ => self == other,
        }
    }
}

impl FromStr for Pointer {
    type Err = PointerError;

    fn from_str(text: &str) -> Result<Self, PointerError> {
        if !text.is_empty() && !text.starts_with('/') {
            return Err(PointerError::Start);
        }
        if text.len() > BYTES_MAX || text.matches('/').count() > SEGMENTS_MAX {
            return Err(PointerError::TooLong);
        }
        let mut parts: Vec<&str> = text.split('/').skip(1).collect();
        let is_deep = matches!(parts[..], [.., "**", name] if name != "*");
        if is_deep {
            parts.remove(parts.len() - 2);
        }
        let mut segments = parts.into_iter().map(Segment::read).collect::<Result<Box<[_]>, _>>()?;
        if is_deep && let Some(Segment::Named { index, .. }) = segments.last_mut() {
            *index = None;
        }
        Ok(Self { text: text.into(), segments, is_deep })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.text.is_empty() { "the body" } else { &self.text })
    }
}

impl Segment {
    /// Refuses what its author probably means otherwise, because a rule that selects nothing hides nothing.
    fn read(text: &str) -> Result<Self, PointerError> {
        match text {
            "" => Err(PointerError::EmptySegment),
            "*" => Ok(Self::Any),
            "**" => Err(PointerError::DeepWildcard),
            _ if text.contains('*') => Err(PointerError::PartialWildcard),
            // The library would accept `~~0`.
            _ if text.contains("~~") => Err(PointerError::Escape),
            _ => Ok(Self::Named {
                name: Token::from_encoded(text).map_err(|_| PointerError::Escape)?.decoded().into(),
                index: text.parse().ok().filter(|index: &u32| index.to_string() == text),
            }),
        }
    }
}

const SEGMENTS_MAX: usize = 32;
const BYTES_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 6901, section 4.
    #[test]
    fn escapes_are_decoded_once_and_indexes_have_no_leading_zeros() {
        let named = |name: &str, index| Segment::Named { name: name.into(), index };
        let pointer: Pointer = "/a~1b/~01/*/10/01/+1".parse().unwrap();
        let expected = [
            named("a/b", None),
            named("~1", None),
            Segment::Any,
            named("10", Some(10)),
            named("01", None),
            named("+1", None),
        ];
        assert_eq!(*pointer.segments, expected);
    }

    #[test]
    fn pointers_that_would_silently_select_nothing_are_errors() {
        for (text, error) in [
            ("email", PointerError::Start),
            ("$.email", PointerError::Start),
            ("/", PointerError::EmptySegment),
            ("/a/", PointerError::EmptySegment),
            ("/**", PointerError::DeepWildcard),
            ("/**/*", PointerError::DeepWildcard),
            ("/**/**/email", PointerError::DeepWildcard),
            ("/**/buyer/email", PointerError::DeepWildcard),
            ("/items[*]/email", PointerError::PartialWildcard),
            ("/a~", PointerError::Escape),
            (&"/a".repeat(33), PointerError::TooLong),
        ] {
            assert_eq!(text.parse::<Pointer>(), Err(error), "{text}");
        }
    }
}
