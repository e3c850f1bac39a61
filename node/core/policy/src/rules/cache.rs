//! `cache`: whether responses are stored, and what applies if they say nothing about that.

use std::borrow::Cow;
use std::time::Duration;

use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::shape::Key;
use graticule_node_reader::toml_tree::Node;
use graticule_node_reader::value_readers::{mismatch, shown_duration};
use graticule_node_reader::{key, keys};
use http::Method;

use super::explanation::{Explanation, Phase};
use super::headers::Privacy;
use super::route_policy::{Comparison, Protection, RoutePolicy, Scope, Section};
use super::{Gate, GateRoute, Inherited, MatchedRoutes};
use crate::effect::Effect;

mod names;
mod statuses;

pub use names::NamePatterns;
use names::PATTERNS_MAX;
pub use statuses::StatusLifetimes;

keys! {
    /// How the responses of a route are cached.
    #[derive(Debug, Clone, PartialEq, Eq)]
    pub struct Cache {
        /// The lifetime of responses that state none.
        pub default_ttl: Option<Duration> = duration(Duration::ZERO..=TTL_MAX).optional();
        /// Overrides `default_ttl`, by status or class.
        // Zero keeps such responses out.
        pub status_ttl: StatusLifetimes = custom(status_lifetimes, || {
            map(None, duration(Duration::ZERO..=TTL_MAX)).with_names("^[2-5](xx|[0-9]{2})$")
        })
        .or_default();
        /// How long a stale response is served while it is renewed.
        pub stale_while_revalidate: Duration = duration(Duration::ZERO..=TTL_MAX).or(Duration::ZERO);
        /// How long a stale response replaces a server error.
        pub stale_if_error: Duration = duration(Duration::ZERO..=TTL_MAX).or(Duration::ZERO);
        /// Caps every lifetime, including stale use.
        // It counts from when a backend has sent or confirmed the response.
        pub ttl_max: Duration = duration(seconds(1)..=TTL_MAX).or(Self::DEFAULT_TTL_MAX);
        /// The longest stored body.
        // Without it, only bodies that cannot be stored in slices have a limit.
        pub body_bytes_max: Option<u32> = size(1..=1 << 30).otherwise("8 MiB, unless the body can be sliced");
        /// Parameters to remove from GET and HEAD, such as `utm_*`.
        pub ignore_query: NamePatterns =
            custom(NamePatterns::read_parameters, || strings(PATTERNS_MAX)).or_default();
        /// Cookies to remove from GET and HEAD.
        pub ignore_cookies: NamePatterns =
            custom(NamePatterns::read_cookies, || strings(PATTERNS_MAX)).or_default();
        /// Cookies that make a request bypass the cache.
        // A response that sets one is not stored.
        pub bypass_cookies: NamePatterns =
            custom(NamePatterns::read_cookies, || strings(PATTERNS_MAX)).or_default();
        /// Cookies to strip so that a response can be stored.
        pub remove_set_cookie: NamePatterns =
            custom(NamePatterns::read_cookies_or_all, || boolean().also(strings(PATTERNS_MAX)))
                .or_default()
                .implied("false");
        /// How long concurrent misses wait for the first one.
        pub wait_for_fetch: Duration = duration(Duration::ZERO..=minutes(5)).or(seconds(5));
        /// Serves hits without inspection by the WAF.
        pub before_waf: bool = boolean().or(false);
        /// Who shares stored responses.
        pub is_per_caller as "per": bool = one_of(&[("tenant", false), ("caller", true)]).or(false);
    }
}

impl RoutePolicy for Cache {
    const DECLARED: Key = key!("cache", "The response cache.", table(Self::KEYS).also(words([true, false])));
    const SCOPE: Scope = Scope::TenantAndRoutes;

    fn read(section: Section<'_>, route: &mut GateRoute) {
        let diagnostics = section.diagnostics();
        section.replace(&mut route.cache, Self::KEY, |node| {
            if node.as_boolean() == Some(true) {
                Self::read(diagnostics, &Node::empty_table(node.location))
            } else if node.as_table().is_some() {
                Self::read(diagnostics, node)
                    .inspect(|cache| cache.warn_about_default_limit(diagnostics, node))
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

    fn protection() -> Protection {
        Protection::None
    }

    fn explain(explanation: &mut Explanation<'_>) {
        let Some(written) = explanation.gate.cache(explanation.routes) else { return };
        let method = explanation.request.method;
        if !matches!(*method, Method::GET | Method::HEAD) {
            let detail = format!("{method} bypasses the cache");
            return explanation.add(Phase::Cache, Self::KEY, written.route(), "passes", detail);
        }
        if written.table.excludes(explanation.gate.privacy(explanation.routes)) {
            let detail = "bypassed, because `headers.response` makes the response private".to_owned();
            return explanation.add(Phase::Cache, Self::KEY, written.route(), "passes", detail);
        }
        let is_identified =
            explanation.request.consumer.is_some() || explanation.gate.ask(explanation.routes).is_some();
        explanation.applies(Phase::Cache, Self::KEY, Some(written), |cache| cache.describe(is_identified));
    }
}

impl Cache {
    pub const DEFAULT_TTL_MAX: Duration = Duration::from_hours(24);

    /// Returns whether no response of this privacy is stored, whoever has asked for it.
    #[inline]
    pub fn excludes(&self, privacy: Privacy) -> bool {
        match privacy {
            Privacy::Shared => false,
            Privacy::Private => !self.is_per_caller,
            Privacy::NoStore => true,
        }
    }

    /// Returns a path and query without the ignored parameters.
    pub fn without_ignored<'t>(&self, target: &'t str) -> Cow<'t, str> {
        let is_ignored = |parameter: &str| {
            let name = parameter.split_once('=').map_or(parameter, |(name, _)| name);
            self.ignore_query.matches_encoded(name)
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

    /// Warns about a lifetime that is cut by a `ttl_max` which the table does not show.
    fn warn_about_default_limit(&self, diagnostics: &Diagnostics, table: &Node) {
        let lifetimes = [
            (self.default_ttl.unwrap_or_default(), "default_ttl"),
            (self.status_ttl.longest(), "status_ttl"),
            (self.stale_while_revalidate, "stale_while_revalidate"),
            (self.stale_if_error, "stale_if_error"),
        ];
        if table.get("ttl_max").is_none()
            && let Some((longest, key)) = lifetimes.into_iter().max()
            && longest > self.ttl_max
            && let Some(node) = table.get(key)
        {
            let message =
                format!("`{key}` is cut to {}, the default of `ttl_max`", shown_duration(self.ttl_max));
            diagnostics.warn(
                node.location,
                message,
                format!("add `ttl_max = \"{}\"`", shown_duration(longest)),
            );
        }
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
        let mut parts = vec![sharing.to_owned()];
        parts.extend(set.map(|(key, duration)| format!("{key} {}", shown_duration(duration))));
        let cookies = [
            ("bypass_cookies", &self.bypass_cookies),
            ("ignore_cookies", &self.ignore_cookies),
            ("remove_set_cookie", &self.remove_set_cookie),
        ];
        let listed = cookies.into_iter().filter(|(_, names)| !names.is_empty());
        parts.extend(listed.map(|(key, names)| format!("{key} {}", names.describe())));
        parts.join(", ")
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
        let permits = |other: &Inherited<Cache>| {
            (exact.table.is_per_caller || !other.table.is_per_caller)
                && exact.table.bypass_cookies.includes(&other.table.bypass_cookies)
        };
        routes
            .similar
            .iter()
            .all(|similar| self.route(*similar).cache.as_ref().is_some_and(permits))
            .then_some(exact)
    }

    /// Returns whether only the serving node may cache a request, after its authorizer and firewall have agreed, or
    /// because it applies rules for fields to each hit.
    #[inline]
    pub fn is_cached_after_guards(&self, routes: &MatchedRoutes) -> bool {
        self.is_guarded(routes) && !self.is_cached_before_waf(routes) || self.has_fields(routes)
    }

    fn is_cached_before_waf(&self, routes: &MatchedRoutes) -> bool {
        let asks_for_it =
            |route: &GateRoute| route.cache.as_ref().is_some_and(|cache| cache.table.before_waf);
        self.ask(routes).is_none() && !self.validates(routes) && self.restricting(routes).all(asks_for_it)
    }

    /// Returns how private header rules make the response to a request, or to one that resembles it.
    #[inline]
    pub fn privacy(&self, routes: &MatchedRoutes) -> Privacy {
        if routes.rule.is_none() && routes.similar.is_empty() {
            self.route(routes.exact).privacy()
        } else {
            self.highest_privacy(routes)
        }
    }

    fn highest_privacy(&self, routes: &MatchedRoutes) -> Privacy {
        let of_rules = self.restricting_rules(routes).map(|rule| &rule.tables);
        self.restricting(routes).chain(of_rules).map(GateRoute::privacy).max().unwrap_or_default()
    }
}

fn status_lifetimes(diagnostics: &Diagnostics, node: &Node) -> Option<StatusLifetimes> {
    StatusLifetimes::read(diagnostics, node, TTL_MAX)
}

const TTL_MAX: Duration = Duration::from_hours(365 * 24);

#[cfg(test)]
mod tests;
