//! The header, cookie or query parameter by which a budget tells clients apart.

use std::borrow::Cow;
use std::fmt;

use http::HeaderName;

use crate::condition::{Content, cookie_values, decoded, header_values, query_values};

/// A part of a request that names its client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RequestValue {
    Header(HeaderName),
    Cookie(Box<str>),
    /// The name is percent-encoded.
    Query(Box<str>),
}

impl RequestValue {
    /// Reads `header:NAME`, `cookie:NAME` or `query:NAME`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once(':')?;
        let is_made_of = |is_legal: fn(u8) -> bool| {
            (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_legal)
        };
        let is_token = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&byte);
        let is_in_query = |byte: u8| byte.is_ascii_graphic() && !b"&=#".contains(&byte);
        match kind {
            "header" => name.parse().ok().map(Self::Header),
            "cookie" if is_made_of(is_token) => Some(Self::Cookie(name.into())),
            "query" if is_made_of(is_in_query) => Some(Self::Query(name.into())),
            _ => None,
        }
    }

    /// Returns the value as a backend reads it, so that no other spelling gets a client another bucket. Returns `None` if
    /// it is missing, empty, or given several times with different values; such a request is counted by address.
    pub fn of<'a>(&self, content: &Content<'a>) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Header(name) if name.as_str() == "authorization" => {
                only(header_values(content.headers, name.as_str()).map(without_scheme).map(Cow::Borrowed))
            }
            Self::Header(name) => only(header_values(content.headers, name.as_str()).map(Cow::Borrowed)),
            Self::Cookie(name) => only(cookie_values(content.headers, name).map(decoded_cookie)),
            Self::Query(name) => only(query_values(content.query, name).map(decoded_parameter)),
        }
    }
}

impl fmt::Display for RequestValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header(name) => write!(f, "header:{name}"),
            Self::Cookie(name) => write!(f, "cookie:{name}"),
            Self::Query(name) => write!(f, "query:{name}"),
        }
    }
}

/// Returns the value that all have which are not empty.
fn only<'a>(values: impl Iterator<Item = Cow<'a, [u8]>>) -> Option<Cow<'a, [u8]>> {
    let mut values = values.filter(|value| !value.is_empty());
    let first = values.next()?;
    values.all(|other| other == first).then_some(first)
}

/// Backends read a scheme in any case, and many accept the same key with several schemes, or with none.
fn without_scheme(authorization: &[u8]) -> &[u8] {
    let scheme_end = authorization.iter().position(u8::is_ascii_whitespace).unwrap_or(0);
    authorization[scheme_end..].trim_ascii_start()
}

/// Many backends decode cookies. Only some take `+` for a space, so both count as the same.
fn decoded_cookie(value: &[u8]) -> Cow<'_, [u8]> {
    if !value.contains(&b'%') && !value.contains(&b' ') {
        return Cow::Borrowed(value);
    }
    let text = String::from_utf8_lossy(value);
    Cow::Owned(decoded(&text).map(|byte| if byte == b' ' { b'+' } else { byte }).collect())
}

fn decoded_parameter(value: &str) -> Cow<'_, [u8]> {
    if !value.contains(['%', '+']) {
        return Cow::Borrowed(value.as_bytes());
    }
    Cow::Owned(decoded(value).collect::<Vec<_>>().trim_ascii().to_vec())
}

const NAME_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use http::Method;

    use super::*;
    use crate::document::testing::lines;

    fn value(per: &str, query: &str, headers: &[(&str, &str)]) -> Option<String> {
        let headers = lines(headers);
        let content = Content { method: &Method::GET, path: "/", query, headers: &headers };
        let value = RequestValue::parse(per).unwrap().of(&content)?;
        Some(String::from_utf8(value.into_owned()).unwrap())
    }

    #[test]
    fn header_has_one_value_in_all_spellings() {
        for (sent, expected) in [
            (&[("x-key", "aB")][..], Some("aB")),
            (&[("x_key", " aB\t")], Some("aB")),
            (&[("x-key", "aB"), ("x-key", "aB "), ("x-key", "")], Some("aB")),
            (&[("x-key", "aB"), ("x_key", "ab")], None),
            (&[("x-key", " ")], None),
            (&[("x-keys", "aB")], None),
        ] {
            assert_eq!(value("header:X-Key", "", sent).as_deref(), expected, "{sent:?}");
        }
    }

    #[test]
    fn authorization_counts_without_its_scheme() {
        for sent in ["Bearer aB", "bEARER   aB", " Bearer\taB ", "Token aB", "aB"] {
            let found = value("header:authorization", "", &[("authorization", sent)]);
            assert_eq!(found.as_deref(), Some("aB"), "{sent}");
        }
    }

    #[test]
    fn cookie_has_one_value_in_all_spellings() {
        for (sent, expected) in [
            ("a=1; id=a+b", Some("a+b")),
            ("id=\"a+b\"", Some("a+b")),
            (" id = a+b ;id=%61%2Bb; id=a%20b", Some("a+b")),
            ("id=a; id=b", None),
            ("id=\"\"; xid=a; a=id=a", None),
        ] {
            assert_eq!(value("cookie:id", "", &[("cookie", sent)]).as_deref(), expected, "{sent}");
        }
    }

    #[test]
    fn parameter_has_one_value_in_all_spellings() {
        for (sent, expected) in [
            ("a=1&key=aB", Some("aB")),
            ("%6bey=%61B", Some("aB")),
            ("key=+aB%20&key=aB&key", Some("aB")),
            ("key=%2561", Some("%61")),
            ("key=a&k%65y=b", None),
            ("key=&keys=a", None),
        ] {
            assert_eq!(value("query:key", sent, &[]).as_deref(), expected, "{sent}");
        }
    }
}
