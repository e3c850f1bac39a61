//! Explains what each stage of a gate does with a hypothetical request.

use std::net::IpAddr;

use graticule_node_base::Reason;
use graticule_node_http::path_prefix::PathPrefix;
use http::Method;
use http::uri::PathAndQuery;
use serde_json::Value;

use super::forwarding::rewritten_target;
use crate::policy::{
    AccessRule, Ask, ClaimName, Compression, Consumer, Cors, ErrorPages, FixedResponse, Gate, Grant,
    HeaderRules, Inherited, MatchedRoutes, NetworkDenial, Respond,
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
    pub claims: &'a [(ClaimName, Value)],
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
    let explainer = Explainer { gate, routes, request };
    let screening = explainer.networks().chain(explainer.host_redirect()).chain(explainer.responses());
    let all = screening.chain(explainer.access()).chain(explainer.authorizers()).chain(explainer.changes());
    let mut stages = Vec::new();
    for stage in all {
        // Routes share the tables that they inherit.
        if !stages.contains(&stage) {
            stages.push(stage);
        }
    }
    stages
}

/// Explains the stages of a gate for one request.
#[derive(Clone, Copy)]
struct Explainer<'a> {
    gate: &'a Gate,
    routes: &'a MatchedRoutes,
    request: &'a Hypothesis<'a>,
}

impl Explainer<'_> {
    fn networks(self) -> impl Iterator<Item = Stage> {
        let client = self.request.client;
        self.gate.restricting(self.routes).flat_map(|route| &route.networks).map(move |networks| {
            let checked = networks.table.check(client);
            stage("network", &networks.path_prefix, verdict(checked.is_ok()), network(checked, client))
        })
    }

    fn host_redirect(self) -> Option<Stage> {
        let detail = format!("other hosts are redirected to {}", self.gate.redirect_host.as_ref()?);
        Some(stage("redirect_host", &PathPrefix::default(), APPLIES, detail))
    }

    fn responses(self) -> impl Iterator<Item = Stage> {
        self.gate.applying(self.routes, |depths| depths.respond).filter_map(move |(index, route)| {
            let respond = route.respond.as_ref()?;
            let (result, detail) = fixed_response(&respond.table, self.request.client);
            let applies = index == self.routes.exact || respond.table.is_restriction();
            applies.then(|| stage("respond", &respond.path_prefix, result, detail))
        })
    }

    fn access(self) -> impl Iterator<Item = Stage> {
        let method = self.request.method;
        let routes = self.gate.applying(self.routes, |depths| depths.access);
        routes.filter_map(|(_, route)| route.access.as_ref()).flat_map(move |access| {
            access.table.rules(method).map(move |rule| {
                let result = verdict(self.request.passes(rule));
                stage("access", &access.path_prefix, result, format!("{method} is for {rule}"))
            })
        })
    }

    fn authorizers(self) -> impl Iterator<Item = Stage> {
        let routes = self.gate.applying(self.routes, |depths| depths.ask);
        routes.filter_map(|(_, route)| applied("ask", route.ask.as_ref(), authorizer))
    }

    /// Returns the stages that change a request or its response.
    fn changes(self) -> impl Iterator<Item = Stage> {
        let route = self.gate.route(self.routes.exact);
        let reverse = if route.rewrites_responses { "; paths in its response are mapped back" } else { "" };
        let rewrite = |target| {
            applied("rewrite", route.rewrite.as_ref(), |_| format!("the backend receives {target}{reverse}"))
        };
        let stages = [
            applied("headers.request", route.request_headers.as_ref(), headers),
            rewritten_target(route, self.request.target).and_then(rewrite),
            applied("error_pages", route.error_pages.as_ref(), error_pages),
            applied("headers.response", route.response_headers.as_ref(), headers),
            applied("cors", route.cors.as_ref(), cors),
            applied("compression", route.compression.as_ref(), encodings),
        ];
        stages.into_iter().flatten()
    }
}

/// Returns the stage of a table that gives no verdict, if the route has the table.
fn applied<T>(
    name: &'static str,
    written: Option<&Inherited<T>>,
    detail: impl FnOnce(&T) -> String,
) -> Option<Stage> {
    written.map(|written| stage(name, &written.path_prefix, APPLIES, detail(&written.table)))
}

fn authorizer(ask: &Ask) -> String {
    let sign_in = ask.sign_in.as_ref().map(|url| format!("; browsers sign in at {url}")).unwrap_or_default();
    format!("pool {} of the serving region decides at {}{sign_in}", ask.pool_name, ask.target)
}

fn error_pages(pages: &ErrorPages) -> String {
    let statuses = pages.by_status.iter().map(|(status, _)| status.to_string());
    let classes = pages.by_class.iter().map(|(class, _)| format!("{class}xx"));
    format!("browsers get a page for {}", statuses.chain(classes).collect::<Vec<_>>().join(", "))
}

fn cors(cors: &Cors) -> String {
    let origins: Vec<_> = cors.origins.iter().map(ToString::to_string).collect();
    let credentials = if cors.credentials { ", with credentials" } else { "" };
    format!("pages of {}{credentials}", origins.join(", "))
}

fn encodings(compression: &Compression) -> String {
    compression.encodings.iter().map(|encoding| encoding.name()).collect::<Vec<_>>().join(", ")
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

#[cfg(test)]
mod tests;
