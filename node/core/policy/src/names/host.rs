//! The hosts that a claim matches: one name, or every name under a suffix.

use std::borrow::Cow;
use std::str::FromStr;

use idna::AsciiDenyList;

/// A host in lower case, without port and trailing dot. Internationalized names are in their ASCII
/// (Punycode) form and IPv6 addresses in brackets, to match [`Host::name`](graticule_node_http::headers::Host::name).
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
pub enum HostPattern {
    /// `shop.example`.
    Exact(String),
    /// `*.shop.example`, kept as `shop.example`: any host with at least one label in front.
    #[display("*.{_0}")]
    Wildcard(String),
}

/// The error for a text that is not a host pattern.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HostPatternError {
    /// It has a scheme or a path.
    #[error("expected a host alone, without scheme or path")]
    Url,
    /// It has a port.
    #[error("expected a host without port")]
    Port,
    /// It has non-ASCII characters that internationalized names cannot contain.
    #[error("expected a host name, found characters that are not allowed in one")]
    NotAscii,
    /// It has a `*` that is not a whole label in front of others.
    #[error("expected `*` as the first label only, as in `*.shop.example`; for every host leave `host` out")]
    Wildcard,
    /// It is empty, too long, or a label of it is.
    #[error("expected labels of 1 to 63 bytes, 253 bytes in all")]
    Length,
    /// A label has a character that labels may not have, or begins or ends with `-`.
    #[error("expected labels of letters, digits, `-` and `_`, with no `-` at either end")]
    Label,
}

impl HostPattern {
    /// Returns whether it is one name of several labels that a CA could certify, and no address or wildcard.
    pub fn is_domain_name(&self) -> bool {
        matches!(self, Self::Exact(_)) && self.is_certifiable()
    }

    /// Returns whether it is a domain name, or the wildcard of one.
    pub fn is_certifiable(&self) -> bool {
        let name = self.name();
        name.contains('.') && !name.contains([':', '_']) && name.parse::<std::net::Ipv4Addr>().is_err()
    }

    /// Returns whether it is the name of a registered domain itself, which cannot have a CNAME.
    pub fn is_apex(&self) -> bool {
        matches!(self, Self::Exact(name) if psl::domain_str(name) == Some(name.as_str()))
    }

    /// Returns whether it is a wildcard that matches all hosts of `inner`.
    pub fn includes(&self, inner: &Self) -> bool {
        matches!(self, Self::Wildcard(suffix)
            if inner.name().strip_suffix(suffix.as_str()).is_some_and(|labels| labels.ends_with('.')))
    }

    /// Maximum length of a host name in DNS, in bytes.
    pub const BYTES_MAX: usize = 253;

    /// Parses a single host name for DNS lookups; `None` if it is invalid or a wildcard. A trailing dot
    /// is kept, because it prevents the resolver from applying its search domains.
    pub fn resolvable(text: &str) -> Option<String> {
        match text.parse().ok()? {
            Self::Exact(name) if text.ends_with('.') => Some(name + "."),
            Self::Exact(name) => Some(name),
            Self::Wildcard(_) => None,
        }
    }

    /// Returns the name, or the suffix of all names that a wildcard matches.
    pub fn name(&self) -> &str {
        match self {
            Self::Exact(name) | Self::Wildcard(name) => name,
        }
    }
}

impl FromStr for HostPattern {
    type Err = HostPatternError;

    fn from_str(text: &str) -> Result<Self, HostPatternError> {
        match text.strip_prefix("*.") {
            Some(suffix) => name(suffix).map(Self::Wildcard),
            None => name(text).map(Self::Exact),
        }
    }
}

fn name(text: &str) -> Result<String, HostPatternError> {
    let ascii = if text.is_ascii() { Cow::Borrowed(text) } else { international(text)? };
    let name = ascii.strip_suffix('.').unwrap_or(&ascii);
    check(name).map(|()| name.to_ascii_lowercase())
}

/// Converts an internationalized name to the ASCII form that DNS and requests use.
fn international(text: &str) -> Result<Cow<'_, str>, HostPatternError> {
    // IDNA accepts typographic quotes and dashes, which are almost certainly mistakes. A character has
    // up to four bytes in UTF-8.
    let is_punctuation =
        |letter| matches!(letter, '\u{ab}' | '\u{bb}' | '\u{2010}'..='\u{2027}' | '\u{2030}'..='\u{205e}');
    if text.len() > 4 * HostPattern::BYTES_MAX {
        return Err(HostPatternError::Length);
    }
    if text.contains(is_punctuation) {
        return Err(HostPatternError::NotAscii);
    }
    idna::domain_to_ascii_cow(text.as_bytes(), AsciiDenyList::EMPTY).map_err(|_| HostPatternError::NotAscii)
}

fn check(name: &str) -> Result<(), HostPatternError> {
    let label_legal = |label: &str| {
        let legal = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        label.bytes().all(legal) && !label.starts_with('-') && !label.ends_with('-')
    };
    if name.contains('/') {
        Err(HostPatternError::Url)
    } else if name.contains('*') {
        Err(HostPatternError::Wildcard)
    } else if name.contains(':') {
        Err(HostPatternError::Port)
    } else if name.len() > HostPattern::BYTES_MAX
        || name.split('.').any(|label| !(1..=LABEL_BYTES_MAX).contains(&label.len()))
    {
        Err(HostPatternError::Length)
    } else if !name.split('.').all(label_legal) {
        Err(HostPatternError::Label)
    } else {
        Ok(())
    }
}

const LABEL_BYTES_MAX: usize = 63;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names_and_wildcards_are_converted_to_lower_case() {
        assert_eq!("Shop.Example".parse(), Ok(HostPattern::Exact("shop.example".to_owned())));
        assert_eq!("*.Shop.example".parse(), Ok(HostPattern::Wildcard("shop.example".to_owned())));
        assert_eq!("10.0.0.1".parse(), Ok(HostPattern::Exact("10.0.0.1".to_owned())));
    }

    #[test]
    fn trailing_dot_is_kept_for_resolvers_only() {
        assert_eq!("shop.example.".parse(), Ok(HostPattern::Exact("shop.example".to_owned())));
        assert_eq!("*.shop.example.".parse(), Ok(HostPattern::Wildcard("shop.example".to_owned())));
        assert_eq!(HostPattern::resolvable("API.internal."), Some("api.internal.".to_owned()));
        assert_eq!(HostPattern::resolvable("API.internal"), Some("api.internal".to_owned()));
        assert_eq!(HostPattern::resolvable("*.internal."), None);
    }

    #[test]
    fn internationalized_names_are_converted_to_ascii() {
        for written in
            ["b\u{fc}cher.example", "B\u{dc}CHER.example.", "bu\u{308}cher.example", "XN--BCHER-KVA.example"]
        {
            assert_eq!(
                written.parse(),
                Ok(HostPattern::Exact("xn--bcher-kva.example".to_owned())),
                "{written}"
            );
        }
        let wildcard = HostPattern::Wildcard("xn--bcher-kva.example".to_owned());
        assert_eq!("*.b\u{fc}cher.example".parse(), Ok(wildcard));
    }

    #[test]
    fn invalid_hosts_are_rejected_for_the_right_reason() {
        let long_label = "a".repeat(64);
        let long_name = ["a"; 128].join(".");
        for (text, error) in [
            ("https://shop.example", HostPatternError::Url),
            ("shop.example/x", HostPatternError::Url),
            ("shop.example:80", HostPatternError::Port),
            ("\u{201c}shop.example\u{201d}", HostPatternError::NotAscii),
            ("shop\u{2013}1.example", HostPatternError::NotAscii),
            ("shop\u{a0}.example", HostPatternError::Label),
            ("b\u{fc}cher.example:80", HostPatternError::Port),
            ("*", HostPatternError::Wildcard),
            ("shop.*.example", HostPatternError::Wildcard),
            ("*.*.example", HostPatternError::Wildcard),
            ("", HostPatternError::Length),
            ("*.", HostPatternError::Length),
            ("shop..example", HostPatternError::Length),
            ("shop.example..", HostPatternError::Length),
            (".", HostPatternError::Length),
            (long_label.as_str(), HostPatternError::Length),
            (long_name.as_str(), HostPatternError::Length),
            ("-shop.example", HostPatternError::Label),
            ("shop example", HostPatternError::Label),
        ] {
            assert_eq!(text.parse::<HostPattern>(), Err(error), "{text}");
        }
    }

    proptest! {
        #[test]
        fn pattern_is_displayed_as_it_was_written(text in "(\\*\\.)?[a-z0-9_.*:/-]{0,40}") {
            if let Ok(pattern) = text.parse::<HostPattern>() {
                prop_assert_eq!(pattern.to_string(), text.strip_suffix('.').unwrap_or(&text));
            }
        }

        #[test]
        fn arbitrary_text_does_not_panic(text in "\\PC{0,40}") {
            if let Ok(pattern) = text.parse::<HostPattern>() {
                prop_assert!(pattern.to_string().is_ascii());
            }
        }
    }
}
