//! `cache`: whether responses are stored, and what applies if they say nothing about that.

use std::borrow::Cow;
use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::settings::{default, optional, settings};
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{duration, mismatch, one_of, shown_duration, size, text, values};
use http::Method;

use super::explanation::{Explanation, Phase};
use super::route_policy::{Comparison, FormatRow, Restriction, RoutePolicy, Scope, Section};
use super::{Gate, GateRoute, Inherited, MatchedRoutes};
use crate::effect::Effect;

settings! {
    /// How the responses of a route are cached.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Cache {
        /// The freshness lifetime of responses that state none.
        default_ttl: Option<Duration> = optional(duration(Duration::ZERO..=TTL_MAX));
        stale_while_revalidate: Duration = default(Duration::ZERO, duration(Duration::ZERO..=TTL_MAX));
        stale_if_error: Duration = default(Duration::ZERO, duration(Duration::ZERO..=TTL_MAX));
        /// How long a response is used after a backend has sent or confirmed it, including stale use.
        ttl_max: Duration = default(Self::DEFAULT_TTL_MAX, duration(Duration::from_secs(1)..=TTL_MAX));
        /// Without it, only bodies that cannot be stored in slices have a limit.
        body_bytes_max: Option<u32> = optional(size(1..=1 << 30));
        /// The names of the query parameters that neither the key nor the backend gets.
        ignore_query: Vec<String> = default(Vec::new(), values(IGNORED_PARAMETERS_MAX, parameter));
        is_per_caller: bool = default(false, one_of(&[("tenant", false), ("caller", true)])) => "per";
    }
}

impl RoutePolicy for Cache {
    const KEY: &'static str = "cache";
    const SCOPE: Scope = Scope::TenantAndRoutes;
    const FORMAT: u32 = Self::DOCUMENT_FORMAT;
    const INNER_KEYS: &'static [FormatRow] = &[(
        5,
        "cache",
        "default_ttl stale_while_revalidate stale_if_error ttl_max body_bytes_max ignore_query per",
    )];

    fn read(section: Section<'_>, route: &mut GateRoute) {
        let diagnostics = section.diagnostics();
        section.replace(&mut route.cache, Self::KEY, |node| {
            if node.as_boolean() == Some(true) {
                Self::read(diagnostics, &Node::empty_table(node.location))
            } else if node.as_table().is_some() {
                Self::read(diagnostics, node)
            } else {
                mismatch(diagnostics, node, "true, false or a table");
                None
            }
        });
    }

    /// A cache gives responses to further clients.
    fn effect(change: Comparison<'_>) -> Effect {
        Effect::narrows_if(change.new.cache.is_none())
    }

    fn restriction(_: &Node) -> Restriction {
        Restriction::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Some(written) = explanation.gate.cache(explanation.routes) else { return };
        let method = explanation.request.method;
        if !matches!(*method, Method::GET | Method::HEAD) {
            let detail = format!("{method} bypasses the cache");
            return explanation.add(Phase::Cache, Self::KEY, &written.path_prefix, "passes", detail);
        }
        let is_identified =
            explanation.request.consumer.is_some() || explanation.gate.ask(explanation.routes).is_some();
        explanation.applies(Phase::Cache, Self::KEY, Some(written), |cache| cache.describe(is_identified));
    }
}

impl Cache {
    /// Nodes that announce an earlier document format have no cache.
    pub const DOCUMENT_FORMAT: u32 = 5;
    pub const DEFAULT_TTL_MAX: Duration = Duration::from_hours(24);

    /// Returns a path and query without the ignored parameters.
    pub fn without_ignored<'t>(&self, target: &'t str) -> Cow<'t, str> {
        let is_ignored = |parameter: &str| {
            let name = parameter.split_once('=').map_or(parameter, |(name, _)| name);
            self.ignore_query.iter().any(|ignored| ignored == name)
        };
        if !self.ignore_query.is_empty()
            && let Some((path, query)) = target.split_once('?')
            && query.split('&').any(is_ignored)
        {
            let kept: Vec<_> = query.split('&').filter(|parameter| !is_ignored(parameter)).collect();
            return if kept.is_empty() { path.into() } else { format!("{path}?{}", kept.join("&")).into() };
        }
        target.into()
    }

    fn describe(&self, is_identified: bool) -> String {
        let sharing = match (self.is_per_caller, is_identified) {
            (true, _) => "separate for each caller",
            (false, true) => "only `public` responses, because the caller is identified",
            (false, false) => "shared, as the backend's headers permit",
        };
        let durations = [
            (
                "default_ttl",
                self.default_ttl.filter(|_| self.is_per_caller || !is_identified).unwrap_or_default(),
            ),
            ("stale_while_revalidate", self.stale_while_revalidate),
            ("stale_if_error", self.stale_if_error),
        ];
        let set = durations.into_iter().filter(|(_, duration)| !duration.is_zero());
        set.fold(sharing.to_owned(), |text, (key, duration)| {
            format!("{text}, {key} {}", shown_duration(duration))
        })
    }
}

impl Gate {
    /// Returns how a request is cached. A route without a shared cache also protects the paths that resemble its own.
    #[inline]
    pub fn cache(&self, routes: &MatchedRoutes) -> Option<&Inherited<Cache>> {
        let route = self.route(routes.exact);
        let exact = route.cache.as_ref().filter(|_| route.model.is_none())?;
        // The key tells callers apart by the headers of one authorizer.
        if self.second_ask(routes).is_some() {
            return None;
        }
        let permits = |other: &Inherited<Cache>| exact.table.is_per_caller || !other.table.is_per_caller;
        routes
            .similar
            .iter()
            .all(|similar| self.route(*similar).cache.as_ref().is_some_and(permits))
            .then_some(exact)
    }
}

fn parameter(diagnostics: &Diagnostics, node: &Node) -> Option<String> {
    let name = text(diagnostics, node)?;
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic() && !b"&=?#*".contains(&byte)) {
        diagnostics.error_with(
            node.location,
            "expected the name of one query parameter, without wildcards",
            "write each name as it appears in URLs, such as \"utm_source\"",
        );
        return None;
    }
    Some(name)
}

const TTL_MAX: Duration = Duration::from_hours(365 * 24);
const IGNORED_PARAMETERS_MAX: usize = 64;
