//! The policies of content rules: which rules apply to a request, and how they add to its routes.

use std::sync::Arc;

use graticule_node_http::headers::{Headers, KnownName};
use graticule_node_http::path;
use http::Method;

use super::explanation::{APPLIES, Explanation, Phase};
use super::labels::RuleLabels;
use super::shared::{IDEMPOTENCY_KEY, has_name};
use super::url_rewrite::UrlRewrite;
use super::{AccessRule, Ask, Consumers, Gate, GateRoute, MatchedRoutes, POLICIES, RequestLimits, Respond};
use crate::condition::{Content, ContentCondition};
use crate::digest::Digest;
use crate::index::{Candidates, Indexed, Key, Keyed, UNINDEXED_RULES_MAX};
use crate::prefix_match::{PrefixMatch, matches_loosely};
use crate::regex::Regex;

/// A content rule with its policies. They apply in addition to those of the request's routes.
#[derive(Debug, Clone)]
pub struct GateRule {
    pub condition: ContentCondition,
    /// Its own tables, under the prefix of its paths.
    pub tables: GateRoute,
    pub labels: Option<Arc<RuleLabels>>,
    /// See [`Gate::is_exempt_challenge`].
    pub(crate) is_acme_challenge: bool,
    /// Its `path_regex` in any letter case, if it may keep clients out.
    pub(crate) caseless_regex: Option<Regex>,
    pub(crate) rewrite: Option<UrlRewrite>,
    /// The digest of each of its policies, including files, ordered by key.
    pub(crate) digests: Vec<(&'static str, Digest)>,
}

/// The position of a rule in [`Gate::rules`], and among the content rules of its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RuleIndex(u16);

/// The position of the rule that an edge has selected, if any has matched.
#[derive(Debug, Clone, Copy)]
pub(crate) struct AttestedRule(pub(crate) Option<u16>);

impl GateRule {
    pub(crate) fn replaces_idempotency_key(&self) -> bool {
        has_name(self.tables.controlled_request_headers(), IDEMPOTENCY_KEY)
    }

    /// Returns whether it keeps clients out.
    pub fn restricts(&self) -> bool {
        let GateRoute { access, networks, ask, waf, .. } = &self.tables;
        access.is_some() || !networks.is_empty() || ask.is_some() || waf.is_some() || self.refusal().is_some()
    }

    /// Returns whether backends may get another URL than the client has requested.
    #[inline]
    pub fn rewrites_url(&self) -> bool {
        self.rewrite.is_some()
    }

    /// Returns its `respond`, if that closes its paths. Other errors, such as 404 and 500, say that no backend has them.
    pub(crate) fn refusal(&self) -> Option<&Respond> {
        let respond = &self.tables.respond.as_ref()?.table;
        matches!(respond.status.as_u16(), 401 | 403 | 503).then_some(respond)
    }

    /// Returns whether some backends read `path` as one of its own.
    pub(crate) fn resembles(&self, path: &str) -> bool {
        let prefix = &self.tables.path_prefix;
        let has_depth =
            || path.trim_end_matches('/').matches('/').count() == prefix.as_str().matches('/').count();
        PrefixMatch::of(prefix, path).is_some()
            && (self.condition.path.is_none() || has_depth())
            && self.caseless_regex.as_ref().is_none_or(|regex| matches_loosely(regex, path))
    }
}

/// What any rule of a gate has.
pub struct RuleSummary {
    has_path_regex: bool,
    pub(crate) replaces_idempotency_key: bool,
}

impl Keyed for GateRule {
    type Summary = RuleSummary;

    const UNINDEXED_MAX: usize = UNINDEXED_RULES_MAX;

    fn keys(&self) -> Vec<Key> {
        let [exact, caseless] = [&self.condition.path_regex, &self.caseless_regex]
            .map(|regex| regex.as_ref().map(Regex::leading_segments));
        // A rule that restricts must also be found for the paths that it resembles.
        let of_regex = if self.restricts() && caseless != exact { None } else { exact };
        self.condition.keys().chain(of_regex.and_then(Key::path)).collect()
    }

    fn summarize(all: &[Self]) -> RuleSummary {
        RuleSummary {
            has_path_regex: all.iter().any(|rule| rule.condition.path_regex.is_some()),
            replaces_idempotency_key: all.iter().any(GateRule::replaces_idempotency_key),
        }
    }
}

impl Gate {
    /// Returns the routes and content rules of a request.
    #[inline]
    pub fn match_request(&self, content: &Content<'_>) -> MatchedRoutes {
        let mut matched = self.match_routes(content.path);
        if !self.rules.is_empty() {
            self.add_rules(content, &mut matched);
        }
        matched
    }

    /// Like [`unambiguous_routes`](Self::unambiguous_routes), with content rules.
    #[inline]
    pub fn unambiguous_request(
        &self,
        content: &Content<'_>,
        alternatives: &[String],
    ) -> Option<MatchedRoutes> {
        let mut matched = self.unambiguous_routes(content.path, alternatives)?;
        if !self.rules.is_empty() {
            self.add_rules(content, &mut matched);
            if !self.has_clear_rules(content, alternatives, &matched) {
                return None;
            }
        }
        Some(matched)
    }

    /// Returns whether a further rule would restrict a request if `%2F` were part of a segment, as it is for many backends.
    /// It separates segments in a normalized path, so `/repos/a%2Fb/keys` would escape `^/repos/[^/]+/keys`.
    #[inline(never)]
    pub fn has_ambiguous_slash(
        &self,
        sent_path: &str,
        content: &Content<'_>,
        matched: &MatchedRoutes,
    ) -> bool {
        if !sent_path.contains('%') || self.rules.summary().is_none_or(|rules| !rules.has_path_regex) {
            return false;
        }
        let escaped = sent_path.replace("%2F", "%252F").replace("%2f", "%252F");
        let is_further = |index: &RuleIndex| {
            matched.rule != Some(*index)
                && !matched.similar_rules.contains(index)
                && self.rule_at(*index).is_some_and(GateRule::restricts)
        };
        let Ok(read) = path::read(&escaped) else { return true };
        escaped != sent_path
            && read.alternatives.iter().map(String::as_str).chain([&*read.path]).any(|path| {
                let other = self.match_request(&Content { path, ..*content });
                other.rule.iter().chain(&other.similar_rules).any(is_further)
            })
    }

    fn has_clear_rules(
        &self,
        content: &Content<'_>,
        alternatives: &[String],
        matched: &MatchedRoutes,
    ) -> bool {
        let of_routes = self.applying(matched, |depths| depths.ask).map(|(_, route)| route);
        let of_rules = self.restricting_rules(matched).map(|rule| &rule.tables);
        let rewrite = self.rule(matched).and_then(|rule| rule.rewrite.as_ref());
        has_one_authorizer(of_routes)
            && has_one_authorizer(of_rules)
            && rewrite.is_none_or(|rewrite| rewrite.accepts(content.path, alternatives))
            && !(path::has_dot_segments(alternatives) && self.ask(matched).is_some())
            && alternatives.iter().all(|path| self.match_request(&Content { path, ..*content }) == *matched)
    }

    #[inline(never)]
    fn add_rules(&self, content: &Content<'_>, matched: &mut MatchedRoutes) {
        let candidates = self.rules.candidates(|search| search.add_content(content));
        matched.rule = match self.attested_rule(content.headers) {
            Some(AttestedRule(position)) => position.map(RuleIndex),
            None => self.preflight_rule(&candidates, content).or_else(|| first_rule(&candidates, content)),
        };
        let selected = self.rule(matched);
        // A rule that names a spelling itself is not bound by the rules for similar ones.
        let own_bytes = selected.map_or(0, |rule| rule.tables.path_prefix.as_str().len());
        let earlier = matched.rule.map_or(self.rules.len(), |RuleIndex(at)| at.into());
        for (at, rule) in candidates.take_while(|(at, _)| *at < earlier) {
            let bytes = rule.tables.path_prefix.as_str().len();
            if rule.restricts()
                && (bytes > own_bytes || rule.caseless_regex.is_some())
                && rule.resembles(content.path)
                && rule.condition.matches_any_path(content)
            {
                matched.similar_rules.push(RuleIndex(at as u16));
            }
        }
        // A rewrite must not lead around the restrictions of a route.
        if !self.routes.is_empty()
            && let Some(rule) = selected
            && let Some(path) = rule
                .rewrite
                .as_ref()
                .and_then(|rewrite| rewrite.matched_path(&rule.tables.path_prefix, content.path))
        {
            self.add_reached_routes(&path, matched);
        }
    }

    /// Adds the routes of the path that a content rule rewrites a request to.
    pub(crate) fn add_reached_routes(&self, path: &str, matched: &mut MatchedRoutes) {
        let reached = self.match_routes(path);
        for index in reached.similar.into_iter().chain([reached.exact]) {
            let is_route = usize::from(index.0) < self.routes.len();
            if is_route && index != matched.exact && !matched.similar.contains(&index) {
                matched.similar.push(index);
            }
        }
    }

    /// Returns the rule of the request that a CORS preflight request announces, if that rule answers it.
    fn preflight_rule(
        &self,
        candidates: &Candidates<'_, GateRule>,
        content: &Content<'_>,
    ) -> Option<RuleIndex> {
        if content.method != Method::OPTIONS || !content.headers.contains("origin") {
            return None;
        }
        let method = Method::from_bytes(content.headers.get("access-control-request-method")?).ok()?;
        let index = first_rule(candidates, &Content { method: &method, ..*content })?;
        self.rule_at(index)?.tables.cors.as_ref().map(|_| index)
    }

    /// Returns the rule of a request.
    #[inline]
    pub fn rule(&self, matched: &MatchedRoutes) -> Option<&GateRule> {
        self.rule_at(matched.rule?)
    }

    #[inline]
    pub fn rule_at(&self, RuleIndex(position): RuleIndex) -> Option<&GateRule> {
        self.rules.get(usize::from(position))
    }

    /// Returns whether a request skips the `networks`, `access` and `ask` of its tenant and routes, because it is for a rule
    /// with `acme_challenge`, and reaches that rule's pool with its own path. Callers ask only once one of these would stop it.
    #[cold]
    #[inline(never)]
    pub fn is_exempt_challenge(&self, matched: &MatchedRoutes) -> bool {
        let route = self.route(matched.exact);
        self.rule(matched).is_some_and(|rule| rule.is_acme_challenge)
            && route.rewrite.is_none()
            && route.model.is_none()
    }

    /// Returns the rule of a request and the similar ones.
    pub fn restricting_rules<'g>(
        &'g self,
        matched: &'g MatchedRoutes,
    ) -> impl Iterator<Item = &'g GateRule> + Clone {
        matched.rule.iter().chain(&matched.similar_rules).filter_map(|index| self.rule_at(*index))
    }

    #[inline]
    pub(super) fn rule_ask<'g>(&'g self, matched: &'g MatchedRoutes) -> Option<&'g Ask> {
        if self.rules.is_empty() {
            return None;
        }
        self.restricting_rules(matched).find_map(|rule| Some(&rule.tables.ask.as_ref()?.table))
    }

    /// Returns the limits of a request, given those of its tenant. A route replaces them, and a rule can lower them.
    #[inline]
    pub fn limits(&self, matched: &MatchedRoutes, of_tenant: RequestLimits) -> RequestLimits {
        let limits = self.route(matched.exact).limits.as_ref().map_or(of_tenant, |limits| limits.table);
        let Some(own) = self.rule(matched).and_then(|rule| rule.tables.limits.as_ref()) else {
            return limits;
        };
        RequestLimits {
            body_bytes_max: limits.body_bytes_max.into_iter().chain(own.table.body_bytes_max).min(),
            request_timeout: limits.request_timeout.into_iter().chain(own.table.request_timeout).min(),
        }
    }

    /// Returns the tenant's own tables, and those of all routes and rules.
    pub fn all_tables(&self) -> impl Iterator<Item = &GateRoute> + Clone {
        self.all_routes().chain(self.rules.iter().map(|rule| &rule.tables))
    }

    /// Returns whether its consumers matter to the access of some rules, and to no other.
    pub(crate) fn has_access_only_in_rules(&self) -> bool {
        let mut of_routes = self.all_routes().filter_map(|route| route.access.as_ref());
        of_routes.all(|access| access.table.all_rules().all(AccessRule::is_anyone))
            && self.rules.iter().any(|rule| rule.tables.access.is_some())
    }

    /// Tells the serving node which rule the edge has applied. The edge removes and adds headers, so that node could
    /// select another one. The line follows the attestation of the gate, and is removed with it.
    #[inline]
    pub fn attest_rule(&self, matched: &MatchedRoutes, headers: &mut Headers) {
        if !self.rules.is_empty() {
            let position = matched.rule.map_or_else(|| "-".to_owned(), |RuleIndex(at)| at.to_string());
            let line = format!("{SCHEME}{:x} {position}", self.rules_digest.prefix());
            headers.append_known(ATTESTATION, line.as_bytes());
        }
    }

    /// Returns the edge's selection, if the edge has the same rules.
    #[inline]
    pub(crate) fn attested_rule(&self, headers: &Headers) -> Option<AttestedRule> {
        if self.rules.is_empty() {
            return None;
        }
        let line =
            headers.get_all(ATTESTATION.name()).find_map(|line| line.strip_prefix(SCHEME.as_bytes()))?;
        let (digest, position) = str::from_utf8(line).ok()?.split_once(' ')?;
        if u64::from_str_radix(digest, 16).ok()? != self.rules_digest.prefix() {
            return None;
        }
        if position == "-" {
            return Some(AttestedRule(None));
        }
        position
            .parse::<u16>()
            .ok()
            .filter(|at| usize::from(*at) < self.rules.len())
            .map(|at| AttestedRule(Some(at)))
    }

    /// Returns whether the edge of a relayed request has other rules, and so may not have applied those of this gate.
    #[inline]
    pub fn has_other_rules_than_edge(&self, headers: &Headers) -> bool {
        !self.rules.is_empty() && self.attested_rule(headers).is_none()
    }
}

fn first_rule(candidates: &Candidates<'_, GateRule>, content: &Content<'_>) -> Option<RuleIndex> {
    // The number of rules is limited, so the position fits.
    candidates.clone().find(|(_, rule)| rule.condition.matches(content)).map(|(at, _)| RuleIndex(at as u16))
}

fn has_one_authorizer<'g>(tables: impl Iterator<Item = &'g GateRoute>) -> bool {
    let mut digests = tables.filter_map(|tables| tables.ask.as_ref()).map(|ask| ask.table.digest);
    digests.next().is_none_or(|first| digests.all(|other| other == first))
}

/// Adds the stages of a request's rules to those of its routes.
pub(super) fn explain(explanation: &mut Explanation<'_>) {
    let (gate, matched) = (explanation.gate, explanation.routes);
    if gate.is_exempt_challenge(matched) {
        for name in ["network", "access", "ask"] {
            explanation.remove(name);
        }
    }
    for index in matched.rule.iter().chain(&matched.similar_rules) {
        let Some(rule) = gate.rule_at(*index) else { continue };
        let is_selected = matched.rule == Some(*index);
        let title = format!("rule {}", index.0 + 1);
        if is_selected && rule.tables.cors.is_some() {
            explanation.remove("cors");
        }
        let alone = Gate {
            consumers: Consumers::default(),
            redirect_host: None,
            general: rule.tables.clone(),
            routes: Indexed::default(),
            rules: Indexed::default(),
            rules_digest: gate.rules_digest,
            reserved_headers: Vec::new(),
            rule_claims: Vec::new(),
            digest: gate.digest,
        };
        let routes = alone.match_routes("/");
        let mut own = Explanation::new(&alone, &routes, explanation.request);
        for policy in POLICIES {
            (policy.explain)(&mut own);
        }
        for (phase, stage) in own.into_phases() {
            let restricts = phase <= Phase::Ask && (phase != Phase::Answer || rule.refusal().is_some());
            if is_selected || restricts {
                let detail = format!("{title}: {}", stage.detail);
                explanation.add(phase, stage.name, None, stage.result, detail);
            }
        }
        if is_selected && let Some(rewrite) = &rule.rewrite {
            let target = rewrite.target(&rule.tables.path_prefix, explanation.request.target);
            if target.is_some() {
                explanation.remove("rewrite");
            }
            let host = rewrite.host.as_ref().map(|host| format!("the host {host}"));
            let received: Vec<_> = target.map(|target| target.to_string()).into_iter().chain(host).collect();
            let detail = format!("{title}: the backend receives {}", received.join(" and "));
            explanation.add(Phase::Prepare, "rewrite", None, APPLIES, detail);
        }
    }
}

const ATTESTATION: KnownName = KnownName::new("proxy-authorization: ");
const SCHEME: &str = "Graticule-Rule ";
