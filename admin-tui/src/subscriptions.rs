//! Subscriptions and commands that the console sends to the admin API.

use std::fmt;

use graticule_node_api::{DrainQuery, ForecastQuery, List, LoggedRequest, WatchQuery, WhyQuery};

/// The data that the console subscribes to.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Subscriptions {
    /// The lists to watch.
    pub lists: Vec<List>,
    /// The filter for requests, if they are among the lists.
    pub requests: RequestFilter,
    /// The request whose routing decision is wanted.
    pub why: Option<WhyQuery>,
    /// The tenant whose document is wanted.
    pub document: Option<String>,
    /// The tenant whose consumers, usage and quotas are wanted.
    pub account: Option<String>,
    /// Whether the voters are wanted.
    pub voters: bool,
    /// Whether the demand and capacity of pools are wanted.
    pub capacity: bool,
}

/// A filter for requests, and for the rows of other screens. Fields that are `None` match all.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct RequestFilter {
    /// The id of a tenant.
    pub tenant: Option<String>,
    /// The name of a region.
    pub region: Option<String>,
    /// `2xx`, `refused`, a refusal reason and so on.
    pub outcome: Option<String>,
}

/// A one-off request of the operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Command {
    /// Requests a forecast for draining nodes.
    Forecast(ForecastQuery),
    /// Drains or cordons nodes, or reverts that.
    Drain(DrainAction, Vec<DrainQuery>),
}

/// A change to whether a node takes traffic. `into_str` returns the name of its command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum DrainAction {
    /// Drain the nodes: they finish their requests and exit.
    Drain,
    /// Cancel a drain.
    Undrain,
    /// Take traffic away from nodes that keep running.
    Cordon,
    Uncordon,
}

/// Returns the target of a query for display.
pub fn target(query: &DrainQuery) -> String {
    match (&query.node, &query.region) {
        (Some(node), _) => node.to_string(),
        (None, Some(region)) => format!("all nodes of {region}"),
        (None, None) => String::new(),
    }
}

impl DrainAction {
    /// Returns whether the operator must see where traffic goes before confirming it.
    pub(crate) fn needs_forecast(self) -> bool {
        matches!(self, Self::Drain | Self::Cordon)
    }
}

impl Subscriptions {
    /// Returns the query that watches the lists from the positions `after`.
    pub fn query(&self, after: Option<String>) -> WatchQuery {
        let lists: Vec<_> = self.lists.iter().map(|list| list.name()).collect();
        let RequestFilter { tenant, region, outcome } = self.requests.clone();
        WatchQuery { lists: lists.join(","), after, tenant, region, outcome }
    }
}

impl RequestFilter {
    /// Returns whether a request matches.
    pub fn admits(&self, request: &LoggedRequest) -> bool {
        let class = request.status.map_or_else(|| "gone".to_owned(), |status| format!("{}xx", status / 100));
        let is_outcome = |criterion: &String| {
            *criterion == class
                || *criterion == request.decision
                || request.reason.as_ref().is_some_and(|reason| criterion == "refused" || criterion == reason)
        };
        self.tenant.as_ref().is_none_or(|tenant| request.tenant.as_ref() == Some(tenant))
            && self.region.as_ref().is_none_or(|region| request.regions.contains(region))
            && self.outcome.as_ref().is_none_or(is_outcome)
    }
}

impl fmt::Display for RequestFilter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let fields = [("tenant", &self.tenant), ("region", &self.region), ("outcome", &self.outcome)];
        let mut fields = fields.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
        fields.try_for_each(|(name, value)| write!(f, " {name}={value}"))
    }
}
