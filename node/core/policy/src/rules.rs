//! The request policies of a tenant, one file each: type, reader, comparison, explanation and stage.
//!
//! To add a policy of routes (`rules/headers.rs` is an example):
//!
//! 1. Write `rules/NAME.rs` with its type, `impl RoutePolicy`, and the function that applies it.
//! 2. Declare the module here and add it to `route_policies!`. That gives it its field in [`GateRoute`], and makes
//!    its key known to the reader, digests, `plan`, `why`, and the checks of formats and lost protections.
//! 3. Call the function from one phase in `gate/`: `screen`, `prepare_for_backend` or `finish_response`.
//!
//! Declare a new key with `since`. The first one after a release also raises `DocumentFormat::CURRENT`.

use std::sync::Arc;

use graticule_node_http::path_prefix::PathPrefix;
use http::Method;

use crate::digest::Digest;
use crate::index::{Indexed, Key, Keyed};
use crate::prefix_match::PrefixMatch;

pub(crate) mod access;
pub(crate) mod ask;
mod cache;
pub(crate) mod compression;
pub(crate) mod consumers;
mod content_rule;
pub(crate) mod cors;
mod deprecated;
pub(crate) mod error_pages;
pub(crate) mod explanation;
mod fields;
pub(crate) mod header_template;
pub(crate) mod headers;
pub(crate) mod labels;
pub(crate) mod lifts;
pub(crate) mod limits;
mod model_route;
pub(crate) mod networks;
mod openapi;
pub(crate) mod path_template;
pub(crate) mod redirect_host;
pub(crate) mod respond;
pub(crate) mod rewrite;
pub(crate) mod rewrite_responses;
pub(crate) mod route_policy;
pub(crate) mod shared;
pub(crate) mod url_rewrite;
mod waf;

pub use access::{Access, AccessRule, Grant};
pub use ask::Ask;
pub use cache::{Cache, NamePatterns, StatusLifetimes};
pub use compression::{Compression, Encoding, MediaTypePattern, MediaTypePatternError};
pub use consumers::{
    ApiKeyDigest, CertificateAuthorities, ClaimCondition, ClaimName, Consumer, Consumers, Credential,
    CredentialPlace, IssuerName, KeyFault, KeyId, KeyLocation, KeySet, KeySetError, KeySource, PlaceKind,
    SignatureFault, SkippedKey, TokenIssuer, TokenKeys, TokenKind,
};
pub use consumers::{Application, PasswordError, PasswordHash, PasswordIndex, PasswordUser, Passwords};
pub(crate) use consumers::{Repeated, granted_names};
pub use content_rule::{GateRule, RuleIndex};
pub use cors::{Cors, OriginPattern};
pub use deprecated::Deprecation;
pub use error_pages::ErrorPages;
use explanation::{Explanation, Hypothesis, Stage};
pub use fields::{Direction, FieldClient, FieldEdits, Fields, make_private};
pub(crate) use fields::{Exception, FieldCoverage};
pub use headers::{HeaderRules, Privacy};
pub use labels::{Labels, RuleLabels};
pub use limits::RequestLimits;
pub use model_route::{ModelRoute, Prompt};
pub use networks::{NetworkDenial, Networks};
pub use openapi::{ApiState, OpenApi, UnscopedAccess, Validation};
pub use respond::{FixedResponse, Respond};
use route_policy::{Declaration, Scope};
pub use shared::{CompiledApi, DescriptionUse};
pub use shared::{
    Feed, FeedError, FeedLists, FeedName, FeedStage, NetworkList, Page, Whereabouts, parse_feed,
};
pub use url_rewrite::Relocation;
pub use waf::{FieldKind, RuleRange, Waf, WafField};

/// Declares [`GateRoute`] and [`POLICIES`] from one list, so that no field lacks its policy.
macro_rules! route_policies {
    ($($policy:ty { $($(#[$doc:meta])* $field:ident: $type:ty,)* })+) => {
        /// The tables for the paths under one prefix. Those that a route does not have are inherited from the
        /// longest route above it that has them, or from the tenant.
        #[derive(Debug, Clone, Default)]
        pub struct GateRoute {
            /// Empty for the tenant's own tables.
            pub path_prefix: PathPrefix,
            $($($(#[$doc])* pub $field: $type,)*)+
            /// Where its restrictions were last set or turned off.
            pub depths: Depths,
        }

        /// All policies of routes, in the order in which they are read and diagnostics list their keys.
        pub(crate) const POLICIES: &[Declaration] = &[$(Declaration::of::<$policy>()),+];
    };
}

route_policies! {
    Access {
        /// `None` if anyone may send requests.
        access: Option<Inherited<Access>>,
    }
    Networks {
        /// All must permit a client, because routes add to those above them.
        networks: Vec<Inherited<Networks>>,
    }
    Cors { cors: Option<Inherited<Cors>>, }
    HeaderRules {
        request_headers: Option<Inherited<HeaderRules>>,
        response_headers: Option<Inherited<HeaderRules>>,
        /// The request headers that a replaced table sets, and `request_headers` does not name. Backends trust them, so
        /// they are removed.
        withheld_headers: Vec<Box<str>>,
        /// Whether either table has a template.
        has_templates: bool,
    }
    Respond { respond: Option<Inherited<Respond>>, }
    Ask { ask: Option<Inherited<Ask>>, }
    ErrorPages { error_pages: Option<Inherited<ErrorPages>>, }
    Compression { compression: Option<Inherited<Compression>>, }
    rewrite::Rewrite {
        /// The path that replaces the prefix, without a trailing `/`.
        rewrite: Option<Inherited<Box<str>>>,
    }
    rewrite_responses::RewriteResponses { rewrites_responses: bool, }
    RequestLimits {
        /// The limits that replace the tenant's.
        limits: Option<Inherited<RequestLimits>>,
    }
    ModelRoute {
        /// `model_api` or `prompt`, which replace each other.
        model: Option<Inherited<ModelRoute>>,
    }
    Prompt {}
    Deprecation { deprecated: Option<Inherited<Deprecation>>, }
    OpenApi {
        openapi: Option<Inherited<OpenApi>>,
        /// Set while `access` includes the scopes of `openapi`.
        unscoped_access: Option<UnscopedAccess>,
    }
    Fields { fields: Option<Arc<Fields>>, }
    Cache { cache: Option<Inherited<Cache>>, }
    Waf { waf: Option<Inherited<Waf>>, }
    lifts::Lifts {}
}

/// The request policies of one tenant.
#[derive(Debug, Clone)]
pub struct Gate {
    /// The clients that the tenant knows.
    pub consumers: Consumers,
    /// The host that requests for all other hosts are redirected to.
    pub redirect_host: Option<Box<str>>,
    /// The tenant's own tables, for requests that no route matches.
    pub general: GateRoute,
    /// The routes that have tables of the gate, longest path prefix first.
    pub routes: Indexed<GateRoute>,
    /// All content rules in their order, if any of them has a policy.
    pub rules: Indexed<GateRule>,
    /// The digest of the matches and policies of `rules`.
    pub rules_digest: Digest,
    /// The request headers that only the gate may set. They are removed from the requests of clients.
    pub reserved_headers: Vec<Box<str>>,
    /// The claims of tokens that access rules depend on.
    pub rule_claims: Vec<ClaimName>,
    /// The digest of all of this, including the files that it was read from.
    pub digest: Digest,
}

/// For each restriction that a route can replace, by its key, the length of the prefix of the last route that did.
#[derive(Debug, Clone, Copy, Default)]
pub struct Depths {
    pub access: usize,
    pub ask: usize,
    pub fields: usize,
    pub openapi: usize,
    pub respond: usize,
    pub waf: usize,
}

/// A table that routes share, with the prefix of the route that it is written in.
pub type Inherited<T> = Arc<Written<T>>;

/// A table with the place where it is written.
#[derive(Debug)]
pub struct Written<T> {
    /// The prefix of its route; empty for a table of the tenant.
    pub path_prefix: PathPrefix,
    /// Tells the route `/`, whose prefix is empty too, from the tenant.
    pub(crate) is_in_route: bool,
    pub table: T,
}

impl<T> Written<T> {
    /// Returns the prefix of its route; `None` for a table of the tenant or of a content rule.
    fn route(&self) -> Option<&PathPrefix> {
        self.is_in_route.then_some(&self.path_prefix)
    }
}

/// The position of a route in [`Gate::routes`]; the position after the last one stands for [`Gate::general`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GateRouteIndex(u16);

impl Keyed for GateRoute {
    type Summary = ();

    fn keys(&self) -> Vec<Key> {
        Key::path(self.path_prefix.as_str()).into_iter().collect()
    }

    fn summarize(_: &[Self]) {}
}

impl GateRouteIndex {
    pub fn position(self) -> usize {
        self.0.into()
    }
}

/// The routes that apply to a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MatchedRoutes {
    /// The longest route whose prefix the path has.
    pub exact: GateRouteIndex,
    /// The routes whose prefix some backends read the path as. Their
    /// restrictions apply as well, but they permit nothing.
    pub similar: Vec<GateRouteIndex>,
    /// The content rule of the request, if the gate has rules.
    pub rule: Option<RuleIndex>,
    /// The earlier rules that match the path as some backends read it. Their restrictions apply as well.
    pub similar_rules: Vec<RuleIndex>,
}

impl Gate {
    /// Returns the routes for a normalized path, without content rules: see [`match_request`](Self::match_request).
    pub fn match_routes(&self, path: &str) -> MatchedRoutes {
        let mut matched = MatchedRoutes {
            exact: GateRouteIndex(self.routes.len() as u16),
            similar: Vec::new(),
            rule: None,
            similar_rules: Vec::new(),
        };
        for (at, route) in self.routes.candidates(|search| search.add_path(path)) {
            let index = GateRouteIndex(at as u16);
            match PrefixMatch::of(&route.path_prefix, path) {
                Some(PrefixMatch::Exact) => matched.exact.0 = matched.exact.0.min(index.0),
                Some(PrefixMatch::Similar) => matched.similar.push(index),
                None => {}
            }
        }
        matched
    }

    /// Returns the routes for a path, unless its `alternatives` have others, or the external authorizer depends on
    /// how a backend reads it.
    pub fn unambiguous_routes(&self, path: &str, alternatives: &[String]) -> Option<MatchedRoutes> {
        let routes = self.match_routes(path);
        let is_clear = routes.similar.is_empty() && alternatives.is_empty() || {
            let mut asks =
                self.applying(&routes, |depths| depths.ask).filter_map(|(_, route)| route.ask.as_ref());
            let first = asks.next();
            // An authorizer has rules of its own, and may resolve dot segments unlike the backend.
            let is_clear_to = |first: &Inherited<Ask>| {
                !graticule_node_http::path::has_dot_segments(alternatives)
                    && asks.all(|other| first.table.digest == other.table.digest)
            };
            first.is_none_or(is_clear_to) && alternatives.iter().all(|path| self.match_routes(path) == routes)
        };
        is_clear.then_some(routes)
    }

    /// Returns the access tables that a request must pass.
    pub fn access_tables<'g>(
        &'g self,
        routes: &'g MatchedRoutes,
    ) -> impl Iterator<Item = &'g Inherited<Access>> + Clone {
        let of_routes = self.applying(routes, |depths| depths.access).map(|(_, route)| route);
        let of_rules = self.restricting_rules(routes).map(|rule| &rule.tables);
        of_routes.chain(of_rules).filter_map(|tables| tables.access.as_ref())
    }

    /// Returns whether `passes` holds for all access rules that apply to a request.
    pub fn passes_access(
        &self,
        routes: &MatchedRoutes,
        method: &Method,
        passes: impl Fn(&AccessRule) -> bool,
    ) -> bool {
        let permits = |route: &GateRoute| match &route.access {
            None => true,
            Some(access) if access.table.by_method.is_empty() => passes(&access.table.otherwise),
            Some(access) => access.table.rules(method).all(&passes),
        };
        (self.all_pass(routes, |depths| depths.access, permits) || self.is_exempt_challenge(routes))
            && (self.rules.is_empty() || self.restricting_rules(routes).all(|rule| permits(&rule.tables)))
    }

    /// Returns whether `passes` holds for all routes that are [`applying`](Self::applying). Nearly all paths have no
    /// similar route, which needs no iterator.
    #[inline]
    pub fn all_pass(
        &self,
        routes: &MatchedRoutes,
        kind: fn(&Depths) -> usize,
        passes: impl Fn(&GateRoute) -> bool,
    ) -> bool {
        if routes.similar.is_empty() {
            passes(self.route(routes.exact))
        } else {
            self.applying(routes, kind).all(|(_, route)| passes(route))
        }
    }

    /// Returns the first external authorizer of a request: that of its routes, or else that of its rule.
    pub fn ask<'g>(&'g self, routes: &'g MatchedRoutes) -> Option<&'g Ask> {
        self.route_ask(routes).or_else(|| self.rule_ask(routes))
    }

    /// Returns the authorizer of the rule of a request whose routes have another one.
    #[inline]
    pub fn second_ask<'g>(&'g self, routes: &'g MatchedRoutes) -> Option<&'g Ask> {
        let second = self.rule_ask(routes)?;
        (self.route_ask(routes)?.digest != second.digest).then_some(second)
    }

    fn route_ask<'g>(&'g self, routes: &'g MatchedRoutes) -> Option<&'g Ask> {
        let ask = self
            .applying(routes, |depths| depths.ask)
            .find_map(|(_, route)| Some(&route.ask.as_ref()?.table))?;
        (routes.rule.is_none() || !self.is_exempt_challenge(routes)).then_some(ask)
    }

    /// Returns the compression of a response. A route without it may protect secrets, so that is a restriction.
    pub fn compression(&self, routes: &MatchedRoutes) -> Option<&Compression> {
        let exact = self.route(routes.exact).compression.as_ref()?;
        self.restricting(routes).all(|route| route.compression.is_some()).then_some(&exact.table)
    }

    /// Returns whether backends rely on the gate for some headers of a request.
    pub fn controls_request_headers(&self, routes: &MatchedRoutes) -> bool {
        !self.consumers.all().is_empty()
            || !self.reserved_headers.is_empty()
            || self.route(routes.exact).request_headers.is_some()
            || !self.route(routes.exact).withheld_headers.is_empty()
            || self.rule(routes).is_some_and(|rule| rule.tables.request_headers.is_some())
            || self.waf(routes).is_some_and(|waf| waf.blocks)
    }

    pub fn route(&self, index: GateRouteIndex) -> &GateRoute {
        self.routes.get(usize::from(index.0)).unwrap_or(&self.general)
    }

    /// Returns the exact route, and the similar ones whose restriction of one kind it has not replaced by its own.
    pub fn applying<'g>(
        &'g self,
        matched: &'g MatchedRoutes,
        kind: impl Fn(&Depths) -> usize + Clone,
    ) -> impl Iterator<Item = (GateRouteIndex, &'g GateRoute)> + Clone {
        let depth_min = kind(&self.route(matched.exact).depths);
        let all =
            std::iter::once(&matched.exact).chain(&matched.similar).map(|index| (*index, self.route(*index)));
        all.filter(move |(_, route)| kind(&route.depths) >= depth_min)
    }

    /// Returns the exact route and all similar ones.
    pub fn restricting<'g>(&'g self, matched: &MatchedRoutes) -> impl Iterator<Item = &'g GateRoute> + Clone {
        std::iter::once(&matched.exact).chain(&matched.similar).map(|index| self.route(*index))
    }

    /// Returns whether rules decide by path which requests reach a backend.
    pub(crate) fn has_restrictions(&self) -> bool {
        let restricts = |route: &GateRoute| {
            let Depths { access, ask, fields, openapi, respond, waf } = route.depths;
            access + ask + fields + respond + waf > 0
                || route.networks.len() > self.general.networks.len()
                || openapi > 0 && self.apis().any(|(_, api)| api.blocks() || api.scopes().next().is_some())
        };
        self.routes.iter().any(restricts)
    }

    /// Returns the tenant's own tables and all routes.
    pub fn all_routes(&self) -> impl Iterator<Item = &GateRoute> + Clone {
        std::iter::once(&self.general).chain(self.routes.iter())
    }
}

/// Returns the policies that the table of a tenant can have too.
pub(crate) fn tenant_policies() -> impl Iterator<Item = &'static Declaration> {
    POLICIES.iter().filter(|policy| policy.scope == Scope::TenantAndRoutes)
}

/// Returns all stages that concern the request, in their order, also those after one that ends it.
pub fn explain_stages(gate: &Gate, routes: &MatchedRoutes, request: &Hypothesis<'_>) -> Vec<Stage> {
    let mut explanation = Explanation::new(gate, routes, request);
    redirect_host::explain(&mut explanation);
    for policy in POLICIES {
        (policy.explain)(&mut explanation);
    }
    content_rule::explain(&mut explanation);
    explanation.into_stages()
}

/// Returns the request headers that clients must not send: those that authorizers set, and those with which
/// some backends let a client replace the method or path that the rules were checked for.
pub(crate) fn reserved_headers<'g>(
    general: &'g GateRoute,
    routes: &(impl Iterator<Item = &'g GateRoute> + Clone),
) -> Vec<Box<str>> {
    let all = || std::iter::once(general).chain(routes.clone());
    let asks = all().filter_map(|route| route.ask.as_ref());
    let mut names: Vec<Box<str>> = asks.flat_map(|ask| ask.table.headers.iter().cloned()).collect();
    // The authorizer needs the client's credentials. It can replace them in its approval.
    names.retain(|name| !["authorization", "cookie"].contains(&&**name));
    let validates = |route: &GateRoute| route.openapi.as_ref().is_some_and(|api| api.table.blocks());
    if all().filter_map(|route| route.access.as_ref()).any(|access| !access.table.by_method.is_empty())
        || all().any(validates)
    {
        names.extend(["x-http-method-override", "x-http-method", "x-method-override"].map(Into::into));
    }
    let is_guarded =
        |route: &GateRoute| route.access.is_some() || route.ask.is_some() || !route.networks.is_empty();
    if routes
        .clone()
        .any(|route| is_guarded(route) || validates(route) || route.depths.fields + route.depths.waf > 0)
    {
        names.extend(["x-original-url", "x-rewrite-url"].map(Into::into));
    }
    names.sort_unstable();
    names.dedup();
    names
}

#[cfg(test)]
mod tests {
    use crate::document::testing::{AUTHORIZER, CONSUMERS, gate};

    #[test]
    fn authorizer_of_a_route_is_asked_about_similar_paths() {
        let gate = gate(&format!(
            "{AUTHORIZER}route = [{{ path_prefix = '/admin', ask = {{ pool = 'auth', path = '/' }} }}]"
        ));
        let has_authorizer = |path| gate.ask(&gate.match_routes(path)).is_some();
        assert_eq!(
            ["/admin", "/Admin/a", "/admin.json", "/administrator"].map(has_authorizer),
            [true, true, true, false]
        );
    }

    #[test]
    fn authorizer_is_turned_off_for_exact_paths_only() {
        let ask = "ask = { pool = 'auth', path = '/' }";
        let gate = gate(&format!("{AUTHORIZER}{ask}\nroute = [{{ path_prefix = '/health', ask = false }}]"));
        let has_authorizer = |path| gate.ask(&gate.match_routes(path)).is_some();
        assert_eq!(["/health/db", "/Health", "/health.json"].map(has_authorizer), [false, true, true]);
    }

    #[test]
    fn compression_of_a_route_does_not_extend_to_similar_paths() {
        let gate = gate("route = [{ path_prefix = '/a', compression = true }]");
        assert_eq!(
            ["/a", "/A"].map(|path| gate.compression(&gate.match_routes(path)).is_some()),
            [true, false]
        );
    }

    /// Trailers are removed from the requests whose headers the gate controls.
    #[test]
    fn consumers_copied_headers_and_request_rules_control_request_headers() {
        let ask =
            |headers: &str| format!("{AUTHORIZER}ask = {{ pool = 'auth', path = '/', headers = {headers} }}");
        for (policies, expected) in [
            (format!("{CONSUMERS}access = 'anyone'"), true),
            (ask("['x-user']"), true),
            (ask("[]"), false),
            ("headers.request.a = '1'".to_owned(), true),
            ("headers.response.a = '1'".to_owned(), false),
        ] {
            let gate = gate(&policies);
            assert_eq!(gate.controls_request_headers(&gate.match_routes("/")), expected, "{policies}");
        }
    }
}
