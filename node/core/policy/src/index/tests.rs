//! Tests that the index finds what a linear search finds, and little else.

use std::sync::LazyLock;

use graticule_node_base::testing::seeded;
use graticule_node_http::headers::Headers;
use graticule_node_http::path;
use graticule_node_http::path_prefix::PathPrefix;
use http::{HeaderName, Method};
use proptest::collection::vec;
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::sample::select;

use super::*;
use crate::condition::{Content, ContentCondition, CookieMatch, HeaderCondition, QueryMatch, ValueMatch};
use crate::document::testing::{Example, gate, policy_with_budgets};
use crate::policy::{Budget, ConsumerName, ContentRule, Gate, GateRoute, Tenant, TrafficSplit};
use crate::regex::Regex;
use crate::rules::GateRule;

impl<T: Keyed + Clone> Indexed<T> {
    /// Returns the same list without an index, so that every item is a candidate.
    pub(crate) fn linear(&self) -> Self {
        Self(Some(Arc::new(List { items: self.to_vec().into(), summary: T::summarize(self), table: None })))
    }
}

/// Returns a path as a client sends it, from few names in many spellings.
pub(crate) fn sent_path() -> impl Strategy<Value = String> {
    let names = &["a", "a", "A", "b", "B", "ab", "a.b", ".a", "%C3%A4", "a%20b", "%20", "%61", "..", ""][..];
    let suffixes = &[".", ".json", ".b", "%20", "%09.", "%0a", "%25", "%C3%A4", ";v=1", "%2Fa", "%5Cb"][..];
    let segment = (select(names), weighted(0.25, select(suffixes)));
    let segment = segment.prop_map(|(name, suffix)| format!("/{name}{}", suffix.unwrap_or_default()));
    vec(segment, 1..4).prop_map(|segments| segments.concat())
}

pub(crate) fn prefix() -> impl Strategy<Value = PathPrefix> {
    sent_path().prop_map(|path| PathPrefix::new(&readings(&path)[0]).unwrap())
}

/// Returns the normalized path, and then its alternatives. An invalid path becomes `/`.
pub(crate) fn readings(sent: &str) -> Vec<String> {
    let read = path::read(sent).or_else(|_| path::read("/")).unwrap();
    [read.path.into_owned()].into_iter().chain(read.alternatives).collect()
}

fn regex(source: &str) -> Regex {
    Regex::compile(source, 1 << 20).unwrap()
}

/// Expressions for paths, each also for any letter case.
static EXPRESSIONS: LazyLock<Vec<[Regex; 2]>> = LazyLock::new(|| {
    let sources = [
        "^/a$",
        "^/a",
        "^/a/",
        "^/A/b$",
        "^/a(/|$)",
        "^/a/b?$",
        "^/a(/b)?$",
        "^/a/[^/]+/b",
        "^/(a|b)/a",
        "^/a/b|^/b",
        "(?i)^/ab/",
        "^/(?-i)a/",
        r"^/a\.b/",
        r"^/a\b",
        "^/a%20/",
        "^/%C3%A4$",
        "^/([a&&A]|b)/",
        "/b$",
    ];
    sources.iter().map(|source| [regex(source), regex(&format!("(?i){source}"))]).collect()
});

fn value_match(values: &'static [&'static str]) -> impl Strategy<Value = ValueMatch> {
    let expression = ValueMatch::Regex(regex("^(1|)$"));
    weighted(0.9, select(values)).prop_map(move |value| {
        value.map_or_else(|| expression.clone(), |value| ValueMatch::Exact(value.into()))
    })
}

prop_compose! {
    /// Returns a condition with the keys that budgets have too.
    fn condition()(
        path_prefix in weighted(0.6, prefix()),
        method in weighted(0.2, select(vec![Method::GET, Method::POST])),
        headers in weighted(0.3, vec((select(&["x-a", "x-b"][..]), value_match(&["1", "2"])), 1..3)),
        query in weighted(0.3, (select(&["q", "%71", "r"][..]), value_match(&["1", "%31", "a%20b", ""]))),
        cookie in weighted(0.3, (select(&["c", "d"][..]), select(&["1", "2", "1=2"][..]))),
    ) -> ContentCondition {
        let header = |(name, value)| HeaderCondition { name: HeaderName::from_static(name), value };
        ContentCondition {
            path_prefix,
            methods: method.into_iter().collect(),
            headers: headers.into_iter().flatten().map(header).collect(),
            queries: query.into_iter().map(|(name, value)| QueryMatch { name: name.into(), value }).collect(),
            cookie: cookie.map(|(name, value)| CookieMatch { name: name.into(), value: value.into() }),
            ..ContentCondition::default()
        }
    }
}

/// Rules that restrict, answer preflight requests and rewrite.
static POLICIES: LazyLock<Arc<Gate>> = LazyLock::new(|| {
    gate(
        "content = [{ path_prefix = '/a', pool = 'default', networks.deny = ['::1'] },
            { path_prefix = '/b', pool = 'default', cors.origins = ['https://a.example'] },
            { path_prefix = '/c', pool = 'default', rewrite.path = '/A/b' }]",
    )
});

prop_compose! {
    fn rule()(
        mut condition in condition(),
        path in weighted(0.15, sent_path()),
        expression in weighted(0.3, select(EXPRESSIONS.clone())),
        policies in 0..3_usize,
    ) -> GateRule {
        let mut rule = POLICIES.rules[policies].clone();
        if let Some(path) = path {
            condition.path_prefix = None;
            condition.path = Some(readings(&path)[0].as_str().into());
        } else if let Some([exact, caseless]) = expression {
            condition.path_prefix.take_if(|prefix| prefix.as_str().len() > 2);
            condition.path_regex = Some(exact);
            rule.caseless_regex = rule.restricts().then_some(caseless);
        }
        rule.tables.path_prefix = condition.prefix();
        GateRule { condition, ..rule }
    }
}

#[derive(Debug)]
struct Request {
    method: Method,
    paths: Vec<String>,
    query: String,
    headers: Headers,
}

impl Request {
    fn contents(&self) -> impl Iterator<Item = Content<'_>> {
        self.paths.iter().map(|path| Content {
            method: &self.method,
            path,
            query: &self.query,
            headers: &self.headers,
        })
    }
}

prop_compose! {
    fn request()(
        method in select(vec![Method::GET, Method::HEAD, Method::POST, Method::OPTIONS]),
        path in sent_path(),
        query in vec(select(&["q=1", "%71=%31", "q=a+b", "r=a%20b", "r", "r=", "Q=1", "q=%"][..]), 0..4),
        lines in vec(select(LINES), 0..8),
    ) -> Request {
        let preflight = [("origin", "https://a.example"), ("access-control-request-method", "POST")];
        let headers = lines.into_iter().chain(preflight).collect();
        Request { method, paths: readings(&path), query: query.join("&"), headers }
    }
}

const LINES: &[(&str, &str)] = &[
    ("x-a", "1"),
    ("x-a", " 2 "),
    ("x_a", "1"),
    ("x-b", "1"),
    ("x-b", "2"),
    ("cookie", "c=1"),
    ("cookie", "e=1; d=\"2\" ;c=1=2"),
    ("cookie", "c =2; d= 1; c; C=2;;"),
    ("cookie", "d=1; c=2; d=1"),
];

fn tenant(keys: &str) -> Tenant {
    Tenant::clone(&Example::new(keys).loaded().policy.tenants[0])
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn gate_finds_the_routes_and_rules_that_a_linear_search_finds(
        prefixes in vec(prefix(), 5..30),
        rules in vec(rule(), 17..40),
        requests in vec(request(), 30),
    ) {
        let route = |path_prefix| GateRoute { path_prefix, ..GateRoute::default() };
        let routes = prefixes.into_iter().map(route).collect();
        let gate = Gate { routes, rules: rules.into_iter().collect(), ..Gate::clone(&POLICIES) };
        let linear = Gate { routes: gate.routes.linear(), rules: gate.rules.linear(), ..gate.clone() };
        for content in requests.iter().flat_map(Request::contents) {
            prop_assert_eq!(gate.match_request(&content), linear.match_request(&content), "{:?}", content);
            // An earlier match hides later rules, so each has to be a candidate by itself too.
            let found: Vec<_> = gate.rules.candidates(|search| search.add_content(&content)).map(|(at, _)| at).collect();
            for (at, rule) in gate.rules.iter().enumerate() {
                let restricts = rule.restricts() && rule.resembles(content.path);
                let applies = (restricts || rule.condition.covers_path(content.path))
                    && rule.condition.matches_fields(&content);
                prop_assert!(!applies || found.contains(&at), "{:?} {:?}", rule.condition, content);
            }
        }
    }

    #[test]
    fn tenant_selects_the_first_rule_that_matches(rules in vec(rule(), 17..40), requests in vec(request(), 30)) {
        let mut tenant = Tenant::of("a".parse().unwrap(), crate::policy::Permission::new([]));
        let split = TrafficSplit::UNNAMED;
        let content_rule = |rule: &GateRule| {
            ContentRule { name: None, condition: rule.condition.clone(), split: split.clone(), primary: None }
        };
        tenant.content = rules.iter().map(content_rule).collect();
        for content in requests.iter().flat_map(Request::contents) {
            let first = rules.iter().position(|rule| rule.condition.matches(&content));
            prop_assert_eq!(tenant.content_rule(&content), first, "{:?}", content);
        }
    }

    #[test]
    fn request_finds_all_budgets_that_count_it_in_order(
        written in vec((condition(), weighted(0.3, select(NAMES)), weighted(0.3, select(NAMES))), 5..40),
        requests in vec((request(), weighted(0.7, select(NAMES)), weighted(0.7, select(NAMES))), 30),
    ) {
        let policy = policy_with_budgets("a = { rate = '5/s' }");
        let named = |name: Option<&str>| name.map(|name| name.parse::<ConsumerName>().unwrap());
        let budgets: Indexed<Budget> = written.into_iter().map(|(condition, rule, consumer)| {
            Budget { condition, rule: rule.map(Into::into), consumer: named(consumer), ..policy.tenants[0].budgets[0].clone() }
        }).collect();
        for (request, rule, consumer) in requests {
            let (content, alternatives) = (request.contents().next().unwrap(), &request.paths[1..]);
            let consumer = named(consumer);
            let counting = |(at, budget): (usize, &Budget)| {
                let is_covered = budget.covers_rule(rule) && budget.covers_client(consumer.as_ref(), None);
                (is_covered && budget.applies_to(&content, alternatives)).then_some(at)
            };
            let found = budgets.for_request(&content, alternatives, rule, consumer.as_ref());
            let found: Vec<_> = found.filter_map(counting).collect();
            prop_assert_eq!(found, budgets.iter().enumerate().filter_map(counting).collect::<Vec<_>>());
        }
    }
}

const NAMES: &[&str] = &["app", "staff", "web"];

#[test]
fn request_has_one_candidate_among_many_rules_of_each_kind() {
    let headers = Headers::from_iter([("x-all", "1"), ("x-a", "7"), ("cookie", "a=b; c=7; c=7")]);
    let content =
        Content { method: &Method::GET, path: "/v1/a.b.S7/%C3%A47", query: "q=7", headers: &headers };
    for condition in [
        "path_prefix = '/v1/a.b.SN'",
        "path = '/v1/a.b.S7/%C3%A4N'",
        r"path_regex = '^/v1/a\.b\.SN(/|$)'",
        r"path_regex = '(?i)^/v1/a\.b\.sN/.+'",
        "path_prefix = '/v1', header = [{ name = 'x-all', value = '1' }, { name = 'x-a', value = 'N' }]",
        "path_prefix = '/v1/a.b.SN', header = { name = 'x-all', value = '1' }",
        "query = { name = 'q', value = 'N' }",
        "cookie = { name = 'c', value = 'N' }",
    ] {
        let rule = |at: u8| {
            format!(
                "{{ {}, pool = 'default', networks.deny = ['::1'] }},",
                condition.replace('N', &at.to_string())
            )
        };
        let tenant = tenant(&format!("content = [{}]", (0..30).map(rule).collect::<String>()));
        let of_tenant = tenant.content.candidates(|search| search.add_content(&content)).map(|(at, _)| at);
        let of_gate = tenant.gate.as_ref().unwrap().rules.candidates(|search| search.add_content(&content));
        assert_eq!(of_tenant.chain(of_gate.map(|(at, _)| at)).collect::<Vec<_>>(), [7, 7], "{condition}");
    }
}

#[test]
fn expression_is_filed_under_the_whole_segments_that_it_requires() {
    for (source, expected) in [
        ("^/A/b/[0-9]+$", "/a/b"),
        ("^/a/b$", "/a/b"),
        ("^/a/b", "/a"),
        ("^/a(/b)?$", "/a"),
        ("^/a/b|^/a/c", "/a"),
        ("^/a/b|/c", ""),
        ("/a/b", ""),
        (r"^/a/\xC3/", "/a"),
    ] {
        assert_eq!(regex(source).leading_segments(), expected, "{source}");
    }
}

#[test]
fn named_pools_are_found_by_name_and_summed_up() {
    let pool = |at: u8| format!("named_pools.p{at}.de.backends = ['10.0.0.2:80']\n");
    let plain = (0..9).map(pool).collect::<String>();
    let special = "named_pools.q.fr = { backends = ['kubernetes:shop/api'], wait_for_backends = '1s', header_case = 'preserve' }";
    let [de, fr] = [1, 2].map(|at| graticule_node_base::RegionIndex::new(at).unwrap());
    for (keys, has_special) in [(plain.clone(), false), (plain + special, true)] {
        let tenant = tenant(&keys);
        for index in tenant.pool_indexes().skip(1) {
            assert_eq!(tenant.named.index_of(tenant.pool_name(index).unwrap()), Some(index));
        }
        assert_eq!(tenant.named.index_of(&"p9".parse().unwrap()), None);
        assert_eq!(tenant.preserves_header_case(), has_special);
        assert_eq!([de, fr].map(|region| tenant.waits_for_backends_in(region)), [false, has_special]);
    }
}
