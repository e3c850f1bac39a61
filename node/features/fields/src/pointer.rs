//! JSON pointers (RFC 6901) in which `*` stands for every member or item.

use std::fmt;
use std::str::FromStr;

use jsonptr::Token;

/// The values that a rule selects. The empty pointer selects the whole text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pointer {
    text: Box<str>,
    pub(crate) segments: Box<[Segment]>,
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
    #[error("expected `~0` for `~`, or `~1` for `/`")]
    Escape,
    #[error("a pointer has at most {SEGMENTS_MAX} segments and {BYTES_MAX} bytes")]
    TooLong,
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
        let segments = text.split('/').skip(1).map(Segment::read).collect::<Result<_, _>>()?;
        Ok(Self { text: text.into(), segments })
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
            ("/**/email", PointerError::PartialWildcard),
            ("/items[*]/email", PointerError::PartialWildcard),
            ("/a~", PointerError::Escape),
            (&"/a".repeat(33), PointerError::TooLong),
        ] {
            assert_eq!(text.parse::<Pointer>(), Err(error), "{text}");
        }
    }
}
