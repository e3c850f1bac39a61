//! The header, cookie or query parameter by which a budget tells clients apart.

use std::borrow::Cow;

use http::HeaderName;

use crate::condition::{Content, cookies, decoded, header_values, parameters};

/// A part of a request that names its client.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Display)]
pub enum RequestValue {
    #[display("header:{_0}")]
    Header(HeaderName),
    #[display("cookie:{_0}")]
    Cookie(Box<str>),
    /// The name is percent-encoded.
    #[display("query:{_0}")]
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
    /// it is missing, empty, or ambiguous, as with several different values; such a request is counted by address.
    pub fn of<'a>(&self, content: &Content<'a>) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Header(name) if name.as_str() == "authorization" => {
                credential(only(header_values(content.headers, name.as_str()))?).map(Cow::Borrowed)
            }
            Self::Header(name) => only(header_values(content.headers, name.as_str())).map(Cow::Borrowed),
            Self::Cookie(name) => {
                let named = cookies(content.headers)
                    .filter(|(other, _)| str::from_utf8(other).is_ok_and(|other| is_alike(other, name)));
                // Some backends read a backslash as the start of an escape.
                only(named.map(|(_, value)| decoded_cookie(value))).filter(|value| !value.contains(&b'\\'))
            }
            Self::Query(name) => {
                let named = parameters(content.query).filter(|(other, _)| is_alike(other, name));
                only(named.map(|(_, value)| decoded_parameter(value)))
            }
        }
    }
}

/// Returns the value that all have which are not empty.
fn only<V: AsRef<[u8]> + PartialEq>(values: impl Iterator<Item = V>) -> Option<V> {
    let mut values = values.filter(|value| !value.as_ref().is_empty());
    let first = values.next()?;
    values.all(|other| other == first).then_some(first)
}

/// Backends drop or replace punctuation in the names of cookies and parameters, and some ignore case.
fn is_alike(one: &str, other: &str) -> bool {
    let letters =
        |name| decoded(name).filter(u8::is_ascii_alphanumeric).map(|byte| byte.to_ascii_lowercase());
    letters(one).eq(letters(other))
}

/// Returns the key in `Authorization`. Backends read a scheme in any case, and many accept the same key with several
/// schemes, or with none. Some ignore what follows a separator, or what is not Base64 in a password.
fn credential(authorization: &[u8]) -> Option<&[u8]> {
    let scheme_end = authorization.iter().position(u8::is_ascii_whitespace).unwrap_or(0);
    let (scheme, rest) = authorization.split_at(scheme_end);
    let rest = rest.trim_ascii_start();
    let ([b'"', key @ .., b'"'] | key) = rest.strip_prefix(b"token=").unwrap_or(rest);
    let key = &key[..=key.iter().rposition(|byte| *byte != b'=')?];
    let is_plain = if scheme.eq_ignore_ascii_case(b"basic") {
        key.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(byte))
    } else {
        !key.iter().any(|byte| byte.is_ascii_whitespace() || b",;\"".contains(byte))
    };
    is_plain.then_some(key)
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
        for sent in ["Bearer aB", "bEARER   aB", " Bearer\taB ", "Token token=\"aB\"", "Basic aB==", "aB"] {
            let found = value("header:authorization", "", &[("authorization", sent)]);
            assert_eq!(found.as_deref(), Some("aB"), "{sent}");
        }
    }

    #[test]
    fn authorization_that_backends_read_in_part_has_no_value() {
        for sent in
            ["Bearer aB,n=1", "Bearer aB;1", "Bearer aB\t1", "Basic a.B", "basic aB=1", "Token token="]
        {
            assert_eq!(value("header:authorization", "", &[("authorization", sent)]), None, "{sent}");
        }
    }

    #[test]
    fn cookie_has_one_value_in_all_spellings() {
        for (sent, expected) in [
            ("a=1; id=a+b", Some("a+b")),
            ("id=\"a+b\"", Some("a+b")),
            (" id = a+b ;id=%61%2Bb; id=a%20b", Some("a+b")),
            ("id=a; id=b", None),
            ("i.d=a; id=b", None),
            ("id=\"\\141\"", None),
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
            ("%5Bkey%5D=a&key=b", None),
            ("+KEY=a&key=b", None),
            ("key=&keys=a", None),
        ] {
            assert_eq!(value("query:key", sent, &[]).as_deref(), expected, "{sent}");
        }
    }
}
