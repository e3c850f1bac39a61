//! The stages before routing: client networks, and the responses that need no backend.

use std::net::IpAddr;

use http::Method;

use crate::Reason;
use crate::policy::{Content, Gate, GateRoute, GateRouteIndex, MatchedRoutes};

/// The properties of a request that [`screen`] depends on.
#[derive(Debug, Clone, Copy)]
pub struct ScreenedRequest<'a> {
    /// The requested host, in lower case and without port.
    pub host: &'a str,
    /// Method, path, query and headers.
    pub content: Content<'a>,
    /// Other paths that backends may interpret its path as.
    pub alternatives: &'a [String],
    /// The client's address; `None` if it is unknown.
    pub client: Option<IpAddr>,
    /// Whether it is an ACME challenge, which each host must be able to answer.
    pub is_acme_challenge: bool,
}

/// A response that the edge gives itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Answer {
    /// The response to a CORS preflight request, by the rules of this route.
    Preflight(GateRouteIndex),
    /// A redirect to the tenant's main host.
    HostRedirect,
    /// The `respond` of this route.
    Respond(GateRouteIndex),
}

/// Refuses a request, or returns the response that the edge gives itself, or `None` if a backend is needed.
pub fn screen(gate: &Gate, request: &ScreenedRequest<'_>) -> Result<Option<Answer>, Reason> {
    let Content { method, path, headers, .. } = request.content;
    let routes = gate.unambiguous_routes(path, request.alternatives).ok_or(Reason::BadRequest)?;
    let permits = |route: &GateRoute| {
        route.networks.iter().all(|networks| networks.table.check(request.client).is_ok())
    };
    // No route replaces the networks of another, so all have the same depth.
    if !gate.all_pass(&routes, |_| 0, permits) {
        return Err(Reason::NetworkNotPermitted);
    }
    // Browsers follow no redirect of a preflight request, so it comes first.
    let is_preflight = method == Method::OPTIONS
        && headers.contains("origin")
        && headers.contains("access-control-request-method");
    if is_preflight && gate.route(routes.exact).cors.is_some() {
        return Ok(Some(Answer::Preflight(routes.exact)));
    }
    if gate.redirect_host.as_deref().is_some_and(|host| host != request.host) && !request.is_acme_challenge {
        return Ok(Some(Answer::HostRedirect));
    }
    Ok(responding_route(gate, &routes, request.client).map(Answer::Respond))
}

fn responding_route(gate: &Gate, routes: &MatchedRoutes, client: Option<IpAddr>) -> Option<GateRouteIndex> {
    if gate.all_pass(routes, |depths| depths.respond, |route| route.respond.is_none()) {
        return None;
    }
    gate.applying(routes, |depths| depths.respond).find_map(|(index, route)| {
        let respond = &route.respond.as_ref()?.table;
        ((index == routes.exact || respond.is_restriction()) && respond.applies_to(client)).then_some(index)
    })
}
