//! The table of routes of the admin API, from which the server and the API description are built.

/// Declares [`Route`]: for each route its path and a one-line description for users of the API.
macro_rules! routes {
    ($($name:ident: $path:literal, $summary:literal;)*) => {
        /// A route of the admin API.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Route {
            $(#[doc = $summary] $name,)*
        }

        impl Route {
            /// All routes.
            pub const ALL: [Self; [$($path),*].len()] = [$(Self::$name),*];

            /// Returns the path.
            pub const fn path(self) -> &'static str {
                match self {
                    $(Self::$name => $path,)*
                }
            }

            /// Returns a one-line description.
            pub const fn summary(self) -> &'static str {
                match self {
                    $(Self::$name => $summary,)*
                }
            }
        }
    };
}

routes! {
    Health: "/v1/health", "The node's name, region and version";
    Ready: "/v1/ready", "Whether the node is ready for requests: 200 if so, else 503 with the same type";
    Nodes: "/v1/nodes", "Every node that this one knows by gossip, by name";
    Regions: "/v1/regions", "Every region of the fleet document, by name";
    Tenants: "/v1/tenants", "Every tenant, by id";
    Pools: "/v1/pools", "The pools of this node's region";
    Tunnels: "/v1/tunnels", "The peers that this node keeps control tunnels to";
    Reloads: "/v1/reloads", "Whether the node uses the current version of its files, and why not";
    Why: "/v1/why", "The routing decision for a request, with all candidate regions";
    Events: "/v1/events", "Changes at this node from now on, as server-sent events";
    Watch: "/v1/watch", "Lists of the whole fleet, followed by their changes, as server-sent events";
    Forecast: "/v1/forecast", "The estimated effect of nodes leaving";
    Budgets: "/v1/budgets", "The budgets of tenants at every node";
    Usage: "/v1/usage", "What this node has served in a month, by tenant and consumer";
    UsageRecords: "/v1/usage/records", "This node's usage records that are not acknowledged, oldest first";
    UsageAcknowledge: "/v1/usage/acknowledge", "Removes the usage records up to a cursor, after their export";
    Session: "/v1/session", "The name and role of the caller's token";
    Drain: "/v1/drain", "Drains nodes without losing requests";
    Undrain: "/v1/undrain", "Cancels the drain of nodes that still accept connections";
    History: "/v1/history", "The history of the fleet's documents: changes, voters and leader";
    HistoryDocuments: "/v1/history/documents", "The documents of the history, with their texts";
    HistoryFound: "/v1/history/found", "Begins the history of a fleet";
    HistoryRecover: "/v1/history/recover", "Continues the history with the called node as the only voter";
    HistoryChanges: "/v1/history/changes", "Publishes signed documents";
    HistoryVoters: "/v1/history/voters", "Adds or removes a voter";
    HistoryHalt: "/v1/history/halt", "Halts the rollout of a change";
    Metrics: "/metrics", "The node's metrics, in Prometheus's text format";
    OpenApi: "/openapi.json", "This description";
}

impl Route {
    /// Returns the route of a path without a query.
    pub fn of(path: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|route| route.path() == path)
    }

    /// Returns whether the route changes something and therefore requires `POST`.
    pub const fn is_change(self) -> bool {
        matches!(
            self,
            Self::Drain
                | Self::Undrain
                | Self::UsageAcknowledge
                | Self::HistoryFound
                | Self::HistoryRecover
                | Self::HistoryChanges
                | Self::HistoryVoters
                | Self::HistoryHalt
        )
    }

    /// Returns whether the route is available without a token and without a rate limit: probes, and
    /// content that is the same for all callers.
    pub const fn is_open(self) -> bool {
        matches!(self, Self::Health | Self::Ready | Self::OpenApi)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn route_is_found_by_its_path() {
        for route in Route::ALL {
            assert_eq!(Route::of(route.path()), Some(route));
        }
        assert_eq!(Route::of("/v1/other"), None);
    }
}
