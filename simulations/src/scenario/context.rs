//! What is known about a scenario while its parts are read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_policy::document::FleetDocument;
use graticule_node_reader::diagnostics::{Diagnostics, Location, shortened};
use graticule_node_reader::toml_tree::{Entry, Node};

use super::{Load, Rules, Scenario};
use crate::imported::Directory;
use crate::plan::FleetPlan;

/// The parts of a scenario that others refer to. Invalid ones are omitted, but their names are known, so
/// that a wrong latitude does not cause further errors about a missing region.
pub(super) struct Context<'d> {
    pub(super) diagnostics: &'d Diagnostics,
    /// The whole scenario.
    pub(super) root: &'d Node,
    /// The operator's documents, if the scenario names them.
    pub(super) directory: Option<&'d Directory>,
    /// The valid regions and tenants.
    pub(super) fleet: FleetPlan,
    /// The names of invalid regions.
    pub(super) broken: BTreeSet<String>,
    /// The fleet document, if all regions are valid.
    pub(super) document: Option<Arc<FleetDocument>>,
    /// How long the scenario lasts.
    pub(super) duration: Duration,
    /// The rules of the valid tenants.
    pub(super) rules: BTreeMap<String, Rules>,
    /// The valid loads.
    pub(super) loads: Vec<Load>,
}

impl<'d> Context<'d> {
    /// Creates the context of the scenario `root` before any of its parts are known.
    pub(super) fn new(diagnostics: &'d Diagnostics, root: &'d Node) -> Self {
        let fleet = FleetPlan {
            regions: Vec::new(),
            tenants: Vec::new(),
            requests_in_flight_max: FleetPlan::REQUESTS_IN_FLIGHT_MAX,
            jitter: Duration::ZERO,
            dns: false,
            collector: None,
            detours: None,
            history_voters: 0,
            acme: false,
            stand_ins: None,
            issuers: Vec::new(),
        };
        let broken = BTreeSet::new();
        let duration = Scenario::DURATION_MAX;
        Self {
            diagnostics,
            root,
            directory: None,
            fleet,
            broken,
            document: None,
            duration,
            rules: BTreeMap::new(),
            loads: Vec::new(),
        }
    }

    /// Returns the names of all tables in the table `group`, including invalid ones.
    pub(super) fn names(&self, group: &str) -> impl Iterator<Item = &'d str> + Clone + use<'d> {
        let tables = entry(self.root, group).and_then(|entry| entry.node.as_table());
        let imported = self
            .directory
            .filter(|_| group == "tenants")
            .into_iter()
            .flat_map(|directory| &directory.policy().tenants);
        tables
            .unwrap_or_default()
            .iter()
            .map(|entry| &*entry.key)
            .chain(imported.map(|tenant| tenant.id.as_str()))
    }

    /// Returns the names of the fleet's sets.
    pub(super) fn sets(&self) -> Vec<&str> {
        match self.directory {
            Some(directory) => directory.sets().into_keys().collect(),
            None => crate::places::sets().collect(),
        }
    }

    /// Returns the countries of a set in the operator's documents as places, and any other place unchanged.
    pub(super) fn expand(&self, place: &str) -> Vec<String> {
        let Some((directory, name)) = self.directory.zip(place.strip_prefix("set:")) else {
            return vec![place.to_owned()];
        };
        directory.sets().get(name).into_iter().flatten().map(|code| format!("country:{code}")).collect()
    }

    /// Returns the location of a key, given with the keys of the tables around it.
    pub(super) fn location(&self, path: &[&str]) -> Location {
        let mut location = self.root.location;
        let mut node = self.root;
        for key in path {
            if let Some(entry) = entry(node, key) {
                location = entry.location;
                node = &entry.node;
            }
        }
        location
    }

    /// Reports an unknown name, and suggests the most similar one that exists.
    pub(super) fn unknown<'n>(&self, node: &Node, what: &str, known: impl Iterator<Item = &'n str> + Clone) {
        let written = node.as_text().unwrap_or_default();
        let name = written.strip_prefix("label:").unwrap_or(written);
        if known.clone().next().is_some() {
            self.diagnostics.unknown(node.location, what, name, known);
        } else {
            let message = format!("unknown {what} `{}`", shortened(name));
            self.diagnostics.error_with(
                node.location,
                message,
                format!("the scenario has no {what} yet: add one"),
            );
        }
    }
}

/// Returns the entry for a key.
pub(super) fn entry<'n>(table: &'n Node, key: &str) -> Option<&'n Entry> {
    table.as_table()?.iter().find(|entry| entry.key == key)
}
