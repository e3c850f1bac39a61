//! `header` and `cookie` of a consumer: where else its credentials may be sent.

use graticule_node_http::headers::Kind;
use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::text;
use http::HeaderName;

use crate::policy::{CredentialPlace, PlaceKind};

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
    if Kind::of(name.as_bytes()) != Kind::Other
        || RESERVED.contains(&name)
        || name.starts_with("x-graticule-")
    {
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

/// Headers that nodes interpret, change or log, apart from those that have a [`Kind`].
const RESERVED: [&str; 10] = [
    "content-encoding",
    "content-type",
    "cookie",
    "expect",
    "origin",
    "trailer",
    "traceparent",
    "tracestate",
    "via",
    "x-request-id",
];
const PLACES_MAX: usize = 16;
const NAME_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use crate::document::testing::{assert_accepted, assert_rejected};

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
