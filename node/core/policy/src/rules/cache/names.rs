//! Lists of names of cookies or query parameters, in which `*` stands for any text.

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, text, values};

use crate::condition::decoded;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NamePatterns(Vec<Box<[u8]>>);

impl NamePatterns {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn matches(&self, name: &[u8]) -> bool {
        self.0.iter().any(|pattern| matches(pattern, name, |byte| byte))
    }

    /// Returns whether some backend takes the name of a cookie for one of these. ASP.NET ignores letter case, and PHP
    /// decodes names and replaces their dots and brackets.
    pub fn resembles(&self, name: &[u8]) -> bool {
        let fold = |byte: u8| if b". [".contains(&byte) { b'_' } else { byte.to_ascii_lowercase() };
        let has = |name: &[u8]| self.0.iter().any(|pattern| matches(pattern, name, fold));
        has(name)
            || name.contains(&b'%')
                && str::from_utf8(name).is_ok_and(|name| has(&decoded(name).collect::<Vec<_>>()))
    }

    /// Returns whether the name of a query parameter matches in any percent-encoding.
    pub(super) fn matches_encoded(&self, name: &str) -> bool {
        if name.contains(['%', '+']) {
            self.matches(&decoded(name).collect::<Vec<_>>())
        } else {
            self.matches(name.as_bytes())
        }
    }

    /// Returns whether it lists every pattern of `other`.
    pub(super) fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|pattern| self.0.contains(pattern))
    }

    pub(super) fn describe(&self) -> String {
        self.0.iter().map(|pattern| String::from_utf8_lossy(pattern)).collect::<Vec<_>>().join(" ")
    }

    pub(super) fn read_parameters(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let parameter = |diagnostics: &Diagnostics, node: &Node| -> Option<Box<[u8]>> {
            let written = name(diagnostics, node, "query parameter", b"&=?#", "utm_*")?;
            Some(decoded(&written).collect())
        };
        values(PATTERNS_MAX, parameter)(diagnostics, node).map(Self)
    }

    pub(super) fn read_cookies(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        let cookie = |diagnostics: &Diagnostics, node: &Node| -> Option<Box<[u8]>> {
            Some(name(diagnostics, node, "cookie", b"=;,\"\\^?()", "_ga*")?.into_bytes().into())
        };
        values(PATTERNS_MAX, cookie)(diagnostics, node).map(Self)
    }

    /// Like [`read_cookies`](Self::read_cookies), but `true` stands for all cookies, and `false` for none.
    pub(super) fn read_cookies_or_all(diagnostics: &Diagnostics, node: &Node) -> Option<Self> {
        match node.as_boolean() {
            Some(true) => Some(Self(vec![Box::from(*b"*")])),
            Some(false) => Some(Self::default()),
            None if node.as_list().is_some() => Self::read_cookies(diagnostics, node),
            None => {
                mismatch(diagnostics, node, "true, false or a list of cookies");
                None
            }
        }
    }
}

fn name(diagnostics: &Diagnostics, node: &Node, kind: &str, illegal: &[u8], example: &str) -> Option<String> {
    let name = text(diagnostics, node)?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic() && !illegal.contains(&byte)) {
        let help =
            format!("write each name as clients send it, with `*` for any text, such as \"{example}\"");
        diagnostics.error_with(node.location, format!("expected the name of one {kind}"), help);
        return None;
    }
    Some(name)
}

/// Compares bytes as `fold` returns them. Each part between two stars takes its first place, so nothing is tried twice.
fn matches(pattern: &[u8], name: &[u8], fold: impl Fn(u8) -> u8) -> bool {
    let equal = |a: &[u8], b: &[u8]| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| fold(*a) == fold(*b));
    let mut parts = pattern.split(|byte| *byte == b'*');
    let first = parts.next().unwrap_or_default();
    let Some(last) = parts.next_back() else { return equal(first, name) };
    let Some((start, rest)) = name.split_at_checked(first.len()) else { return false };
    let Some(middle_bytes) = rest.len().checked_sub(last.len()) else { return false };
    let (mut middle, end) = rest.split_at(middle_bytes);
    if !equal(first, start) || !equal(last, end) {
        return false;
    }
    for part in parts.filter(|part| !part.is_empty()) {
        let Some(at) = middle.windows(part.len()).position(|window| equal(part, window)) else {
            return false;
        };
        middle = &middle[at + part.len()..];
    }
    true
}

pub(super) const PATTERNS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn patterns(pattern: &str) -> NamePatterns {
        NamePatterns(vec![pattern.as_bytes().into()])
    }

    #[test]
    fn star_stands_for_any_text() {
        for (pattern, matching, other) in [
            ("_ga", "_ga", "_ga_1 _GA _g x_ga"),
            ("_ga*", "_ga _ga_1", "_g x_ga"),
            ("*clid", "clid gclid", "clids"),
            ("a*a", "aa aba", "a ab"),
            ("a*b*c*d", "abcd a-c-b-c-d", "acbd abd"),
            ("**", "a *", ""),
        ] {
            let matches = |name: &str| patterns(pattern).matches(name.as_bytes());
            assert!(matching.split_whitespace().all(matches), "{pattern}");
            assert!(!other.split_whitespace().any(matches), "{pattern}");
        }
    }

    #[test]
    fn cookie_resembles_every_name_that_a_backend_takes_it_for() {
        for name in ["my_session1", "MY_SESSION", "my.session", "my[session", "my%5Fsession"] {
            assert!(patterns("my_session*").resembles(name.as_bytes()), "{name}");
        }
        assert!(!patterns("my_session*").resembles(b"my-session"));
    }
}
