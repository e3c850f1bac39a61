//! The conditions by which content rules and budgets match the method, path, query and headers of a request.

use graticule_node_http::headers::{Headers, dashed, forwarded_proto_is_tls};
use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use http::{HeaderName, HeaderValue, Method};
use smallvec::SmallVec;

use crate::index::{Key, Kind, Search};
use crate::regex::Regex;

/// The properties of a request that content rules match.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    pub method: &'a Method,
    /// The path, normalized as in [`path`](mod@path).
    pub path: &'a str,
    /// The part of the target after `?`, unchanged; empty if there is none.
    pub query: &'a str,
    pub headers: &'a Headers,
}

/// The requests that a content rule matches. The default matches all; otherwise, every part must match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContentCondition {
    /// The paths; `None` for all.
    pub path_prefix: Option<PathPrefix>,
    /// The only path, normalized.
    pub path: Option<Box<str>>,
    /// What the normalized path must contain.
    pub path_regex: Option<Regex>,
    /// The scheme that the client has used.
    pub scheme: Option<Scheme>,
    /// The number of labels in the requested host, for wildcards that cover only one.
    pub host_labels: Option<u8>,
    /// The methods; empty for all.
    pub methods: Vec<Method>,
    /// The required headers, with their values.
    pub headers: Vec<HeaderCondition>,
    /// The required query parameters, with their values.
    pub queries: Vec<QueryMatch>,
    /// The required cookie, with a value.
    pub cookie: Option<CookieMatch>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    pub(crate) const KEYWORDS: &'static [(&'static str, Self)] =
        &[("http", Self::Http), ("https", Self::Https)];
}

/// A cookie `name=value`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CookieMatch {
    pub name: Box<str>,
    /// Its value, without quotes.
    pub value: Box<str>,
}

/// A query parameter. Its name and an exact value are percent-encoded; an expression matches the decoded value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryMatch {
    pub name: Box<str>,
    pub value: ValueMatch,
}

/// A header with its required value. It identifies a tenant only if it occurs once in a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaderMatch {
    pub name: HeaderName,
    pub value: HeaderValue,
}

/// A header of which one line must match, without the surrounding whitespace that only HTTP/2 transmits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaderCondition {
    pub name: HeaderName,
    pub value: ValueMatch,
}

/// What the value of a header or query parameter must be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ValueMatch {
    Exact(Box<str>),
    /// A missing value counts as an empty one.
    Regex(Regex),
}

impl ContentCondition {
    /// Returns whether a request matches.
    pub fn matches(&self, content: &Content<'_>) -> bool {
        self.covers_path(content.path) && self.matches_any_path(content)
    }

    /// Returns whether a request matches, whatever its path is.
    pub(crate) fn matches_any_path(&self, content: &Content<'_>) -> bool {
        // The edge has set this header, and has removed that of an untrusted client.
        let is_used = |scheme| (scheme == Scheme::Https) == forwarded_proto_is_tls(content.headers);
        (self.methods.is_empty() || self.methods.contains(content.method))
            && self.scheme.is_none_or(is_used)
            && self.host_labels.is_none_or(|labels| has_host_labels(content.headers, labels))
            && self.matches_fields(content)
    }

    /// Returns whether it can match a request for `path`.
    pub fn covers_path(&self, path: &str) -> bool {
        self.path_prefix.as_ref().is_none_or(|prefix| prefix.matches(path))
            && self.path.as_deref().is_none_or(|only| only == path)
            && self.path_regex.as_ref().is_none_or(|regex| regex.is_match(path.as_bytes()))
    }

    /// Returns a short normalized path that it covers, if it has `path_regex`.
    pub fn regex_example(&self) -> Option<String> {
        let regex = self.path_regex.as_ref()?;
        let prefix = self.prefix();
        let below = regex.example(&format!("{}/", prefix.as_str()), b"-_~@:=+,!$&'()*./");
        below.into_iter().chain([prefix.as_path().to_owned()]).find(|example| {
            self.covers_path(example) && path::read(example).is_ok_and(|read| read.path == example.as_str())
        })
    }

    /// Returns the prefix that all its paths have.
    pub(crate) fn prefix(&self) -> PathPrefix {
        self.path_prefix.clone().or_else(|| PathPrefix::new(self.path.as_deref()?)).unwrap_or_default()
    }

    /// Returns the keys of the requests that match, in any spelling of their paths. It leaves out `path_regex`.
    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let headers = self.headers.iter().filter_map(|HeaderCondition { name, value }| {
            Some(Key::named(Kind::Header, name.as_str().as_bytes(), value.exact()?.as_bytes()))
        });
        let queries = self.queries.iter().filter_map(|QueryMatch { name, value }| {
            let [name, value] = [&**name, value.exact()?].map(|part| decoded(part).collect::<Vec<_>>());
            Some(Key::named(Kind::Query, &name, &value))
        });
        let cookie =
            self.cookie.iter().map(|it| Key::named(Kind::Cookie, it.name.as_bytes(), it.value.as_bytes()));
        Key::path(self.prefix().as_str()).into_iter().chain(headers).chain(queries).chain(cookie)
    }

    /// Returns whether the headers, query and cookie of a request match.
    pub(crate) fn matches_fields(&self, content: &Content<'_>) -> bool {
        self.headers.iter().all(|header| header.matches(content.headers))
            && self.queries.iter().all(|query| query.matches(content.query))
            && self.cookie.as_ref().is_none_or(|cookie| cookie.matches(content.headers))
    }
}

/// Counts the labels of `host`, whatever its port and trailing dot are. The request that `why` explains has no host, and
/// stands for one that fits.
fn has_host_labels(headers: &Headers, labels: u8) -> bool {
    let Some(host) = headers.host() else { return true };
    let name = host.split(|byte| *byte == b':').next().unwrap_or_default();
    name.split(|byte| *byte == b'.').filter(|label| !label.is_empty()).count() == usize::from(labels)
}

impl Search<'_> {
    /// Adds the keys of a request's path, headers, query and cookies. Each is read at most once.
    pub(crate) fn add_content(&mut self, content: &Content<'_>) {
        self.add_path(content.path);
        if self.needs(Kind::Header) {
            for (name, value) in content.headers.iter() {
                self.add_named(Kind::Header, name, value.trim_ascii());
            }
        }
        if self.needs(Kind::Query) {
            for pair in parameters(content.query) {
                let [name, value] = <[&str; 2]>::from(pair).map(|part| decoded(part).collect::<Decoded>());
                self.add_named(Kind::Query, &name, &value);
            }
        }
        if self.needs(Kind::Cookie) {
            for (name, value) in content.headers.cookie_pairs().filter_map(split_cookie) {
                self.add_named(Kind::Cookie, name, value);
            }
        }
    }
}

/// Returns the name and the value, without quotes, as conditions compare them: with any spaces around the `=`.
fn split_cookie(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let pair = pair.trim_ascii();
    let (name, rest) = pair.split_at(pair.iter().position(|byte| *byte == b'=')?);
    match &rest[1..] {
        [b'"', value @ .., b'"'] | value => Some((name, value)),
    }
}

type Decoded = SmallVec<[u8; 64]>;

impl ValueMatch {
    fn exact(&self) -> Option<&str> {
        if let Self::Exact(value) = self { Some(value) } else { None }
    }
}

impl HeaderCondition {
    fn matches(&self, headers: &Headers) -> bool {
        let mut lines = headers.get_all(self.name.as_str()).map(<[u8]>::trim_ascii);
        match &self.value {
            ValueMatch::Exact(value) => lines.any(|line| line == value.as_bytes()),
            ValueMatch::Regex(regex) => {
                regex.is_match(lines.next().unwrap_or_default()) || lines.any(|line| regex.is_match(line))
            }
        }
    }

    /// Returns a short value that matches.
    pub fn example(&self) -> Option<String> {
        match &self.value {
            ValueMatch::Exact(value) => Some(value.to_string()),
            ValueMatch::Regex(regex) => regex.example("", &(b' '..=b'~').rev().collect::<Vec<_>>()),
        }
    }
}

impl From<HeaderMatch> for HeaderCondition {
    fn from(header: HeaderMatch) -> Self {
        Self {
            name: header.name,
            value: ValueMatch::Exact(String::from_utf8_lossy(header.value.as_bytes()).into()),
        }
    }
}

impl CookieMatch {
    fn matches(&self, headers: &Headers) -> bool {
        headers.cookie_pairs().any(|cookie| match cookie.trim_ascii().strip_prefix(self.name.as_bytes()) {
            Some([b'=', b'"', value @ .., b'"'] | [b'=', value @ ..]) => value == self.value.as_bytes(),
            _ => false,
        })
    }
}

impl QueryMatch {
    fn matches(&self, query: &str) -> bool {
        let named = parameters(query).filter(|(name, _)| decoded(name).eq(decoded(&self.name)));
        let mut values = named.map(|(_, value)| value);
        match &self.value {
            ValueMatch::Exact(expected) => values.any(|value| decoded(value).eq(decoded(expected))),
            ValueMatch::Regex(regex) => {
                let is_match = |value: &str| regex.is_match(&decoded(value).collect::<Vec<_>>());
                is_match(values.next().unwrap_or_default()) || values.any(is_match)
            }
        }
    }

    /// Returns a short value that matches, as it is sent.
    pub fn example(&self) -> Option<String> {
        match &self.value {
            ValueMatch::Exact(value) => Some(value.to_string()),
            ValueMatch::Regex(regex) => regex.example("", b"-._~/:@,"),
        }
    }
}

/// Returns the values of a header, also of lines with other punctuation, which CGI backends cannot tell apart.
pub(crate) fn header_values<'h>(headers: &'h Headers, name: &str) -> impl Iterator<Item = &'h [u8]> {
    let is_named = move |other: &[u8]| {
        other.len() == name.len() && other.iter().copied().map(dashed).eq(name.bytes().map(dashed))
    };
    headers.iter().filter(move |(other, _)| is_named(other)).map(|(_, value)| value.trim_ascii())
}

/// Returns the values of a cookie that are not empty, without quotes.
pub(crate) fn cookie_values<'h>(headers: &'h Headers, name: &str) -> impl Iterator<Item = &'h [u8]> {
    cookies(headers).filter(move |(other, _)| *other == name.as_bytes()).map(|(_, value)| value)
}

/// Returns the name and the value, without quotes, of each cookie that is not empty.
pub fn cookies(headers: &Headers) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pairs = headers.cookie_pairs().filter_map(|cookie| {
        let (name, rest) = cookie.split_at(memchr::memchr(b'=', cookie)?);
        match rest[1..].trim_ascii() {
            [b'"', value @ .., b'"'] | value => Some((name.trim_ascii(), value)),
        }
    });
    pairs.filter(|(_, value)| !value.is_empty())
}

/// Returns the name and the value of each parameter of a query, as they are sent.
pub(crate) fn parameters(query: &str) -> impl Iterator<Item = (&str, &str)> {
    query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

/// Decodes the percent-escapes of a part of a query, and `+` as a space. A `%` that does not begin an
/// escape is kept.
pub fn decoded(part: &str) -> impl Iterator<Item = u8> {
    let mut rest = part.as_bytes();
    std::iter::from_fn(move || {
        let (first, after) = rest.split_first()?;
        let digit = |at: usize| after.get(at).and_then(|digit| char::from(*digit).to_digit(16));
        let escaped = digit(0).zip(digit(1)).filter(|_| *first == b'%');
        rest = if escaped.is_some() { &after[2..] } else { after };
        Some(match (escaped, first) {
            (Some((high, low)), _) => (high << 4 | low) as u8,
            (None, b'+') => b' ',
            (None, byte) => *byte,
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn condition() -> ContentCondition {
        ContentCondition {
            path_prefix: PathPrefix::new("/api"),
            methods: vec![Method::GET, Method::POST],
            headers: vec![HeaderCondition {
                name: HeaderName::from_static("x-canary"),
                value: ValueMatch::Exact("1".into()),
            }],
            queries: vec![QueryMatch { name: "v".into(), value: ValueMatch::Exact("2".into()) }],
            ..ContentCondition::default()
        }
    }

    fn matches(method: &Method, path: &str, query: &str, canary: &[&'static str]) -> bool {
        let mut headers = Headers::new();
        for value in canary {
            headers.append("x-canary", value);
        }
        condition().matches(&Content { method, path, query, headers: &headers })
    }

    #[test]
    fn all_conditions_of_a_rule_must_match() {
        assert!(matches(&Method::GET, "/api/x", "v=2", &["1"]));
        assert!(matches(&Method::POST, "/api", "a&v=2&b=1", &["0", "1"]));
        assert!(!matches(&Method::PUT, "/api/x", "v=2", &["1"]));
        assert!(!matches(&Method::GET, "/apix", "v=2", &["1"]));
        assert!(!matches(&Method::GET, "/api/x", "v=20&xv=2", &["1"]));
        assert!(!matches(&Method::GET, "/api/x", "", &["1"]));
        assert!(!matches(&Method::GET, "/api/x", "v=2", &["2"]));
        assert!(!matches(&Method::GET, "/api/x", "v=2", &[]));
    }

    #[test]
    fn query_parameter_matches_in_any_encoding() {
        let claim = |name: &str, value: &str| QueryMatch {
            name: name.into(),
            value: ValueMatch::Exact(value.into()),
        };
        for query in ["v=2", "%76=%32", "a=b&v=%32"] {
            assert!(claim("v", "2").matches(query), "{query}");
        }
        for query in ["q=a+b%26c", "q=a%20b%26c"] {
            assert!(claim("q", "a%20b%26c").matches(query), "{query}");
        }
        for query in ["v=%2", "v=%252", "v=2%", "%3d=v%3d2", "v%3d2"] {
            assert!(!claim("v", "2").matches(query), "{query}");
        }
        assert!(claim("v", "%").matches("v=%"));
    }

    #[test]
    fn cookie_matches_by_its_whole_name_and_value() {
        let claim = CookieMatch { name: "canary".into(), value: "1".into() };
        let matches = |line: &str| claim.matches(&Headers::from_iter([("cookie", line)]));
        assert!(["canary=1", "a=b; canary=1;c=d", "canary=\"1\""].into_iter().all(matches));
        assert!(
            ![
                "canary=10",
                "xcanary=1",
                "canary2=1",
                "a=canary=1",
                "Canary=1",
                "canary =1",
                "canary= 1",
                "canary",
                ""
            ]
            .into_iter()
            .any(matches)
        );
    }
}
