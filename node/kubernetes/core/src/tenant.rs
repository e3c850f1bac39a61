//! The tenant of one host, and its document.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use graticule_node_editing::refusing_networks;
use graticule_node_policy::document::CONTROLLER_KEY;
use graticule_node_policy::policy::ListenerName;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::{Value, json};

use crate::digest::digest;
use crate::key_pair::KeyPair;
use crate::lifts;
use crate::model::{
    Action, Condition, Host, Kind, Name, Passthrough, PathMatch, Pool, Rule, Scheme, Share, Source, Stage,
    Table,
};
use crate::settings::Settings;

#[derive(Debug, Clone, PartialEq)]
pub struct Tenant {
    pub id: String,
    pub host: Host,
    pub plan: String,
    pub certificate: Option<Certificate>,
    /// Whether a certificate that the nodes already have stays in use, because its Secret or resource may return.
    pub keeps_certificate: bool,
    /// Whether it only keeps the host for its owner, and so is not worth creating.
    pub is_vacant: bool,
    /// The owner of the host and its guests, separated by spaces.
    pub(crate) namespaces: String,
    pub(crate) traffic: Traffic,
    controller_name: String,
    listener: Option<ListenerName>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    pub source: Source,
    pub secret: Name,
    pub pair: Arc<KeyPair>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Traffic {
    /// The host's own rules, the oldest first, and then those of wider hosts.
    Http(Vec<Entry>),
    Tls {
        passthrough: Passthrough,
        regions: Regions,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Entry {
    pub(crate) rule: Rule,
    pub(crate) regions: Regions,
}

/// The regions of each backend.
type Regions = BTreeMap<String, BTreeSet<String>>;

/// Whether a partial document serves a rule, closes it or leaves it out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Extent {
    Whole,
    /// Its requests are refused.
    Closed,
    /// The requests for its path are refused, unless another rule has the same path.
    ClosedPath,
    Absent,
}

impl Tenant {
    pub(crate) fn new(host: Host, plan: &str, settings: &Settings) -> Self {
        Self {
            id: host.tenant_id_at(settings.listener),
            host,
            plan: plan.to_owned(),
            certificate: None,
            keeps_certificate: false,
            is_vacant: false,
            namespaces: String::new(),
            traffic: Traffic::Http(Vec::new()),
            controller_name: settings.controller_name.clone(),
            listener: settings.listener,
        }
    }

    pub(crate) fn owner(&self) -> Option<&str> {
        self.namespaces.split_whitespace().next()
    }

    /// Returns whether nodes forward its connections without decrypting them.
    pub(crate) fn is_passthrough(&self) -> bool {
        matches!(self.traffic, Traffic::Tls { .. })
    }

    /// Returns the body for the tenant API.
    pub fn document(&self) -> Table {
        self.partial_document(&vec![Extent::Whole; self.sources().count()])
    }

    /// Returns a body that refuses all requests, for the plan that the tenant has in the fleet.
    pub fn closed_document(&self, plan: &str) -> Table {
        let mut document = self.head();
        document.insert("plan".to_owned(), plan.into());
        document.insert("content".to_owned(), json!([{"path_prefix": "/", "respond": {"status": 503}}]));
        document
    }

    /// Returns the source of each rule.
    pub fn sources(&self) -> impl Iterator<Item = &Source> {
        let (entries, passthrough) = match &self.traffic {
            Traffic::Http(entries) => (entries.as_slice(), None),
            Traffic::Tls { passthrough, .. } => (&[][..], Some(&passthrough.source)),
        };
        entries.iter().map(|entry| &entry.rule.source).chain(passthrough)
    }

    /// Returns whether one of its sources has no rule in `later`.
    pub fn loses_source_in(&self, later: &Self) -> bool {
        let remaining: BTreeSet<_> = later.sources().collect();
        self.sources().any(|source| !remaining.contains(source))
    }

    /// Returns whether a source has a rule that is not closed.
    pub(crate) fn serves(&self, source: &Source) -> bool {
        match &self.traffic {
            Traffic::Http(entries) => {
                entries.iter().any(|Entry { rule, .. }| rule.source == *source && !rule.is_closed())
            }
            Traffic::Tls { passthrough, .. } => passthrough.source == *source,
        }
    }

    /// Returns the guests with a closed rule that the document leaves out.
    pub(crate) fn unclosed_sources(&self) -> Vec<&Source> {
        let Traffic::Http(entries) = &self.traffic else { return Vec::new() };
        let rules = || entries.iter().map(|entry| &entry.rule);
        let unclosed = rules().filter(|rule| {
            closes_foreign_path(
                rule,
                rules().filter(|other| precedence(rule) < precedence(other)),
                self.owner(),
            )
        });
        unclosed.map(|rule| &rule.source).collect()
    }

    /// Returns whether both tenants do the same for a source.
    pub(crate) fn agrees_about(&self, source: &Source, other: &Self) -> bool {
        let is_own = |entry: &&Entry| entry.rule.source == *source;
        self.plan == other.plan
            && match (&self.traffic, &other.traffic) {
                (Traffic::Http(own), Traffic::Http(others)) => {
                    own.iter().filter(is_own).eq(others.iter().filter(is_own))
                }
                (own, others) => own == others,
            }
    }

    /// Returns the conditions of the rules whose sources have no rule in `later`.
    pub(crate) fn conditions_lost_in(&self, later: &Self) -> Vec<Table> {
        let remaining: BTreeSet<_> = later.sources().collect();
        let Traffic::Http(entries) = &self.traffic else {
            return self
                .sources()
                .filter(|source| !remaining.contains(source))
                .map(|_| Table::new())
                .collect();
        };
        let (kept, lost): (Vec<_>, Vec<_>) =
            entries.iter().map(|entry| &entry.rule).partition(|rule| remaining.contains(&rule.source));
        let is_shadowed = |rule: &Rule| {
            kept.iter().any(|other| other.condition == rule.condition && precedence(other) < precedence(rule))
        };
        lost.into_iter()
            .filter(|rule| !is_shadowed(rule))
            .map(|rule| condition_keys(&rule.condition))
            .collect()
    }

    /// Returns the body with one extent for each of [`Self::sources`].
    pub(crate) fn partial_document(&self, extents: &[Extent]) -> Table {
        let mut body = Body::default();
        let mut document = self.head();
        match &self.traffic {
            Traffic::Http(entries) => {
                // The routes say which cleartext requests are redirected.
                document.insert("redirect_http".to_owned(), false.into());
                body.add_rules(entries, extents, self.owner());
            }
            Traffic::Tls { passthrough, regions } => {
                document.insert("mode".to_owned(), "tls".into());
                let target =
                    if extents == [Extent::Whole] { body.target(&passthrough.shares, regions) } else { None };
                if let Some(target) = target {
                    body.content.push(target);
                    body.keys.clone_from(&passthrough.tenant);
                    if let Some(pool) = &passthrough.challenges {
                        document.insert("forward_http".to_owned(), body.add_pool(pool, regions).into());
                    }
                } else {
                    body.refuse_connections(&passthrough.source, regions);
                }
            }
        }
        if body.keys.contains_key("consumers") {
            body.keys.entry("access").or_insert("anyone".into());
        }
        if !body.pools.is_empty() {
            document.insert("named_pools".to_owned(), body.pools.into());
        }
        document.insert("content".to_owned(), body.content.into_iter().map(Value::Object).collect());
        body.keys.extend(document);
        body.keys
    }

    fn head(&self) -> Table {
        let claim = if self.host.is_any() {
            json!({"path_prefix": "/"})
        } else {
            json!({"host": self.host.as_str()})
        };
        let mut metadata = json!({CONTROLLER_KEY: self.controller_name, "namespaces": self.namespaces});
        if let Some(Certificate { pair, .. }) = &self.certificate {
            // Another certificate thus makes another version, on which its upload can depend.
            metadata["certificate"] = digest(pair.certificate.as_bytes()).into();
        }
        let mut head = table([
            ("plan", json!(self.plan)),
            ("within_plan", json!(true)),
            ("metadata", metadata),
            ("match", json!([claim])),
        ]);
        head.extend(self.listener.map(|listener| ("listener".to_owned(), json!(listener.as_str()))));
        head
    }
}

/// Returns whether a controller with this name has written a document.
pub fn is_written_by(controller_name: &str, document: &Table) -> bool {
    document.get("metadata").is_some_and(|metadata| metadata[CONTROLLER_KEY] == controller_name)
}

/// Returns whether a controller with this name would publish a document again if the fleet lost it.
pub fn is_reproducible(controller_name: &str, document: &Table) -> bool {
    is_written_by(controller_name, document)
        && document.get("suspended").is_none_or(|suspended| suspended == false)
}

/// Returns the pool of a TLS service that refuses all connections. It cannot respond, and so needs one.
pub(crate) fn closing_pool(source: &Source) -> Pool {
    Pool { backend: format!("kubernetes:{}/none", source.name.namespace), settings: Table::new() }
}

impl Rule {
    /// Returns whether this rule refuses requests with a 5xx status, in place of a rule that cannot be served.
    pub(crate) fn is_closed(&self) -> bool {
        matches!(self.action, Action::Close(500..))
    }

    /// Returns a rule that refuses the same requests.
    pub(crate) fn closed(&self) -> Self {
        let status = if self.source.kind == Kind::Ingress { 503 } else { 500 };
        let rule =
            Self::new(self.source.clone(), self.host.clone(), self.condition.clone(), Action::Close(status));
        Self { yields: self.yields, ..rule }
    }

    /// Returns whether its regular expression may keep clients from the backends of another rule, which must therefore not be
    /// served without it.
    fn protects(&self, other: &Self) -> bool {
        let restricts = !matches!(self.action, Action::Forward(_)) && self.condition.scheme.is_none()
            || lifts::RESTRICTIONS.into_iter().any(|key| self.policies.contains_key(key));
        restricts
            && self.source.kind == Kind::Ingress
            && self.condition.has_regex()
            && self.source.name.namespace == other.source.name.namespace
            && matches!(other.action, Action::Forward(_))
            && self.condition.path.overlaps(&other.condition.path)
            && precedence(self) <= precedence(other)
    }
}

#[derive(Default)]
struct Body {
    content: Vec<Table>,
    pools: Table,
    keys: Table,
}

impl Body {
    fn add_rules(&mut self, entries: &[Entry], extents: &[Extent], owner: Option<&str>) {
        let refused = entries.iter().zip(extents).filter(|(_, extent)| **extent == Extent::ClosedPath);
        let refused: Vec<_> = refused.map(|(entry, _)| &entry.rule).collect();
        let rules = entries.iter().zip(extents).filter_map(|(Entry { rule, regions }, extent)| {
            let rule = match extent {
                Extent::Whole if !refused.iter().any(|refused| refused.protects(rule)) => rule.clone(),
                Extent::Whole | Extent::Closed => rule.closed(),
                Extent::ClosedPath => {
                    let Condition { path, scheme, .. } = rule.condition.clone();
                    Rule {
                        condition: Condition { path, scheme, ..Condition::default() },
                        yields: true,
                        ..rule.closed()
                    }
                }
                Extent::Absent => return None,
            };
            Some((rule, regions))
        });
        let mut rules: Vec<_> = rules.collect();
        rules.sort_by_cached_key(|(rule, _)| precedence(rule));
        for index in (0..rules.len()).rev() {
            if closes_foreign_path(&rules[index].0, rules[index + 1..].iter().map(|(later, _)| later), owner)
            {
                rules.remove(index);
            }
        }
        for (index, (rule, regions)) in rules.iter().enumerate() {
            if !rules[..index].iter().any(|(earlier, _)| shadows(&earlier.condition, &rule.condition)) {
                self.add_rule(rule, regions);
            }
        }
        if self.content.is_empty() {
            self.content.push(table([("path_prefix", json!("/")), ("respond", json!({"status": 404}))]));
        }
        lifts::complete(&mut self.content, &self.pools);
    }

    fn add_rule(&mut self, rule: &Rule, regions: &Regions) {
        let refusal = |status: u16| table([("respond", json!({"status": status}))]);
        let target = match &rule.action {
            Action::Forward(shares) => self.target(shares, regions),
            Action::Respond(respond) => Some(table([("respond", respond.clone())])),
            Action::Close(status) => Some(refusal(*status)),
        };
        let unavailable = if rule.source.kind == Kind::HttpRoute { 500 } else { 503 };
        let mut keys = rule.policies.clone();
        keys.extend(condition_keys(&rule.condition));
        keys.extend(target.unwrap_or_else(|| refusal(unavailable)));
        self.content.push(keys);
        for pool in &rule.pools {
            self.add_pool(pool, regions);
        }
        for (key, value) in &rule.tenant {
            if let (Value::Object(all), Value::Object(own)) =
                (self.keys.entry(key).or_insert(value.clone()), value)
            {
                all.extend(own.clone());
            }
        }
    }

    /// Returns the keys that send requests to some pools, unless none of them has a weight.
    fn target(&mut self, shares: &[Share], regions: &Regions) -> Option<Table> {
        let mut weights = BTreeMap::<String, u32>::new();
        let mut failing = 0_u32;
        for Share { weight, pool } in shares.iter().filter(|share| share.weight > 0) {
            let sum = match pool {
                Some(pool) => weights.entry(self.add_pool(pool, regions)).or_default(),
                None => &mut failing,
            };
            *sum = sum.saturating_add(*weight).min(WEIGHT_MAX);
        }
        let first = weights.keys().next()?;
        Some(match (weights.len(), failing) {
            (1, 0) => table([("pool", json!(first))]),
            (_, 0) => table([("split", json!(weights))]),
            _ => table([("split", json!(weights)), ("fail", json!({"weight": failing}))]),
        })
    }

    fn add_pool(&mut self, pool: &Pool, regions: &Regions) -> String {
        let mut keys = pool.settings.clone();
        keys.insert("backends".to_owned(), json!([pool.backend]));
        let regions = regions.get(&pool.backend).into_iter().flatten();
        let name = pool.name();
        self.pools.insert(
            name.clone(),
            regions.map(|region| (region.clone(), Value::from(keys.clone()))).collect(),
        );
        name
    }

    fn refuse_connections(&mut self, source: &Source, regions: &Regions) {
        let name = self.add_pool(&closing_pool(source), regions);
        self.content.push(table([("pool", json!(name))]));
        self.keys.insert("networks".to_owned(), refusing_networks());
    }
}

/// Returns whether the closed rule of a guest keeps requests from other namespaces, and from no backend of its own.
fn closes_foreign_path<'r>(rule: &Rule, later: impl Iterator<Item = &'r Rule>, owner: Option<&str>) -> bool {
    let namespace = rule.source.namespace();
    if !rule.is_closed() || owner.is_none_or(|owner| owner == namespace) {
        return false;
    }
    let overlapping =
        later.filter(|other| !other.is_closed() && other.condition.path.overlaps(&rule.condition.path));
    let namespaces: BTreeSet<_> = overlapping.map(|other| other.source.namespace()).collect();
    !namespaces.is_empty() && !namespaces.contains(namespace)
}

/// Orders rules as the Gateway API does. Rules that no request can share are ordered by their text and not by their age,
/// so that all clusters arrive at the same document.
pub(crate) fn precedence(rule: &Rule) -> impl Ord + use<> {
    let Condition {
        path,
        method,
        headers,
        query,
        cookie,
        header_regexes,
        query_regexes,
        written_path,
        stage,
        ..
    } = &rule.condition;
    let (key, text) = path_key(path);
    let host = (*path == PathMatch::Rest, Reverse(rule.host.and_wider().len()));
    let length = written_path.as_ref().map_or(text.len(), String::len);
    let path = (key != "path", Reverse((length, written_path.clone())), text.to_owned());
    let method = (method.is_none(), method.clone());
    let headers = headers.len() + header_regexes.len() + usize::from(cookie.is_some());
    let others = (method, Reverse((headers, query.len() + query_regexes.len())));
    let (path, others) = match stage {
        Stage::Server => (None, None),
        Stage::Location => (Some(path), None),
        Stage::Content => (Some(path), Some(others)),
    };
    // A snippet that denies hidden files must not keep a CA from its challenge.
    let is_ordinary = !rule.policies.contains_key("acme_challenge");
    (host, is_ordinary, path, others, rule.yields, rule.source.clone())
}

pub(crate) fn shadows(earlier: &Condition, later: &Condition) -> bool {
    path_key(&earlier.path) == path_key(&later.path)
        && (earlier.scheme.is_none() || earlier.scheme == later.scheme)
        && (earlier.host_labels.is_none() || earlier.host_labels == later.host_labels)
        && earlier.method == later.method
        && earlier.headers == later.headers
        && earlier.query == later.query
        && earlier.cookie == later.cookie
        && earlier.path_regex == later.path_regex
        && earlier.path_filter == later.path_filter
        && earlier.header_regexes == later.header_regexes
        && earlier.query_regexes == later.query_regexes
}

fn path_key(path: &PathMatch) -> (&'static str, &str) {
    match path {
        PathMatch::Exact(path) => ("path", path),
        PathMatch::Prefix(prefix) if !prefix.trim_end_matches('/').is_empty() => {
            ("path_prefix", prefix.trim_end_matches('/'))
        }
        PathMatch::Prefix(_) | PathMatch::Rest => ("path_prefix", "/"),
    }
}

/// Its keys are those that [`graticule_node_editing::condition_of`] reads.
fn condition_keys(condition: &Condition) -> Table {
    let pair = |name: &str, value: &str| json!({"name": name, "value": value});
    let regex = |name: &str, regex: &str| json!({"name": name, "regex": regex});
    let list = |pairs: Vec<Value>| (!pairs.is_empty()).then_some(Value::Array(pairs));
    let (key, path) = if let Some(regex) = &condition.path_regex {
        ("path_regex", regex.clone())
    } else {
        // In Kubernetes, `*` is a literal character. Nodes refuse it unless it is encoded.
        let (key, path) = path_key(&condition.path);
        (key, path.replace('*', "%2A"))
    };
    let headers = condition.headers.iter().map(|(name, value)| pair(name, value));
    let headers = headers.chain(condition.header_regexes.iter().map(|(name, value)| regex(name, value)));
    let query =
        condition.query.iter().map(|(name, value)| pair(&percent_encoded(name), &percent_encoded(value)));
    let query =
        query.chain(condition.query_regexes.iter().map(|(name, value)| regex(&percent_encoded(name), value)));
    let keys = [
        (key, Some(json!(path))),
        ("path_regex", condition.path_filter.as_deref().map(Value::from)),
        (
            "scheme",
            condition.scheme.map(|scheme| json!(if scheme == Scheme::Http { "http" } else { "https" })),
        ),
        ("host_labels", condition.host_labels.map(Value::from)),
        ("methods", condition.method.as_ref().map(|method| json!([method]))),
        ("header", list(headers.collect())),
        ("query", list(query.collect())),
        ("cookie", condition.cookie.as_ref().map(|(name, value)| pair(name, value))),
    ];
    keys.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?))).collect()
}

fn percent_encoded(text: &str) -> String {
    /// All but the unreserved characters of RFC 3986.
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'_').remove(b'~').remove(b'-');
    utf8_percent_encode(text, ENCODED).to_string()
}

fn table<const N: usize>(keys: [(&str, Value); N]) -> Table {
    keys.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

const WEIGHT_MAX: u32 = 1_000_000;
