//! The headers and cookies that consumers name for their credentials, in addition to the standard headers.

use graticule_node_http::headers::Headers;
use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::HeaderName;

use crate::condition::{cookie_values, header_values};
use crate::digest::Digest;
use crate::rules::shared::is_interpreted_header;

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
        Self { kind, digest: Digest::of(format!("{label} {name}")), name: name.into() }
    }

    /// Returns what a request has in this place. Empty values do not count.
    pub(crate) fn find<'h>(&self, headers: &'h Headers) -> Result<Option<&'h [u8]>, Repeated> {
        if self.kind == PlaceKind::TokenCookie {
            // Browsers repeat a cookie that is set for several paths or domains.
            let mut values = cookie_values(headers, &self.name);
            let first = values.next();
            return if values.all(|other| Some(other) == first) { Ok(first) } else { Err(Repeated) };
        }
        let mut values = self.header_values(headers);
        let first = values.next();
        if values.next().is_none() { Ok(first.filter(|value| !value.is_empty())) } else { Err(Repeated) }
    }

    /// Returns everything that a request has in this place.
    pub fn values<'h>(&self, headers: &'h Headers) -> impl Iterator<Item = &'h [u8]> {
        let is_cookie = self.kind == PlaceKind::TokenCookie;
        let cookies = is_cookie.then(|| cookie_values(headers, &self.name)).into_iter().flatten();
        cookies.chain((!is_cookie).then(|| self.header_values(headers)).into_iter().flatten())
    }

    /// Returns the values of the header, also of lines with other punctuation, which CGI backends cannot tell apart.
    pub(crate) fn header_values<'h>(&self, headers: &'h Headers) -> impl Iterator<Item = &'h [u8]> {
        header_values(headers, &self.name)
    }
}

/// Reads the places from the table of a consumer.
pub(super) fn read(table: &Table<'_>) -> Vec<CredentialPlace> {
    let kind = if table.entry("keys").is_some() { PlaceKind::KeyHeader } else { PlaceKind::TokenHeader };
    let header = table.optional("header", |diagnostics, node| header(diagnostics, node, kind));
    let cookie =
        table.optional("cookie", |diagnostics, node| place(diagnostics, node, PlaceKind::TokenCookie));
    header.into_iter().chain(cookie).map(|place| place.value).collect()
}

/// Reports too many places, and a header for both keys and tokens: backends receive the one, but not the other.
pub(super) fn check_all(diagnostics: &Diagnostics, location: Location, places: &[CredentialPlace]) {
    if places.len() > PLACES_MAX {
        diagnostics.error(location, format!("the consumers name more than {PLACES_MAX} headers and cookies"));
        return;
    }
    let names = |kind| places.iter().filter(move |place| place.kind == kind).map(|place| &place.name);
    for name in
        names(PlaceKind::KeyHeader).filter(|name| names(PlaceKind::TokenHeader).any(|other| other == *name))
    {
        let message = format!("consumers name the header `{name}` for both keys and tokens");
        diagnostics.error_with(location, message, "use one header for each kind of credential");
    }
}

fn header(diagnostics: &Diagnostics, node: &Node, kind: PlaceKind) -> Option<CredentialPlace> {
    let place = place(diagnostics, node, kind)?;
    let name = &*place.name;
    if name == "authorization" || name == "x-api-key" {
        let help = "remove `header`; keys are read from both, and tokens from `authorization`";
        diagnostics.error_with(node.location, format!("`{name}` is a standard header for credentials"), help);
        return None;
    }
    if is_interpreted_header(name) || name == "origin" {
        let help = "name a header that has no other meaning, such as `apikey`";
        diagnostics.error_with(node.location, format!("`{name}` cannot carry credentials"), help);
        return None;
    }
    Some(place)
}

fn place(diagnostics: &Diagnostics, node: &Node, kind: PlaceKind) -> Option<CredentialPlace> {
    let name = text(diagnostics, node)?;
    // The names of headers and of cookies are both tokens of HTTP.
    if name.len() > NAME_BYTES_MAX || name.parse::<HeaderName>().is_err() {
        let what = if kind == PlaceKind::TokenCookie { "cookie" } else { "header" };
        diagnostics
            .error(node.location, format!("expected the name of a {what}, found `{}`", shortened(&name)));
        return None;
    }
    Some(CredentialPlace::new(kind, &name))
}

const PLACES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::testing::{assert_accepted, assert_rejected, lines};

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

    const TOKEN: &str = "issuer = 'https://a.example', audience = ['api']";

    fn consumers(tables: &[String]) -> String {
        let lines = tables.iter().enumerate().map(|(at, table)| format!("consumers.c{at} = {{ {table} }}"));
        format!("access = 'anyone'\n{}", lines.collect::<Vec<_>>().join("\n"))
    }

    #[test]
    fn place_has_a_valid_name_and_no_other_meaning() {
        assert_accepted(&consumers(&[format!(
            "{TOKEN}, header = 'X-Forwarded-Access-Token', cookie = '__Host-a.b'"
        )]));
        for (table, expected) in [
            ("keys = [], header = 'Authorization'".to_owned(), "is a standard header"),
            ("keys = [], header = 'host'".to_owned(), "cannot carry credentials"),
            ("keys = [], header = 'proxy-authorization'".to_owned(), "cannot carry credentials"),
            ("keys = [], header = 'x_request_id'".to_owned(), "cannot carry credentials"),
            ("keys = [], header = ''".to_owned(), "expected the name of a header"),
            ("keys = [], cookie = 'a'".to_owned(), "`cookie` does not apply to a consumer with `keys`"),
            (format!("{TOKEN}, cookie = 'a=b'"), "expected the name of a cookie"),
        ] {
            assert_rejected(&consumers(&[table]), expected);
        }
    }

    #[test]
    fn header_is_for_keys_or_for_tokens() {
        let tables = ["keys = [], header = 'a-b'".to_owned(), format!("{TOKEN}, header = 'A_B'")];
        assert_rejected(&consumers(&tables), "for both keys and tokens");
    }

    #[test]
    fn number_of_different_places_is_limited() {
        let tables = |count: usize| {
            (0..20).map(|at| format!("keys = [], header = 'h{}'", at % count)).collect::<Vec<_>>()
        };
        assert_accepted(&consumers(&tables(16)));
        assert_rejected(&consumers(&tables(17)), "more than 16 headers and cookies");
    }
}
