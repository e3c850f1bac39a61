//! What a node has recorded lately that will spoil a report, so that the operator learns of it before an auditor does.

use std::collections::BTreeMap;

use graticule_node_evidence_core::{CLOCK_TOLERANCE_S, Subject};
use graticule_node_state::NodeState;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::period::OpenPeriod;

/// The incidents of the last day, each with the time at which it was last noticed.
#[derive(Debug, Default)]
pub struct Incidents(Mutex<BTreeMap<Incident, u64>>);

/// It is saved as JSON.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Incident {
    /// The time of the chain has jumped, or is not that of the fleet.
    Shift,
    /// The node has done something that its own version of the tenant's rules forbids.
    Violation(Subject),
    /// It has done something that rules forbid which it did not have yet.
    OutdatedRules(Subject),
}

impl Incidents {
    /// Notes what is wrong with the time of a period, and with the counts since its last save.
    pub(crate) fn inspect(&self, period: &OpenPeriod, now_s: u64) {
        if period.heading.complete_s.saturating_sub(now_s) > CLOCK_TOLERANCE_S {
            self.note(Incident::Shift, now_s);
        }
        for (tenant, activity) in &period.unsaved {
            if activity.violations(&period.heading.region).next().is_some() {
                self.note(Incident::Violation(tenant.subject()), now_s);
            }
        }
    }

    /// `time_s` is in seconds since 1970. Beyond the limit, further tenants are not named.
    pub(crate) fn note(&self, incident: Incident, time_s: u64) {
        let mut table = self.0.lock();
        if table.len() < INCIDENTS_MAX || incident == Incident::Shift || table.contains_key(&incident) {
            table.insert(incident, time_s);
        }
    }

    /// Adds those of an earlier process, unless this one has noticed them again.
    pub fn restore(&self, saved: &[(Incident, u64)]) {
        let mut table = self.0.lock();
        for (incident, time_s) in saved.iter().take(INCIDENTS_MAX) {
            table.entry(incident.clone()).or_insert(*time_s);
        }
    }

    /// Forgets those that are over or concern erased tenants, and returns the others.
    pub fn current(&self, shared: &NodeState, now_s: u64) -> Vec<(Incident, u64)> {
        let erased = shared.erased_lives();
        let passed_s = shared.time.passed_s();
        let mut table = self.0.lock();
        table.retain(|incident, time_s| {
            // Otherwise, what was noticed by a clock that was ahead would last for that much longer.
            if passed_s > 0 {
                *time_s = now_s.min(*time_s);
            }
            let is_erased = match incident {
                Incident::Shift => false,
                Incident::Violation(tenant) | Incident::OutdatedRules(tenant) => {
                    erased.covers(&tenant.id, &tenant.life.parse().unwrap_or_default())
                }
            };
            !is_erased && passed_s.saturating_sub(*time_s) < AGE_S_MAX
        });
        table.iter().map(|(incident, time_s)| (incident.clone(), *time_s)).collect()
    }
}

const INCIDENTS_MAX: usize = 200;
const AGE_S_MAX: u64 = 86_400;
