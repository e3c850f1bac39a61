//! The recorded events of a run: the trace, and changes of tunnels and gossip views.

use serde::{Deserialize, Serialize};

/// A change of the condition that a node assigns to a peer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TunnelChange {
    /// When it changed.
    pub at_ms: i64,
    /// The node.
    pub from: String,
    /// The peer.
    pub to: String,
    /// `usable`, `suspect`, `draining`, `unreachable` or `unknown`; [`TunnelChange::NONE`] when the node
    /// is down.
    pub condition: String,
}

impl TunnelChange {
    /// The condition of all peers when the node is down.
    pub const NONE: &str = "none";
}

/// A time in which the tunnels from one node to another passed through a third one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DetourFacts {
    /// When it began.
    pub at_ms: i64,
    /// When it ended; `None` if it lasted until the end.
    pub ended_ms: Option<i64>,
    /// The node.
    pub from: String,
    /// The peer.
    pub to: String,
    /// The node in between.
    pub via: String,
}

/// A change in the gossip view of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ViewChange {
    /// When it changed.
    pub at_ms: i64,
    /// The node whose view changed.
    pub from: String,
    /// The node that the change is about.
    pub about: String,
    /// Whether it is alive; false if it is dead or missing from the view.
    pub alive: bool,
}

/// One event of the trace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TraceLine {
    /// When, in microseconds since the start of load.
    pub at_us: i64,
    /// The kind of event, one of [`TRACE_LEGEND`].
    pub kind: String,
    /// The node or client concerned.
    pub who: String,
    /// What happened.
    pub what: String,
}

/// Descriptions of the kinds of [`TraceLine`].
pub const TRACE_LEGEND: [(&str, &str); 15] = [
    ("fault", "a fault starts or ends"),
    ("node", "a node starts, stops or fails to start"),
    ("ask", "a client sends a request: load, number, edge"),
    ("resolve", "the resolver of clients asks the name servers: load, name, place, nodes or failure"),
    ("retry", "a client cannot connect to an edge: load, number, edge, reason, next edge"),
    ("serve", "a backend receives a request: tenant, path, nodes on its path"),
    ("answer", "a client receives a response: load, number, status, region or reason, duration"),
    ("export", "the collector receives a span or log record of a node"),
    ("tunnel", "the condition that a node assigns to a peer changes"),
    ("detour", "the tunnels of a node to a peer take a detour, or leave it"),
    ("view", "the gossip view of a node changes"),
    ("document", "a node uses another version of a document from the history"),
    ("primary", "a hold, release, move or failover ends, or the nodes agree on a primary"),
    ("log", "a node logs a warning or an error"),
    ("violation", "an invariant is violated"),
];
