//! Content rules, which select pools by the method, path, query and headers of a request.

use std::sync::LazyLock;

use graticule_node_http::headers::{Headers, forwarded_proto_is_tls};
use graticule_node_http::path_prefix::PathPrefix;
use http::{Method, StatusCode};

use super::{HeaderMatch, PoolIndex};

/// The properties of a request that content rules match.
#[derive(Debug, Clone, Copy)]
pub struct Content<'a> {
    pub method: &'a Method,
    /// The path, normalized as in [`path`](graticule_node_http::path).
    pub path: &'a str,
    /// The part of the target after `?`, unchanged; empty if there is none.
    pub query: &'a str,
    pub headers: &'a Headers,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContentRule {
    /// The name by which budgets refer to it. Several rules can have the same.
    pub name: Option<Box<str>>,
    pub condition: ContentCondition,
    pub split: TrafficSplit,
}

/// The requests that a content rule matches. The default matches all; otherwise, every part must match.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ContentCondition {
    /// The paths; `None` for all.
    pub path_prefix: Option<PathPrefix>,
    /// The only path, normalized.
    pub path: Option<Box<str>>,
    /// The scheme that the client has used.
    pub scheme: Option<Scheme>,
    /// The number of labels in the requested host, for wildcards that cover only one.
    pub host_labels: Option<u8>,
    /// The methods; empty for all.
    pub methods: Vec<Method>,
    /// The required headers, with their values.
    pub headers: Vec<HeaderMatch>,
    /// The required query parameters, with their values.
    pub queries: Vec<QueryMatch>,
    /// The required cookie, with a value.
    pub cookie: Option<CookieMatch>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scheme {
    Http,
    Https,
}

impl Scheme {
    pub(crate) const KEYWORDS: &'static [(&'static str, Self)] =
        &[("http", Self::Http), ("https", Self::Https)];

    pub fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

/// A cookie `name=value`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CookieMatch {
    pub name: Box<str>,
    /// Its value, without quotes.
    pub value: Box<str>,
}

/// A query parameter `name=value`, both percent-encoded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct QueryMatch {
    pub name: Box<str>,
    pub value: Box<str>,
}

/// One or more pools with their shares of the requests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TrafficSplit(Vec<PoolShare>, Option<FailingShare>);

/// The share of a split that reaches no pool.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailingShare {
    /// The weight, relative to the sum of all weights.
    pub weight: u32,
    pub status: StatusCode,
}

/// One pool's share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PoolShare {
    pub pool: PoolIndex,
    /// The weight, relative to the sum of all weights.
    pub weight: u32,
}

impl TrafficSplit {
    /// Sends all requests to the unnamed pool.
    pub const UNNAMED: &'static Self = &Self(Vec::new(), None);

    /// Sends all requests to the providers of models.
    pub fn models() -> &'static Self {
        static MODELS: LazyLock<TrafficSplit> = LazyLock::new(|| TrafficSplit::all_to(PoolIndex::MODELS));
        &MODELS
    }

    pub fn is_models(&self) -> bool {
        self.0.first().is_some_and(|share| share.pool == PoolIndex::MODELS)
    }

    /// Creates a split among these pools. Those with a weight of 0 are omitted.
    pub fn new(shares: impl IntoIterator<Item = PoolShare>) -> Self {
        Self(shares.into_iter().filter(|share| share.weight > 0).collect(), None)
    }

    #[must_use]
    pub fn with_failing(self, failing: Option<FailingShare>) -> Self {
        Self(self.0, failing)
    }

    /// Returns the status of a request that falls into the failing share. That share does not grow if pools are
    /// unusable. `random` is uniform over all values.
    #[inline]
    pub fn draw_failure(&self, random: u32) -> Option<StatusCode> {
        let FailingShare { weight, status } = self.1?;
        let total = self.0.iter().map(|share| u64::from(share.weight)).sum::<u64>() + u64::from(weight);
        ((u64::from(random) * total) >> 32 < u64::from(weight)).then_some(status)
    }

    /// Sends all requests to one pool.
    pub fn all_to(pool: PoolIndex) -> Self {
        Self(vec![PoolShare { pool, weight: 1 }], None)
    }

    pub fn shares(&self) -> &[PoolShare] {
        const UNNAMED: &[PoolShare] = &[PoolShare { pool: PoolIndex::UNNAMED, weight: 1 }];
        if self.0.is_empty() { UNNAMED } else { &self.0 }
    }

    /// Selects one of the pools that are `able`, in proportion to their weights; `None` if there is
    /// none. The share of the others is distributed among them. `random` is uniform over all values.
    pub fn draw(&self, able: impl Fn(PoolIndex) -> bool, random: u32) -> Option<PoolIndex> {
        let shares = || self.shares().iter().filter(|share| able(share.pool));
        let total: u64 = shares().map(|share| u64::from(share.weight)).sum();
        let mut left = (u64::from(random) * total) >> 32;
        for share in shares() {
            match left.checked_sub(share.weight.into()) {
                None => return Some(share.pool),
                Some(rest) => left = rest,
            }
        }
        None
    }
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
    }

    /// Returns the prefix that all its paths have.
    pub(crate) fn prefix(&self) -> PathPrefix {
        self.path_prefix.clone().or_else(|| PathPrefix::new(self.path.as_deref()?)).unwrap_or_default()
    }

    /// Returns whether the headers, query and cookie of a request match.
    pub(super) fn matches_fields(&self, content: &Content<'_>) -> bool {
        self.headers.iter().all(|header| has(content.headers, header))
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

fn has(headers: &Headers, header: &HeaderMatch) -> bool {
    headers.get_all(header.name.as_str()).any(|value| header.matches_value(value))
}

impl CookieMatch {
    fn matches(&self, headers: &Headers) -> bool {
        let mut cookies = headers.get_all("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
        cookies.any(|cookie| match cookie.trim_ascii().strip_prefix(self.name.as_bytes()) {
            Some([b'=', b'"', value @ .., b'"'] | [b'=', value @ ..]) => value == self.value.as_bytes(),
            _ => false,
        })
    }
}

impl QueryMatch {
    fn matches(&self, query: &str) -> bool {
        let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
        pairs.any(|(name, value)| {
            decoded(name).eq(decoded(&self.name)) && decoded(value).eq(decoded(&self.value))
        })
    }
}

/// Decodes the percent-escapes of a part of a query, and `+` as a space. A `%` that does not begin an
/// escape is kept.
fn decoded(part: &str) -> impl Iterator<Item = u8> {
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
    use http::{HeaderName, HeaderValue};
    use proptest::prelude::*;

    use super::*;

    fn condition() -> ContentCondition {
        ContentCondition {
            path_prefix: PathPrefix::new("/api"),
            methods: vec![Method::GET, Method::POST],
            headers: vec![HeaderMatch {
                name: HeaderName::from_static("x-canary"),
                value: HeaderValue::from_static("1"),
            }],
            queries: vec![QueryMatch { name: "v".into(), value: "2".into() }],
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
        let claim = |name: &str, value: &str| QueryMatch { name: name.into(), value: value.into() };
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
            !["canary=10", "xcanary=1", "canary2=1", "a=canary=1", "Canary=1", "canary", ""]
                .into_iter()
                .any(matches)
        );
    }

    #[test]
    fn requests_without_a_rule_go_to_the_unnamed_pool() {
        assert_eq!(TrafficSplit::UNNAMED.draw(|_| true, u32::MAX), Some(PoolIndex::UNNAMED));
        assert_eq!(TrafficSplit::UNNAMED.draw(|_| false, 0), None);
    }

    #[test]
    fn failing_share_is_relative_to_all_weights() {
        let failing = FailingShare { weight: 1, status: StatusCode::INTERNAL_SERVER_ERROR };
        let split =
            TrafficSplit::new([PoolShare { pool: PoolIndex(1), weight: 3 }]).with_failing(Some(failing));
        let drawn = [0, (1 << 30) - 1, 1 << 30, u32::MAX].map(|random| split.draw_failure(random));
        assert_eq!(drawn, [Some(failing.status), Some(failing.status), None, None]);
    }

    proptest! {
        #[test]
        fn shares_are_kept_among_able_pools(weights in prop::collection::vec(0u32..1_000, 1..6), able: u8) {
            let share = |(at, weight): (usize, &u32)| PoolShare { pool: PoolIndex(at as u16), weight: *weight };
            let split = TrafficSplit::new(weights.iter().enumerate().map(share));
            let is_able = |pool: PoolIndex| able & (1 << pool.0) != 0;
            let draws = 10_000u32;
            let mut got = vec![0u32; weights.len()];
            for draw in 0..draws {
                let random = (u64::from(draw) * (1 << 32) / u64::from(draws)) as u32;
                if let Some(pool) = split.draw(is_able, random) {
                    got[usize::from(pool.0)] += 1;
                }
            }
            if weights.iter().any(|weight| *weight > 0) {
                let usable = |at: &usize| is_able(PoolIndex(*at as u16));
                let total: u64 = (0..weights.len()).filter(usable).map(|at| u64::from(weights[at])).sum();
                for at in 0..weights.len() {
                    let weight = if usable(&at) { u64::from(weights[at]) } else { 0 };
                    // Within one draw of the exact share. Computed with integers, to avoid rounding
                    // errors.
                    let drawn = u64::from(got[at]) * total;
                    let due = weight * u64::from(draws);
                    prop_assert!(drawn.abs_diff(due) <= total);
                    prop_assert!(weight > 0 || got[at] == 0);
                }
            }
        }
    }
}
