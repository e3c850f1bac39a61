//! Explains what each stage of a gate does with a hypothetical request.

use std::net::IpAddr;

use http::Method;
use http::uri::PathAndQuery;
use serde_json::Value;

use super::forwarding::rewritten_target;
use crate::Reason;
use crate::policy::{
    AccessRule, Consumer, FixedResponse, Gate, GateRoute, Grant, HeaderRules, MatchedRoutes, NetworkDenial,
    PathPrefix, Respond,
};

/// A request that is not sent. It has no credentials; they are assumed to be valid.
#[derive(Debug, Clone, Copy)]
pub struct Hypothesis<'a> {
    /// The method.
    pub method: &'a Method,
    /// The path and query.
    pub target: &'a PathAndQuery,
    /// The client's address, if it is known.
    pub client: Option<IpAddr>,
    /// The consumer; `None` for an anonymous client.
    pub consumer: Option<&'a Consumer>,
    /// The scopes of its token.
    pub scopes: &'a [Box<str>],
    /// The claims of its token.
    pub claims: &'a [(Box<str>, Value)],
}

/// What one table of the gate does with a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stage {
    /// The name of the stage.
    pub name: &'static str,
    /// The prefix of the route that has the table; `None` for the tenant.
    pub route: Option<String>,
    /// `passes`, `refuses`, `responds` or `applies`.
    pub result: &'static str,
    /// The rule, in words.
    pub detail: String,
}

/// Returns the reason for which the access rules refuse the request, if they do.
pub fn explain_access(gate: &Gate, routes: &MatchedRoutes, request: &Hypothesis<'_>) -> Option<Reason> {
    let reason =
        if request.consumer.is_some() { Reason::ConsumerNotPermitted } else { Reason::ConsumerUnknown };
    (!gate.passes_access(routes, request.method, |rule| request.passes(rule))).then_some(reason)
}

/// Returns all stages that concern the request, in their order, also those after one that ends it.
pub fn explain_stages(gate: &Gate, routes: &MatchedRoutes, request: &Hypothesis<'_>) -> Vec<Stage> {
    let exact = gate.route(routes.exact);
    let networks = gate.restricting(routes).flat_map(|route| &route.networks).map(|networks| {
        let checked = networks.table.check(request.client);
        stage("network", &networks.path_prefix, verdict(checked.is_ok()), network(checked, request.client))
    });
    let host = gate.redirect_host.iter().map(|host| {
        stage(
            "redirect_host",
            &PathPrefix::default(),
            APPLIES,
            format!("other hosts are redirected to {host}"),
        )
    });
    let responds = gate.applying(routes, |depths| depths.respond).filter_map(|(index, route)| {
        let respond = route
            .respond
            .as_ref()
            .filter(|respond| index == routes.exact || respond.table.is_restriction())?;
        let (result, detail) = fixed_response(&respond.table, request.client);
        Some(stage("respond", &respond.path_prefix, result, detail))
    });
    let access = gate
        .applying(routes, |depths| depths.access)
        .filter_map(|(_, route)| route.access.as_ref())
        .flat_map(|access| {
            access.table.rules(request.method).map(|rule| {
                stage(
                    "access",
                    &access.path_prefix,
                    verdict(request.passes(rule)),
                    format!("{} is for {rule}", request.method),
                )
            })
        });
    let asks =
        gate.applying(routes, |depths| depths.ask).filter_map(|(_, route)| route.ask.as_ref()).map(|ask| {
            let detail =
                format!("pool {} of the serving region decides at {}", ask.table.pool_name, ask.table.target);
            stage("ask", &ask.path_prefix, APPLIES, detail)
        });
    let mut stages = Vec::new();
    for stage in networks.chain(host).chain(responds).chain(access).chain(asks).chain(changes(exact, request))
    {
        // Routes share the tables that they inherit.
        if !stages.contains(&stage) {
            stages.push(stage);
        }
    }
    stages
}

/// Returns the stages that change a request or its response.
fn changes(route: &GateRoute, request: &Hypothesis<'_>) -> impl Iterator<Item = Stage> {
    let rewritten = route.rewrite.as_ref().zip(rewritten_target(route, request.target));
    let stages = [
        route
            .request_headers
            .as_ref()
            .map(|rules| ("headers.request", &rules.path_prefix, headers(&rules.table))),
        rewritten.map(|(rewrite, target)| {
            ("rewrite", &rewrite.path_prefix, format!("the backend receives {target}"))
        }),
        route.error_pages.as_ref().map(|pages| {
            let statuses = pages.table.by_status.iter().map(|(status, _)| status.to_string());
            let all: Vec<_> =
                statuses.chain(pages.table.by_class.iter().map(|(class, _)| format!("{class}xx"))).collect();
            ("error_pages", &pages.path_prefix, format!("browsers get a page for {}", all.join(", ")))
        }),
        route
            .response_headers
            .as_ref()
            .map(|rules| ("headers.response", &rules.path_prefix, headers(&rules.table))),
        route.cors.as_ref().map(|cors| {
            let origins: Vec<_> = cors.table.origins.iter().map(ToString::to_string).collect();
            let credentials = if cors.table.credentials { ", with credentials" } else { "" };
            ("cors", &cors.path_prefix, format!("pages of {}{credentials}", origins.join(", ")))
        }),
        route.compression.as_ref().map(|compression| {
            let names: Vec<_> = compression.table.encodings.iter().map(|encoding| encoding.name()).collect();
            ("compression", &compression.path_prefix, names.join(", "))
        }),
    ];
    stages.into_iter().flatten().map(|(name, prefix, detail)| stage(name, prefix, APPLIES, detail))
}

fn network(checked: Result<(), NetworkDenial<'_>>, client: Option<IpAddr>) -> String {
    match (checked, client) {
        (Ok(()), _) => "the client is permitted".to_owned(),
        (Err(NetworkDenial::Denied { file: Some(file), line }), _) => format!("denied by {file}:{line}"),
        (Err(NetworkDenial::Denied { file: None, line }), _) => {
            format!("denied by line {line} of the document")
        }
        (Err(NetworkDenial::NotAllowed), Some(_)) => "the client is not in `allow`".to_owned(),
        (Err(NetworkDenial::NotAllowed), None) => {
            "there is an `allow`, and the client's address is unknown".to_owned()
        }
    }
}

fn fixed_response(respond: &Respond, client: Option<IpAddr>) -> (&'static str, String) {
    let status = respond.status.as_u16();
    match &respond.response {
        _ if !respond.applies_to(client) => (verdict(true), "the client is in `except`".to_owned()),
        FixedResponse::Redirect(target) => ("responds", format!("status {status}, to {target}")),
        FixedResponse::Page(_) | FixedResponse::Empty => ("responds", format!("status {status}")),
    }
}

/// Names the headers only, because values can be secrets.
fn headers(rules: &HeaderRules) -> String {
    let change =
        |name: &str| format!("{} {name}", if rules.lines.contains(name) { "sets" } else { "removes" });
    rules.names.iter().map(|name| change(name)).collect::<Vec<_>>().join(", ")
}

fn stage(name: &'static str, prefix: &PathPrefix, result: &'static str, detail: String) -> Stage {
    Stage {
        name,
        route: Some(prefix.as_str().to_owned()).filter(|prefix| !prefix.is_empty()),
        result,
        detail,
    }
}

fn verdict(passes: bool) -> &'static str {
    if passes { "passes" } else { "refuses" }
}

impl Hypothesis<'_> {
    fn passes(&self, rule: &AccessRule) -> bool {
        let grant =
            self.consumer.map(|consumer| Grant { consumer, scopes: self.scopes, claims: self.claims });
        grant.map_or(rule.is_anyone(), |grant| rule.permits(&grant))
    }
}

const APPLIES: &str = "applies";
