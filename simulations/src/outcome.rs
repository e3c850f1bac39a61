//! The outcome of a run: verdict, violations and recorded events, which is all the data that a report
//! shows.
//!
//! Times are milliseconds since the start of load; earlier events have negative times. Entries are in
//! chronological order, so that the same seed results in the same bytes.

use serde::{Deserialize, Serialize};

use crate::words::quoted;

mod events;
mod latency;
mod objective;

pub use events::{DetourFacts, TRACE_LEGEND, TraceLine, TunnelChange, ViewChange};
pub use latency::{Answer, Latency, LatencyBin, LatencyPiece};
pub use objective::{Miss, Misses, ObjectiveResult};

/// The outcome of a run.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// The scenario's name.
    pub scenario: String,
    /// The scenario's one-line summary.
    pub title: String,
    /// What the scenario demonstrates.
    pub about: String,
    /// The seed. In a live run, it determines arrivals and the properties of links.
    pub seed: u64,
    /// The environment that it ran in.
    pub world: World,
    /// The shell command that repeats the run.
    #[serde(default)]
    pub again: String,
    /// Whether every objective was met and no invariant violated.
    pub passed: bool,
    /// How long load and faults lasted.
    pub duration_ms: u64,
    /// Results of all objectives, in the scenario's order.
    pub objectives: Vec<ObjectiveResult>,
    /// Violated invariants.
    pub violations: Vec<Violation>,
    /// How many invariant checks were made: one for each response, request at a backend, access log
    /// line, look at a stored key, node that agreed at the end, and reported death.
    #[serde(default)]
    pub invariant_checks: u64,
    /// The nodes of the fleet.
    pub nodes: Vec<NodeFacts>,
    /// How long the fleet took to connect; only in memory.
    #[serde(default)]
    pub start: Option<StartFacts>,
    /// Faults with their actual times.
    pub faults: Vec<FaultFacts>,
    /// The length of each interval in [`Outcome::requests`].
    pub bucket_ms: u64,
    /// Numbers of requests by time of sending, tenant, edge and result.
    pub requests: Vec<Bucket>,
    /// Latency of answered requests, for each load.
    pub latencies: Vec<Latency>,
    /// The conditions that nodes assigned to their peers, at every change.
    pub tunnels: Vec<TunnelChange>,
    /// The detours that tunnels have taken, in the order of their beginnings.
    #[serde(default)]
    pub detours: Vec<DetourFacts>,
    /// The gossip views of the nodes, at every change.
    #[serde(default)]
    pub views: Vec<ViewChange>,
    /// The trace, one line per event.
    pub trace: Vec<TraceLine>,
}

/// The environment that a scenario ran in.
/// `into_str` returns the name that is used in all output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "kebab-case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum World {
    /// In memory, in virtual time.
    Memory,
    /// With real processes on this machine.
    Live,
}

impl World {
    /// Returns the shell command that runs a scenario in this environment.
    pub(crate) fn command(self, scenario: &str, seed: u64) -> String {
        let verb = match self {
            Self::Memory => "run",
            Self::Live => "live",
        };
        format!("graticule-sim {verb} {} --seed {seed}", quoted(scenario))
    }
}

/// A violation of an invariant.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Violation {
    /// When it was detected.
    pub at_ms: i64,
    /// The invariant's name, as in docs/contributing/invariants.md.
    pub invariant: String,
    /// The responsible node, if there is one.
    pub node: Option<String>,
    /// What happened, and what was expected.
    pub what: String,
}

/// A node of the fleet.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct NodeFacts {
    pub name: String,
    pub region: String,
    /// The country whose law applies.
    pub country: String,
    /// Degrees north.
    pub latitude: f64,
    /// Degrees east.
    pub longitude: f64,
}

/// How long the nodes took to connect to each other after the start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartFacts {
    /// Time until all gossip views were equal.
    pub agreed_ms: u64,
    /// Time until every node considered all others usable; in a large region, as many as it keeps
    /// tunnels to.
    pub whole_ms: u64,
}

/// A fault with its actual times.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct FaultFacts {
    /// When it started.
    pub at_ms: i64,
    /// When it ended, or `None` if it lasted until the end of the run.
    pub ended_ms: Option<i64>,
    /// The fault's kind, as in the scenario file.
    pub kind: String,
    /// A description for people.
    pub text: String,
    /// The affected nodes.
    pub nodes: Vec<String>,
}

/// The number of requests of a tenant with the same edge region and result in one interval.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Bucket {
    /// The start of the interval.
    pub at_ms: i64,
    pub tenant: String,
    /// The region of the edge that they were sent to.
    pub edge: String,
    /// The region that responded, or `None` if no backend did.
    pub served_by: Option<String>,
    /// `served`, `backend-error`, a reason from docs/reference/refusals.md, or `no-answer`.
    pub fate: String,
    /// The number of requests.
    pub count: u64,
    /// The longest duration.
    pub slowest_ms: u64,
}

impl Outcome {
    /// Returns the reasons why the run failed: missed objectives and violations.
    pub fn findings(&self) -> Vec<String> {
        let missed = self.objectives.iter().filter(|objective| !objective.met);
        let missed = missed.map(|verdict| {
            let first = verdict.misses.first.first().map(|miss| format!("; first {}", miss.text()));
            let objective = &verdict.objective;
            let measured = &verdict.measured;
            format!("missed: {objective}; measured {measured}{}", first.unwrap_or_default())
        });
        let violated = self.violations.iter().map(|violation| {
            format!("violated at {} ms: {}: {}", violation.at_ms, violation.invariant, violation.what)
        });
        missed.chain(violated).collect()
    }

    /// Returns whether every objective was met and no invariant violated, the value for
    /// [`Outcome::passed`].
    pub fn verdict(&self) -> bool {
        self.violations.is_empty() && self.objectives.iter().all(|objective| objective.met)
    }
}
