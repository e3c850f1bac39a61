//! Which request policies each node has had, and since when its process has been running.

use std::collections::BTreeMap;
use std::time::Duration;

use super::DocumentChange;
use crate::plan::FIRST_VERSION;
use crate::scenario::{Gate, Scenario};

/// The request policies of one version of a tenant's document.
#[derive(Debug)]
pub(in crate::run) struct GateVersion {
    /// When the node got it.
    at: Duration,
    pub(in crate::run) version: u64,
    pub(in crate::run) gate: Gate,
}

/// The request policies of all nodes over time.
#[derive(Debug, Default)]
pub(in crate::run) struct GateHistory {
    /// By node and tenant, for the tenants that ever have request policies.
    versions: BTreeMap<(String, String), Vec<GateVersion>>,
    /// When each node was last restarted.
    starts: BTreeMap<String, Duration>,
}

impl GateHistory {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let mut versions = BTreeMap::new();
        for (tenant, rules) in scenario.rules.iter().filter(|(tenant, _)| scenario.has_gate(tenant)) {
            for node in scenario.fleet.node_names() {
                let first =
                    GateVersion { at: Duration::ZERO, version: FIRST_VERSION, gate: rules.gate.clone() };
                versions.insert((node, tenant.clone()), vec![first]);
            }
        }
        Self { versions, starts: BTreeMap::new() }
    }

    /// Records that a node has another version of a tenant's document.
    pub(super) fn set(&mut self, change: &DocumentChange<'_>) {
        let DocumentChange { node, tenant, version, rules, at } = *change;
        if let Some(known) = self.versions.get_mut(&(node.to_owned(), tenant.to_owned())) {
            known.push(GateVersion { at, version, gate: rules.gate.clone() });
        }
    }

    /// Returns every version that a node may have applied since the given time.
    pub(in crate::run) fn since(&self, node: &str, tenant: &str, since: Duration) -> &[GateVersion] {
        let Some(known) = self.versions.get(&(node.to_owned(), tenant.to_owned())) else { return &[] };
        &known[known.iter().rposition(|version| version.at <= since).unwrap_or(0)..]
    }

    /// Records that a node has been started again, without the keys of issuers.
    pub(in crate::run) fn restarted(&mut self, node: &str, now: Duration) {
        self.starts.insert(node.to_owned(), now);
    }

    /// Returns when a node was last restarted.
    pub(in crate::run) fn last_restart(&self, node: &str) -> Option<Duration> {
        self.starts.get(node).copied()
    }
}
