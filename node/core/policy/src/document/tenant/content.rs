//! `[[content]]`: selects pools by the content of requests.

use graticule_node_http::path_prefix::PathPrefix;
use graticule_node_reader::diagnostics::{Diagnostics, Located, Location, shortened};
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::{Table, entries, name, tables};
use graticule_node_reader::toml_tree::{Entry, Node, Value};
use graticule_node_reader::value_readers::{count, non_empty, text, values};
use http::{HeaderName, Method, StatusCode};

use super::claim::{exact_path, header_name};
use super::pool::UNNAMED;
use super::{TenantDocument, path_prefix};
use crate::digest::Canonical;
use crate::policy::{
    ContentCondition, CookieMatch, FailingShare, HeaderCondition, PoolName, QueryMatch, Scheme, ValueMatch,
};
use crate::regex::{Regex, RegexReader};
use crate::rules::{
    RequestLimits, Waf, access, ask, cors, headers, labels, lifts, networks, respond, url_rewrite,
};

/// A content rule as written in the document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::document) struct RawContentRule {
    pub(in crate::document) name: Option<Box<str>>,
    pub(in crate::document) condition: ContentCondition,
    /// Empty if it only responds.
    pub(in crate::document) shares: Vec<Share>,
    /// Its digest is part of the gate's.
    pub(in crate::document) failing: Option<FailingShare>,
    pub(in crate::document) primary: Option<bool>,
}

/// The table of a content rule, from which the gate reads its policies.
pub(super) struct RuleTable<'d> {
    pub(super) condition: ContentCondition,
    pub(super) caseless_regex: Option<Regex>,
    pub(super) table: Table<'d>,
}

/// A pool with its weight; `None` stands for the unnamed pool.
type Share = (Option<PoolName>, u32);

/// Reads every `[[content]]`. Only pools in `known` are accepted, and the unnamed one if there is one.
/// Also returns the tables of all rules, for the gate.
pub(super) fn read<'d>(
    table: &Table<'d>,
    known: &[&PoolName],
    has_unnamed: bool,
    regexes: &RegexReader<'_>,
) -> (Vec<RawContentRule>, Vec<RuleTable<'d>>) {
    let diagnostics = table.diagnostics();
    let nodes = table.or("content", Vec::new(), |diagnostics, node| {
        tables(diagnostics, node, TenantDocument::CONTENT_RULES_MAX)
    });
    let mut everything: Option<Location> = None;
    let mut rules = Vec::new();
    let mut all = Vec::new();
    for node in nodes {
        if let Some(before) = everything {
            let help = format!("the rule at {before} is about every request: move it to the end");
            diagnostics.error_with(node.location, "no request gets as far as this rule", help);
        }
        let Some(table) = Table::open(diagnostics, node, RuleKeys::KEYS) else { continue };
        let rule = rule(&ShareReader { table, known, has_unnamed }, regexes);
        all.push(RuleTable {
            condition: rule.as_ref().map_or_default(|rule| rule.condition.clone()),
            caseless_regex: rule.as_ref().and_then(|rule| caseless_regex(&table, &rule.condition, regexes)),
            table,
        });
        let Some(rule) = rule else { continue };
        if rule.condition == ContentCondition::default() && everything.is_none() {
            everything = Some(node.location);
        }
        rules.push(rule);
    }
    (rules, all)
}

fn rule(reader: &ShareReader<'_>, regexes: &RegexReader<'_>) -> Option<RawContentRule> {
    let table = &reader.table;
    let name = RuleKeys::name(table);
    let condition = condition(table, regexes);
    let path = RuleKeys::path(table);
    let path_regex = table.optional("path_regex", |diagnostics, node| regexes.read(diagnostics, node));
    let scheme = RuleKeys::scheme(table);
    let host_labels = RuleKeys::host_labels(table);
    if let (Some(path), Some(other)) = (&path, table.entry("path_prefix").or(table.entry("path_regex"))) {
        let message = format!("`path` and `{}` in one rule", other.key);
        table.diagnostics().error_with(path.location, message, "remove one of them");
    }
    let shares = reader.read();
    let primary = RuleKeys::primary(table);
    let failing = RuleKeys::fail(table);
    if let (Some(failing), None) = (&failing, table.entry("split")) {
        let help = "put the pools in `split`, or write `respond = { status = 500 }` for all requests";
        table.diagnostics().error_with(failing.location, "`fail` is a share of a `split`", help);
    }
    if table.entry("path").is_some() != path.is_some()
        || table.entry("path_regex").is_some() != path_regex.is_some()
        || table.entry("scheme").is_some() != scheme.is_some()
        || table.entry("host_labels").is_some() != host_labels.is_some()
    {
        return None;
    }
    let condition = ContentCondition {
        path: path.map(|path| path.value),
        path_regex: path_regex.map(|regex| regex.value),
        scheme,
        host_labels,
        ..condition?
    };
    check_unmatched_regex(table, &condition);
    Some(RawContentRule {
        name,
        condition,
        shares: shares?,
        failing: failing.map(|failing| failing.value),
        primary,
    })
}

/// Finds what people copy with an expression, such as nginx's `~`, a doubled backslash or a query.
fn check_unmatched_regex(table: &Table<'_>, condition: &ContentCondition) {
    if let Some(regex) = &condition.path_regex
        && let Some(entry) = table.entry("path_regex")
        && regex.example(condition.prefix().as_path(), PATH_PUNCTUATION).is_none()
    {
        let help = "it is compared with the whole path from its first `/`, which has no query, `;` or backslash, \
            and `%20` for a space; leave out nginx's `~`, and write `(?i)` for `~*`";
        // An expression that misses only the rule's prefix, or that looks for a `;`, can be intended.
        if restricts(table) && regex.example("/", &[PATH_PUNCTUATION, b";".as_slice()].concat()).is_none() {
            let message = format!("`{}` matches no path, so it protects nothing", shortened(regex.as_str()));
            table.diagnostics().hazard(entry.node.location, message, help);
        } else {
            table.diagnostics().warn(entry.node.location, "this expression matches no ordinary path", help);
        }
    }
}

/// Returns whether a rule is meant to keep clients out, with a policy or a status of 4xx.
fn restricts(table: &Table<'_>) -> bool {
    let status = table.entry("respond").and_then(|entry| entry.node.get("status"));
    status.is_some_and(|status| matches!(status.value, Value::Integer(Some(400..=499))))
        || ["access", "ask", "networks", "waf"].into_iter().any(|key| table.entry(key).is_some())
}

/// Compiles `path_regex` for any letter case if the rule may keep clients out, because that covers similar paths.
fn caseless_regex(
    table: &Table<'_>,
    condition: &ContentCondition,
    regexes: &RegexReader<'_>,
) -> Option<Regex> {
    let regex = condition.path_regex.as_ref()?;
    let may_refuse = table.entry("respond").is_some_and(|entry| entry.node.get("redirect").is_none());
    if !may_refuse && ["access", "ask", "networks", "waf"].into_iter().all(|key| table.entry(key).is_none()) {
        return None;
    }
    let location = table.entry("path_regex")?.node.location;
    regexes.compile(table.diagnostics(), location, &format!("(?i){}", regex.as_str()))
}

/// Reads the name of a rule.
pub(super) fn rule_name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_legal = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-/".contains(&byte);
    if (1..=NAME_BYTES_MAX).contains(&written.len()) && written.bytes().all(is_legal) {
        return Some(written.into());
    }
    let expected = format!("a name of 1 to {NAME_BYTES_MAX} of a-z, 0-9, `.`, `_`, `-` and `/`");
    diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    None
}

fn failing_share(diagnostics: &Diagnostics, node: &Node) -> Option<FailingShare> {
    let table = Table::open(diagnostics, node, FailKeys::KEYS)?;
    let weight = FailKeys::weight(&table);
    let status = StatusCode::from_u16(FailKeys::status(&table)).ok()?;
    Some(FailingShare { weight: weight?, status })
}

/// Reads one table, or a list of them. Returns `None` if any is invalid.
fn one_or_more<T>(
    read: impl Fn(&Diagnostics, &Node) -> Option<T>,
) -> impl Fn(&Diagnostics, &Node) -> Option<Vec<T>> {
    move |diagnostics, node| match node.as_list() {
        Some(items) => non_empty(values(FIELDS_MAX, &read))(diagnostics, node)
            .filter(|all| !all.is_empty() && all.len() == items.len()),
        None => Some(vec![read(diagnostics, node)?]),
    }
}

/// Reads a header of a condition, whose value can be longer than that of a claim.
fn header_condition(
    diagnostics: &Diagnostics,
    node: &Node,
    regexes: &RegexReader<'_>,
) -> Option<HeaderCondition> {
    let table = Table::open(diagnostics, node, HeaderKeys::KEYS)?;
    let name = HeaderKeys::name(&table);
    let value = value_match(&table, header_value, regexes);
    Some(HeaderCondition { name: name?, value: value? })
}

/// Reads either `value`, with `exact`, or `regex`.
fn value_match(
    table: &Table<'_>,
    exact: fn(&Diagnostics, &Node) -> Option<Box<str>>,
    regexes: &RegexReader<'_>,
) -> Option<ValueMatch> {
    match (table.entry("regex"), table.entry("value")) {
        (None, _) => Some(ValueMatch::Exact(table.required("value", exact)?.value)),
        (Some(regex), None) => regexes.read(table.diagnostics(), &regex.node).map(ValueMatch::Regex),
        (Some(regex), Some(_)) => {
            table.diagnostics().error(regex.location, "expected only one of `value` and `regex`");
            None
        }
    }
}

fn header_value(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let is_plain = written.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' ');
    if is_plain && !written.is_empty() && written.trim() == written {
        return Some(written.into());
    }
    diagnostics.error(node.location, "expected visible ASCII characters, and spaces only between them");
    None
}

/// Reads `path_prefix`, `methods`, `header`, `query` and `cookie`.
pub(super) fn condition(table: &Table<'_>, regexes: &RegexReader<'_>) -> Option<ContentCondition> {
    let path_prefix = RuleKeys::path_prefix(table);
    let methods = methods(table);
    let header = |diagnostics: &Diagnostics, node: &Node| header_condition(diagnostics, node, regexes);
    let headers = table.or("header", Vec::new(), one_or_more(header));
    let query = |diagnostics: &Diagnostics, node: &Node| query_match(diagnostics, node, regexes);
    let queries = table.or("query", Vec::new(), one_or_more(query));
    let cookie = RuleKeys::cookie(table);
    // An invalid condition must not result in a rule for all requests.
    let wrong = |key, read: bool| table.entry(key).is_some() && !read;
    if wrong("path_prefix", path_prefix.is_some())
        || wrong("header", !headers.is_empty())
        || wrong("query", !queries.is_empty())
        || wrong("cookie", cookie.is_some())
        || wrong("methods", !methods.is_empty())
    {
        return None;
    }
    Some(ContentCondition {
        path_prefix,
        path: None,
        path_regex: None,
        scheme: None,
        host_labels: None,
        methods,
        headers,
        queries,
        cookie,
    })
}

/// Reads `methods`, and reports an empty list.
fn methods(table: &Table<'_>) -> Vec<Method> {
    let written = table.entry("methods").map(|entry| &entry.node);
    let methods = RuleKeys::methods(table);
    if let Some(empty) = written.filter(|node| node.as_list().is_some_and(|items| items.is_empty())) {
        let help = "add methods, or leave `methods` out";
        table.diagnostics().error_with(empty.location, "this rule is about no method", help);
    }
    methods
}

/// Reads the pools that one rule sends requests to.
struct ShareReader<'r> {
    table: Table<'r>,
    /// The tenant's named pools.
    known: &'r [&'r PoolName],
    has_unnamed: bool,
}

impl ShareReader<'_> {
    /// Reads `pool` or `split`, exactly one of which must be present unless the rule responds to all clients, or has
    /// `primary` for the unnamed pool.
    fn read(&self) -> Option<Vec<Share>> {
        let responds = self.table.entry("respond").is_some_and(|entry| entry.node.get("except").is_none());
        let (location, message, help) = match (self.table.entry("pool"), self.table.entry("split")) {
            (None, None) if responds => return Some(Vec::new()),
            (Some(entry), _) | (_, Some(entry)) if responds => {
                (entry.location, "requests that get `respond` reach no pool", "remove one of the two")
            }
            (None, None) if self.has_unnamed && self.table.entry("primary").is_some() => {
                return Some(vec![(None, 1)]);
            }
            (Some(_), None) => return Some(vec![self.share(RuleKeys::pool(&self.table)?, 1)?]),
            (None, Some(_)) => return self.split(),
            (Some(_), Some(split)) => {
                (split.location, "`pool` and `split` in one rule", "put every pool in `split`")
            }
            (None, None) => (
                self.table.location,
                "this rule sends requests nowhere",
                "add `pool = \"..\"` or `split = { .. }`",
            ),
        };
        self.table.diagnostics().error_with(location, message, help);
        None
    }

    fn split(&self) -> Option<Vec<Share>> {
        let diagnostics = self.table.diagnostics();
        let Located { value, location } = self.table.optional("split", entries)?;
        let shares: Vec<_> = value.iter().filter_map(|entry| self.weighted_share(entry)).collect();
        if !diagnostics.has_errors() && shares.iter().all(|(_, weight)| *weight == 0) {
            diagnostics.error_with(location, "no pool has a share", "give one a weight above 0");
        }
        Some(shares)
    }

    /// Reads one entry of `split`. Its name is checked even if its weight is invalid.
    fn weighted_share(&self, entry: &Entry) -> Option<Share> {
        let weight = count(0..=WEIGHT_MAX)(self.table.diagnostics(), &entry.node);
        let pool = Located { value: name(self.table.diagnostics(), entry)?, location: entry.location };
        self.share(pool, weight.unwrap_or_default()).filter(|_| weight.is_some())
    }

    /// Returns the share of a pool, and reports a pool that the tenant does not have.
    fn share(&self, pool: Located<PoolName>, weight: u32) -> Option<Share> {
        if pool.value.as_str() == UNNAMED {
            if !self.has_unnamed {
                let help = "add `[pools.<region>]`, or name a pool of `named_pools`";
                self.table.diagnostics().error_with(pool.location, "the tenant has no `pools`", help);
            }
            return Some((None, weight));
        }
        if self.known.contains(&&pool.value) {
            return Some((Some(pool.value), weight));
        }
        let names = [UNNAMED].into_iter().chain(self.known.iter().map(|name| name.as_str()));
        self.table.diagnostics().unknown(pool.location, "pool", pool.value.as_str(), names);
        None
    }
}

fn method(diagnostics: &Diagnostics, node: &Node) -> Option<Method> {
    let written = text(diagnostics, node)?;
    let method = Method::from_bytes(written.as_bytes()).ok().filter(|_| written.len() <= METHOD_BYTES_MAX);
    let method = method.filter(|method| method.as_str().bytes().all(|byte| !byte.is_ascii_lowercase()));
    if method.is_none() {
        let message = format!("expected a method in capitals such as `GET`, found `{}`", shortened(&written));
        diagnostics.error(node.location, message);
    }
    method
}

fn query_match(diagnostics: &Diagnostics, node: &Node, regexes: &RegexReader<'_>) -> Option<QueryMatch> {
    let table = Table::open(diagnostics, node, QueryKeys::KEYS)?;
    let name = QueryKeys::name(&table);
    let value = value_match(&table, query_part, regexes);
    Some(QueryMatch { name: name?, value: value? })
}

fn query_part(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    visible_part(diagnostics, node, b"&=#", QUERY_PART_BYTES_MAX)
}

fn visible_part(
    diagnostics: &Diagnostics,
    node: &Node,
    forbidden: &[u8],
    bytes_max: usize,
) -> Option<Box<str>> {
    let written = text(diagnostics, node)?;
    let legal = (1..=bytes_max).contains(&written.len())
        && written.bytes().all(|byte| byte.is_ascii_graphic() && !forbidden.contains(&byte));
    if !legal {
        let forbidden: Vec<_> = forbidden.iter().map(|byte| format!("`{}`", char::from(*byte))).collect();
        let expected = format!(
            "1 to {bytes_max} visible ASCII characters as they are sent, without {}",
            forbidden.join(", ")
        );
        diagnostics.error(node.location, format!("expected {expected}, found `{}`", shortened(&written)));
    }
    legal.then(|| written.into())
}

fn cookie_match(diagnostics: &Diagnostics, node: &Node) -> Option<CookieMatch> {
    CookieTable::read(diagnostics, node).map(|CookieTable { name, value }| CookieMatch { name, value })
}

fn cookie_name(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    visible_part(diagnostics, node, b"\",;\\=", COOKIE_PART_BYTES_MAX)
}

fn cookie_value(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    visible_part(diagnostics, node, b"\",;\\", COOKIE_PART_BYTES_MAX)
}

impl RawContentRule {
    /// Returns whether the rule names `pool`, with any weight.
    pub(super) fn names_pool(&self, pool: &PoolName) -> bool {
        self.shares.iter().any(|(name, _)| name.as_ref() == Some(pool))
    }

    /// Returns the canonical encoding of the rule.
    pub(super) fn canonical(&self) -> Canonical {
        let share = |(pool, weight): &Share| {
            Canonical::default()
                .text(pool.as_ref().map_or(UNNAMED, PoolName::as_str))
                .number((*weight).into())
        };
        let canonical = canonical_condition(&self.condition).set(self.shares.iter().map(share));
        let canonical = self
            .primary
            .iter()
            .fold(canonical, |all, primary| all.text("primary").number(u64::from(*primary)));
        self.name.iter().fold(canonical, |all, name| all.text("name").text(name))
    }
}

pub(super) fn canonical_condition(condition: &ContentCondition) -> Canonical {
    let text = |text: &str| Canonical::default().text(text);
    let header = |header: &HeaderCondition| match &header.value {
        ValueMatch::Exact(value) => text(header.name.as_str()).bytes(value.as_bytes()),
        // No header or parameter has this name.
        ValueMatch::Regex(regex) => text("=regex").text(header.name.as_str()).text(regex.as_str()),
    };
    let query = |query: &QueryMatch| match &query.value {
        ValueMatch::Exact(value) => text(&query.name).text(value),
        ValueMatch::Regex(regex) => text("=regex").text(&query.name).text(regex.as_str()),
    };
    let ContentCondition {
        path_prefix,
        path,
        path_regex,
        scheme,
        host_labels,
        methods,
        headers,
        queries,
        cookie,
    } = condition;
    let mut canonical = Canonical::default()
        .maybe(path_prefix.as_ref().map(|prefix| text(prefix.as_str())))
        .set(methods.iter().map(|method| text(method.as_str())))
        .maybe(headers.first().map(header))
        .maybe(queries.first().map(query));
    // Conditions without later keys have the same digest as in releases without them.
    if path.is_some() || scheme.is_some() || host_labels.is_some() || headers.len() > 1 || queries.len() > 1 {
        canonical = canonical
            .text("condition/6")
            .maybe(path.as_deref().map(text))
            .maybe(scheme.map(|scheme| text(scheme.into_str())))
            .number(host_labels.unwrap_or_default().into())
            .set(headers.iter().map(header))
            .set(queries.iter().map(query));
    }
    if let Some(regex) = path_regex {
        canonical = canonical.text("path_regex").text(regex.as_str());
    }
    cookie.iter().fold(canonical, |all, cookie| all.text("cookie").text(&cookie.name).text(&cookie.value))
}

keys! {
    /// The keys of a content rule.
    pub(super) struct RuleKeys;

    /// A label for `rule` in a budget.
    fn name: Option<Box<str>> = string(rule_name).optional();
    /// Only this path and those below it.
    fn path_prefix: Option<PathPrefix> = string(path_prefix).optional();
    /// An exact path, instead of `path_prefix`.
    fn path: Option<Located<Box<str>>> = string(exact_path).located();
    /// A regular expression that is searched in the normalised path.
    key path_regex = text();
    /// Only requests with this scheme.
    fn scheme: Option<Scheme> = one_of(Scheme::KEYWORDS).optional();
    /// Only hosts with this number of labels.
    fn host_labels: Option<u8> = integer(1..=127_u8).optional();
    /// Only these methods, in capitals.
    fn methods: Vec<Method> = values(16, string(method)).or_default();
    /// Only requests with these headers.
    key header = table(HeaderKeys::KEYS).also(tables(FIELDS_MAX, HeaderKeys::KEYS));
    /// Only requests with these parameters.
    key query = table(QueryKeys::KEYS).also(tables(FIELDS_MAX, QueryKeys::KEYS));
    /// Only requests with this cookie.
    fn cookie: Option<CookieMatch> = custom(cookie_match, CookieTable::form).optional();
    /// The pool that gets the requests; `default` stands for `pools`.
    fn pool: Option<Located<PoolName>> = parsed().located();
    /// Weights by pool, instead of `pool`.
    key split = map(None, integer(0..=WEIGHT_MAX));
    /// A further share of `split` that gets an error.
    fn fail: Option<Located<FailingShare>> = custom(failing_share, || table(FailKeys::KEYS)).located();
    /// Whether the requests are writes.
    fn primary: Option<bool> = boolean().otherwise("by their method");
    /// Names for the requests in metrics and the access log.
    key labels = table(labels::LabelKeys::KEYS);
    /// Who may send the requests; also by method.
    key access = access::shape();
    /// Whether this HTTP-01 challenge skips inherited networks and authentication.
    key acme_challenge = boolean().otherwise("they apply");
    /// Forward authentication.
    key ask = table(ask::AskKeys::KEYS);
    /// Which other origins may call from a browser.
    key cors = table(cors::CorsKeys::KEYS);
    /// Sets and removes headers.
    key headers = table(headers::RuleHeaderKeys::KEYS);
    /// The protections that are meant to be lacking here. Other losses are refused.
    key lifts = lifts::shape();
    /// The upload limit and the timeout of requests.
    key limits = table(RequestLimits::KEYS);
    /// IP allow and deny lists.
    key networks = table(networks::NetworkKeys::KEYS);
    /// A redirect or a fixed response.
    key respond = table(respond::RespondKeys::KEYS);
    /// A new path prefix, or new parts of the URL.
    key rewrite = text().also(table(url_rewrite::RewriteKeys::KEYS));
    /// The web application firewall.
    key waf = table(Waf::KEYS).also(words([true])).optional().since(8);
}

keys! {
    /// The keys of `fail`.
    struct FailKeys;

    /// The weight of the failing share.
    fn weight: Option<u32> = integer(0..=WEIGHT_MAX).required("1");
    /// The status of its responses.
    fn status: u16 = integer(400..=599_u16).or(500);
}

keys! {
    /// The keys of a condition on a header.
    struct HeaderKeys;

    /// The name of the header or parameter.
    fn name: Option<HeaderName> = string(header_name).required("\"x-tenant\"");
    /// The exact value.
    key value = text().optional().example("\"acme\"");
    /// A regular expression that is searched in the value, instead of `value`.
    key regex = text();
}

keys! {
    /// The keys of a condition on a query parameter.
    struct QueryKeys;

    /// The name of the header or parameter.
    fn name: Option<Box<str>> = string(query_part).required("\"version\"");
    /// The exact value.
    key value = text().optional().example("\"2\"");
    use HeaderKeys::{regex};
}

keys! {
    /// A condition on a cookie.
    struct CookieTable {
        /// The name.
        pub name: Box<str> = string(cookie_name).required("\"canary\"");
        /// The exact value.
        pub value: Box<str> = string(cookie_value).required("\"1\"");
    }
}

const METHOD_BYTES_MAX: usize = 32;
const PATH_PUNCTUATION: &[u8] = b"/.-_~%!\"#$&'()*+,:<=>@[]^`{|}";
const NAME_BYTES_MAX: usize = 512;
/// The most headers, and the most query parameters, of one condition.
const FIELDS_MAX: usize = 16;
const COOKIE_PART_BYTES_MAX: usize = 128;
const QUERY_PART_BYTES_MAX: usize = 3_072;
const WEIGHT_MAX: u32 = 1_000_000;

#[cfg(test)]
mod tests;
