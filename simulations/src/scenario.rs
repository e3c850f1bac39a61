//! Scenarios: a fleet, its load, the faults with their times, and the objectives to meet.
//!
//! A scenario is written in TOML (`docs/reference/simulations.md`). [`Scenario`] is its
//! validated form, in which all selectors are resolved to single nodes and times count from the start of
//! load.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_policy::policy::PrimaryRequests;
use graticule_node_reader::diagnostics::{Diagnostic, Diagnostics, Location};
use graticule_node_reader::source::Source;
use graticule_node_reader::source_text::Text;
use graticule_node_reader::toml_tree::parse;
use graticule_node_routing::decide::PrimaryUse;

use crate::imported::Call;
use crate::plan::{FleetPlan, RegionPlan};

mod arrivals;
mod caller;
mod changes;
mod context;
mod documents;
mod fault;
mod fleet;
mod form;
mod gate;
mod impairment;
mod imported;
mod issuer;
mod load;
mod nat;
mod objective;
mod period;
mod primary;
mod read;
mod rules;
mod select;
mod table;
mod timed_fault;
mod values;

pub use arrivals::Arrivals;
pub use caller::{Caller, Shows};
pub use fault::{DiskFate, Fault, GeoFault};
pub use gate::{Access, Consumer, Gate, Networks, Requirement, Route};
pub use impairment::{BackendFault, Checks, LinkImpairment};
pub use issuer::IssuerFault;
pub use load::Load;
pub(crate) use load::{BODY_BYTES_MAX, MARK, marked};
pub use objective::{Demand, Objective};
pub use primary::{Command, Primary};
pub use read::schema;
pub use rules::{Permission, PlaceSet, Receive, Rules, Unknown};
pub use timed_fault::TimedFault;

/// A validated scenario.
#[derive(Debug, Clone)]
pub struct Scenario {
    /// The file name without `.toml`.
    pub name: String,
    /// A one-line summary.
    pub title: String,
    /// What the scenario demonstrates, in a few sentences.
    pub about: String,
    /// The default seed.
    pub seed: u64,
    /// How long load and faults last.
    pub duration: Duration,
    /// How long after the end of the last fault all nodes must agree again.
    pub convergence: Duration,
    /// Regions, nodes, backends, and tenant documents.
    pub fleet: FleetPlan,
    /// The location of the regions in the scenario file.
    pub regions_location: Location,
    /// The location of the issuers in the scenario file.
    pub issuers_location: Location,
    /// The location of `fleet.dns` in the scenario file.
    pub dns_location: Location,
    /// The location of `fleet.collector` in the scenario file.
    pub collector_location: Location,
    /// The location of `fleet.acme` in the scenario file.
    pub acme_location: Location,
    /// The location of `documents` in the scenario file.
    pub documents_location: Location,
    /// The requests of each load by its name, if the scenario has `documents`.
    pub(crate) imported_loads: BTreeMap<String, imported::ImportedLoad>,
    /// Every tenant's rules, parsed independently of the node in order to verify it.
    pub rules: BTreeMap<String, Rules>,
    /// The requests to send.
    pub loads: Vec<Load>,
    /// The faults, ordered by start.
    pub faults: Vec<TimedFault>,
    /// The objectives to meet.
    pub objectives: Vec<Objective>,
}

impl Scenario {
    /// Maximum duration of a scenario.
    pub(crate) const DURATION_MAX: Duration = Duration::from_hours(24);

    /// Parses a scenario called `name`. Returns it if there are no errors, and all errors and warnings.
    pub fn parse(name: &str, source: &Source) -> (Option<Self>, Vec<Diagnostic>) {
        let page = Diagnostics::new(&source.name);
        let tree = Text::of(source, &page).and_then(|text| parse(&text, &page));
        let Some(mut tree) = tree else { return (None, page.into_diagnostics()) };
        let scenario = match imported::open(&page, &mut tree, &source.name) {
            Ok(directory) => read::read(&page, &tree, name, directory.as_ref()),
            Err(found) => return (None, [found, page.into_diagnostics()].concat()),
        };
        (scenario.filter(|_| !page.has_errors()), page.into_diagnostics())
    }

    /// Returns what the clients of a load send, if the scenario has `documents`.
    pub(crate) fn call(&self, load: &Load) -> Option<&Call> {
        self.imported_loads.get(&load.name).map(|imported| &imported.call)
    }

    /// Returns whether an edge may pass the connections of a load on without reading them.
    pub(crate) fn may_forward(&self, load: &Load) -> bool {
        self.fleet.acme || self.call(load).is_some_and(|call| call.is_opaque || call.server_name().is_some())
    }

    /// Returns whether a region is within the pin of a load. Without a pin, all are.
    pub(crate) fn is_within_pin(&self, load: &Load, region: &RegionPlan) -> bool {
        let places = |pin| self.rules.get(&load.tenant)?.pins.get(pin);
        load.pin.as_ref().is_none_or(|pin| places(pin).is_some_and(|places| places.includes(region)))
    }

    /// Returns why only the primary of its tenant may serve a load.
    pub(crate) fn primary_use(&self, load: &Load) -> Option<PrimaryUse> {
        let primary = self.rules.get(&load.tenant)?.primary.as_ref()?;
        match self.imported_loads.get(&load.name) {
            Some(imported) => imported.primary_use,
            None if load.method.is_safe() => {
                (primary.requests == PrimaryRequests::All).then_some(PrimaryUse::Read)
            }
            None => Some(PrimaryUse::Write),
        }
    }

    /// Returns when every hold and move must have ended; `None` if there are none. A restarted node times a hold anew.
    pub(crate) fn placements_settled(&self) -> Option<Duration> {
        let holds = self.faults.iter().filter_map(|timed| match timed.fault {
            Fault::Hold { max, .. } => Some(max.max(ABANDONED_MOVE_TIME)),
            Fault::Move { .. } | Fault::Failover { .. } => Some(ABANDONED_MOVE_TIME),
            _ => None,
        });
        Some(holds.max()? + self.last_change() + self.convergence)
    }

    /// Returns every occurrence of every fault, in order of start. A repeated fault has several.
    pub(crate) fn occurrences(&self) -> Vec<Occurrence> {
        let mut occurrences: Vec<_> = (0..)
            .zip(&self.faults)
            .flat_map(|(fault, timed)| {
                let times = timed.times().take_while(|(at, _)| *at < self.duration);
                times.map(move |(at, ends)| Occurrence { fault, at, ends })
            })
            .collect();
        occurrences.sort_by_key(|occurrence| (occurrence.at, occurrence.fault));
        occurrences
    }

    /// Returns when the last fault starts or ends; zero without faults.
    pub(crate) fn last_change(&self) -> Duration {
        let changes = self.occurrences().into_iter().map(|occurrence| {
            let took = self.faults[occurrence.fault].fault.takes();
            occurrence.ends.unwrap_or(occurrence.at).max(occurrence.at + took)
        });
        changes.max().unwrap_or_default()
    }

    /// Returns when all nodes must use the same documents from the history. Faults can interrupt a rollout at
    /// any time, and it is completed after them.
    pub(crate) fn documents_settled(&self) -> Duration {
        let faults = self.occurrences().into_iter().map(|occurrence| &self.faults[occurrence.fault].fault);
        let staged = faults.filter(|fault| matches!(fault, Fault::Publish { now: false, .. }));
        self.last_change() + ROLLOUT_TIME_MAX * staged.count() as u32 + self.convergence
    }
}

/// After this time, writes resume if the node that moves a tenant is lost.
const ABANDONED_MOVE_TIME: Duration = Duration::from_secs(20);
/// How long a rollout takes: two stages of 10 s, and the time to choose nodes and to change their documents.
const ROLLOUT_TIME_MAX: Duration = Duration::from_secs(25);

/// One occurrence of a fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Occurrence {
    /// The fault's position in [`Scenario::faults`].
    pub fault: usize,
    /// When it starts.
    pub at: Duration,
    /// When it ends; `None` if it lasts until the end of the scenario.
    pub ends: Option<Duration>,
}

#[cfg(test)]
mod tests;
