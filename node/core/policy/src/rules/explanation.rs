//! Explains what each stage of a gate does with a hypothetical request.

use std::net::IpAddr;

use graticule_node_http::path_prefix::PathPrefix;
use http::Method;
use http::uri::PathAndQuery;
use serde_json::Value;

use super::consumers::{ClaimName, Consumer};
use super::shared::{FeedLists, Whereabouts};
use super::{Gate, GateRoute, Inherited, MatchedRoutes};

/// A request that is not sent. It has no credentials; they are assumed to be valid.
#[derive(Debug, Clone, Copy)]
pub struct Hypothesis<'a> {
    pub method: &'a Method,
    pub target: &'a PathAndQuery,
    /// The client's address, if it is known.
    pub client: Option<IpAddr>,
    /// The countries of the client and of the node that would get it.
    pub whereabouts: Option<Whereabouts<'a>>,
    /// The lists of the node that would get it.
    pub feeds: &'a FeedLists,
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
    pub name: &'static str,
    /// The prefix of the route that has the table; `None` for the tenant.
    pub route: Option<String>,
    /// `passes`, `refuses`, `responds` or `applies`.
    pub result: &'static str,
    /// The rule, in words.
    pub detail: String,
}

/// When a stage runs. Within one phase, stages have the order of the list of policies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The edge refuses a request before it looks at credentials.
    Screen,
    /// The edge responds itself.
    Answer,
    Authorize,
    Ask,
    Firewall,
    Validate,
    RequestFields,
    Cache,
    /// The head of the request is changed for the backend.
    Prepare,
    ResponseFields,
    ErrorPage,
    ResponseHeaders,
    /// The changes to a response that header rules cannot override.
    Finish,
}

/// Collects the stages of a gate for one request.
pub(crate) struct Explanation<'a> {
    pub(super) gate: &'a Gate,
    pub(super) routes: &'a MatchedRoutes,
    pub(super) request: &'a Hypothesis<'a>,
    stages: Vec<(Phase, Stage)>,
}

impl<'a> Explanation<'a> {
    pub(super) fn new(gate: &'a Gate, routes: &'a MatchedRoutes, request: &'a Hypothesis<'a>) -> Self {
        Self { gate, routes, request, stages: Vec::new() }
    }

    /// Returns the longest route whose prefix the path has.
    pub(super) fn route(&self) -> &'a GateRoute {
        self.gate.route(self.routes.exact)
    }

    /// Adds the stage of a table that gives no verdict, if the route has the table.
    pub(super) fn applies<T>(
        &mut self,
        phase: Phase,
        name: &'static str,
        written: Option<&Inherited<T>>,
        detail: impl FnOnce(&T) -> String,
    ) {
        if let Some(written) = written {
            self.add(phase, name, written.route(), APPLIES, detail(&written.table));
        }
    }

    /// Adds the stage of a table that is written in the route with `prefix`, or outside routes.
    pub(super) fn add(
        &mut self,
        phase: Phase,
        name: &'static str,
        prefix: Option<&PathPrefix>,
        result: &'static str,
        detail: String,
    ) {
        let route = prefix.map(|prefix| prefix.as_path().to_owned());
        let entry = (phase, Stage { name, route, result, detail });
        // Routes share the tables that they inherit.
        if !self.stages.contains(&entry) {
            self.stages.push(entry);
        }
    }

    /// Removes the stages of a table that a content rule replaces.
    pub(super) fn remove(&mut self, name: &str) {
        self.stages.retain(|(_, stage)| stage.name != name);
    }

    pub(super) fn into_phases(self) -> Vec<(Phase, Stage)> {
        self.stages
    }

    pub(super) fn into_stages(mut self) -> Vec<Stage> {
        self.stages.sort_by_key(|(phase, _)| *phase);
        self.stages.into_iter().map(|(_, stage)| stage).collect()
    }
}

pub(super) fn verdict(passes: bool) -> &'static str {
    if passes { "passes" } else { "refuses" }
}

pub(super) const APPLIES: &str = "applies";

#[cfg(test)]
mod tests;
