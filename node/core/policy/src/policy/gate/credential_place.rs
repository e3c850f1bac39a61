//! The headers and cookies that consumers name for their credentials, in addition to the standard headers.

use graticule_node_http::headers::Headers;
use sha2::{Digest as _, Sha256};

use crate::policy::Digest;

/// A header or cookie with credentials.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct CredentialPlace {
    /// What it is, and what it contains.
    pub kind: PlaceKind,
    /// Its name; that of a header is in lower case, with `-` for `_`.
    pub name: Box<str>,
    /// The digest of its kind and name, which is the same on all nodes.
    pub digest: Digest,
}

/// The kind of a [`CredentialPlace`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PlaceKind {
    /// A header with an API key.
    KeyHeader,
    /// A header with a token.
    TokenHeader,
    /// A cookie with a token.
    TokenCookie,
}

/// The error for a request with several credentials in one place. A backend might read the one that is not verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Repeated;

impl CredentialPlace {
    pub fn new(kind: PlaceKind, name: &str) -> Self {
        let (label, name) = match kind {
            PlaceKind::KeyHeader | PlaceKind::TokenHeader => {
                ("header", name.to_ascii_lowercase().replace('_', "-"))
            }
            PlaceKind::TokenCookie => ("cookie", name.to_owned()),
        };
        Self { kind, digest: Digest(Sha256::digest(format!("{label} {name}")).into()), name: name.into() }
    }

    /// Returns what a request has in this place. Empty values do not count.
    pub(crate) fn find<'h>(&self, headers: &'h Headers) -> Result<Option<&'h [u8]>, Repeated> {
        if self.kind == PlaceKind::TokenCookie {
            // Browsers repeat a cookie that is set for several paths or domains.
            let mut values = self.cookie_values(headers);
            let first = values.next();
            return if values.all(|other| Some(other) == first) { Ok(first) } else { Err(Repeated) };
        }
        let mut values = self.header_values(headers);
        let first = values.next();
        if values.next().is_none() { Ok(first.filter(|value| !value.is_empty())) } else { Err(Repeated) }
    }

    /// Returns the values of the header, also of lines with `_` for `-`, which CGI backends cannot tell apart.
    pub(crate) fn header_values<'h>(&self, headers: &'h Headers) -> impl Iterator<Item = &'h [u8]> {
        let is_named = |name: &[u8]| {
            let dashed = name.iter().map(|byte| if *byte == b'_' { b'-' } else { *byte });
            name.len() == self.name.len() && dashed.eq(self.name.bytes())
        };
        headers.iter().filter(move |(name, _)| is_named(name)).map(|(_, value)| value.trim_ascii())
    }

    fn cookie_values<'h>(&self, headers: &'h Headers) -> impl Iterator<Item = &'h [u8]> {
        let cookies = headers.get_all("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
        let values = cookies.filter_map(|cookie| {
            let rest = cookie.trim_ascii().strip_prefix(self.name.as_bytes())?;
            match rest.trim_ascii_start().strip_prefix(b"=")?.trim_ascii_start() {
                [b'"', value @ .., b'"'] | value => Some(value),
            }
        });
        values.filter(|value| !value.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::lines;

    #[test]
    fn cookie_is_found_by_its_exact_name_unless_its_values_differ() {
        let place = CredentialPlace::new(PlaceKind::TokenCookie, "id");
        for (sent, expected) in [
            (&["a=1; id=t;b=2"][..], Ok(Some("t"))),
            (&["a=1", "id=\"t\""], Ok(Some("t"))),
            (&["id=t; id=t; id="], Ok(Some("t"))),
            (&["Id=t; id2=t; xid=t; a=id=t; id"], Ok(None)),
            (&["id=t", "id=u"], Err(Repeated)),
            (&["id=t; id = u"], Err(Repeated)),
        ] {
            let headers: Headers = sent.iter().map(|line| ("cookie", line)).collect();
            assert_eq!(place.find(&headers), expected.map(|value| value.map(str::as_bytes)), "{sent:?}");
        }
    }

    #[test]
    fn header_has_one_line_in_any_spelling() {
        let place = CredentialPlace::new(PlaceKind::TokenHeader, "X_Jwt");
        assert_eq!(place.find(&lines(&[("x-jwt", "t")])), Ok(Some(&b"t"[..])));
        assert_eq!(place.find(&lines(&[("x_jwt", "t")])), Ok(Some(&b"t"[..])));
        assert_eq!(place.find(&lines(&[("x-jwt", "t"), ("x_jwt", "u")])), Err(Repeated));
    }
}
