//! Applications: the consumers that teams create in the portal, whose keys open only the APIs that they were granted.

use graticule_node_base::text::from_hex;
use graticule_node_reader::diagnostics::Diagnostics;
use graticule_node_reader::keys;
use graticule_node_reader::table_reader::Table;
use graticule_node_reader::toml_tree::Node;
use http::Method;

use super::Consumer;
use super::grants::scopes;
use crate::rules::{AccessRule, Gate, GateRoute, MatchedRoutes};

/// What makes a consumer an application.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Application {
    /// A keyed hash of the name of its team, as 32 hexadecimal digits.
    pub team: Box<str>,
    /// The scopes that await a decision. They permit nothing.
    pub requested: Vec<Box<str>>,
}

impl Consumer {
    #[inline]
    pub fn is_application(&self) -> bool {
        self.application.is_some()
    }

    /// Returns the scopes that it has requested, and that nobody has granted in the portal or elsewhere.
    pub fn open_requests(&self) -> impl Iterator<Item = &str> {
        let requested = self.application.iter().flat_map(|application| &application.requested);
        requested.filter(|scope| !self.scopes.contains(scope)).map(|scope| &**scope)
    }

    /// Returns whether the route has an API with a `scope`, and the consumer has all scopes of that API.
    pub(crate) fn is_subscribed_to(&self, route: &GateRoute) -> bool {
        let has_scope = |scope: &str| self.scopes.iter().any(|own| **own == *scope);
        route
            .openapi
            .as_ref()
            .is_some_and(|api| api.table.scope.is_some() && api.table.scopes().all(has_scope))
    }
}

impl Gate {
    /// Returns whether a request is outside the APIs of an application. The access rules apply in addition.
    #[inline]
    pub fn excludes_application(&self, consumer: &Consumer, routes: &MatchedRoutes, method: &Method) -> bool {
        consumer.is_application() && !self.is_within_subscriptions(consumer, routes, method)
    }

    /// A backend may read the path as that of a similar route, which must not admit the application as just any consumer.
    #[inline(never)]
    fn is_within_subscriptions(&self, consumer: &Consumer, routes: &MatchedRoutes, method: &Method) -> bool {
        let is_open = |route: &GateRoute| {
            route.access.as_ref().is_none_or(|access| access.table.rules(method).all(AccessRule::is_anyone))
        };
        consumer.is_subscribed_to(self.route(routes.exact))
            && self.all_pass(
                routes,
                |depths| depths.access,
                |route| consumer.is_subscribed_to(route) || is_open(route),
            )
    }
}

/// Reads `team` and `requested` from the table of a consumer.
pub(super) fn read(table: &Table<'_>) -> Option<Box<Application>> {
    let requested = ApplicationKeys::requested(table);
    if let (Some(entry), None) = (table.entry("requested"), table.entry("team")) {
        let message = "`requested` is for applications, and this consumer has no `team`";
        table.diagnostics().error_with(entry.location, message, "remove it, or grant the scopes in `scopes`");
    }
    Some(Box::new(Application { team: ApplicationKeys::team(table)?, requested }))
}

/// The error does not show the text, which may be the name of a team.
fn team(diagnostics: &Diagnostics, node: &Node) -> Option<Box<str>> {
    let team = node.as_text().filter(|text| from_hex::<16>(text).is_some());
    if team.is_none() {
        let help = "the portal writes it when a team creates an application";
        diagnostics.error_with(node.location, "expected the hash of a team, as 32 hexadecimal digits", help);
    }
    team.map(|team| team.to_ascii_lowercase().into())
}

keys! {
    /// The keys of a consumer that is an application.
    pub(super) struct ApplicationKeys;

    /// The hash of the team that owns this application in the portal.
    fn team: Option<Box<str>> = string(team).optional();
    /// The application's scopes that await approval.
    fn requested: Vec<Box<str>> = scopes().or_default();
}
