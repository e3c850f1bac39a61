//! Applies the faults of a scenario when they are due, and reverts them when they end.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_runtime::task::{self, Task};
use tokio::time::sleep_until;

use super::truth::life::ProcessState;
use super::truth::{parts_of, ways_across_nat};
use super::{RunContext, placements, publications};
use crate::fleet::TenantPlan;
use crate::fleet::issuer::Issuer;
use crate::scenario::{Fault, IssuerFault, Occurrence};

mod cordons;
mod layers;
mod processes;
mod replacements;
mod ways;
mod words;

use layers::Replaced;
use ways::LinkFaults;
use words::words;

/// Applies every fault of the scenario.
pub(super) async fn play(context: Rc<RunContext>) {
    let ways = Rc::new(LinkFaults::new(&context));
    let replaced = Rc::new(Replaced::default());
    for (number, occurrence) in (0u64..).zip(context.scenario.occurrences()) {
        sleep_until(context.zero + occurrence.at).await;
        let context = Rc::clone(&context);
        let ways = Rc::clone(&ways);
        let replaced = Rc::clone(&replaced);
        let act = ActiveFault { context, ways, replaced, number, leaving: RefCell::default() };
        task::spawn_detached("fault", act.play(occurrence));
    }
}

struct ActiveFault {
    context: Rc<RunContext>,
    ways: Rc<LinkFaults>,
    replaced: Rc<Replaced>,
    number: u64,
    /// The tasks that wait for the end of nodes drained by this fault.
    leaving: RefCell<BTreeMap<String, Task>>,
}

impl ActiveFault {
    async fn play(self, occurrence: Occurrence) {
        let fault = &self.context.scenario.faults[occurrence.fault].fault;
        let record_index = self.context.recorder.fault(fault.kind(), words(fault), fault.nodes());
        if let Fault::Publish { .. } = fault {
            self.report(publications::publish(&self.context, self.number, fault).await);
            return self.context.recorder.fault_over(record_index);
        }
        if let Fault::Hold { .. } | Fault::Move { .. } | Fault::Failover { .. } = fault {
            Box::pin(placements::order(&self.context, fault, occurrence.ends)).await;
            return self.context.recorder.fault_over(record_index);
        }
        if let Fault::Nat { region, .. } = fault {
            // The links are whole again at once, but the nodes need time to notice the new mappings.
            let ways = ways_across_nat(&self.context.scenario.fleet, region);
            self.context.truth.borrow_mut().fault_started(&ways, self.number, self.context.now());
            self.report(self.begin(fault).await);
            self.context.truth.borrow_mut().fault_ended(&ways, self.number, self.context.now());
            return self.context.recorder.fault_over(record_index);
        }
        let parts = parts_of(fault);
        self.context.truth.borrow_mut().fault_started(&parts, self.number, self.context.now());
        self.report(self.begin(fault).await);
        if let Fault::Upgrade { .. } | Fault::Issuer { how: IssuerFault::Rotated { .. }, .. } = fault {
            return self.context.recorder.fault_over(record_index);
        }
        let Some(ends) = occurrence.ends else { return };
        sleep_until(self.context.zero + ends).await;
        self.report(self.end(fault).await);
        self.context.truth.borrow_mut().fault_ended(&parts, self.number, self.context.now());
        self.context.recorder.fault_over(record_index);
    }

    /// Records an error. A fault that cannot be applied is a mistake in the scenario.
    fn report(&self, result: io::Result<()>) {
        if let Err(error) = result {
            self.context.recorder.note("log", "-", format!("cannot apply a fault: {error}"));
        }
    }

    async fn begin(&self, fault: &Fault) -> io::Result<()> {
        match fault {
            Fault::Crash { nodes, disk } => nodes.iter().try_for_each(|node| self.crash(node, *disk)),
            Fault::Stall { nodes } => self.stall(nodes, true),
            Fault::Drain { nodes } => self.leave(nodes).await,
            Fault::Cordon { nodes } => self.cordon(nodes).await,
            Fault::Dial { region, tenant, percent } => {
                self.turn_dial(region, tenant.as_deref(), *percent).await
            }
            Fault::Upgrade { .. } => self.upgrade(fault).await,
            // `play` has run these commands.
            Fault::Publish { .. } | Fault::Hold { .. } | Fault::Move { .. } | Fault::Failover { .. } => {
                Ok(())
            }
            Fault::Cut { .. } | Fault::Partition { .. } | Fault::Link { .. } => {
                self.ways.begin(self.number, fault);
                Ok(())
            }
            Fault::Nat { region, how } => self.context.driver.disturb_nat(region, *how),
            Fault::Clock { nodes, drift_ppm } => {
                nodes.iter().try_for_each(|node| self.replace_clock(node, *drift_ppm))
            }
            Fault::Backends { regions, tenant, how } => {
                let tenant = tenant.as_ref().and_then(|tenant| self.context.scenario.fleet.tenant(tenant));
                self.context.driver.start_backend_fault(
                    self.number,
                    regions,
                    tenant.map(TenantPlan::host),
                    how.clone(),
                );
                Ok(())
            }
            Fault::Names { nodes, to } => nodes.iter().try_for_each(|node| self.replace_name(node, to)),
            Fault::Geo { nodes, how } => nodes.iter().try_for_each(|node| self.replace_geo(node, *how)),
            Fault::Document { nodes, tenant, rules } => {
                nodes.iter().try_for_each(|node| self.replace_document(node, tenant, rules))
            }
            Fault::Issuer { issuer, how } => self.issuer(issuer)?.start_fault(self.number, *how),
        }
    }

    async fn end(&self, fault: &Fault) -> io::Result<()> {
        match fault {
            Fault::Crash { nodes, .. } => self.start_all(nodes).await,
            Fault::Stall { nodes } => self.stall(nodes, false),
            Fault::Drain { nodes } => self.cancel_drains(nodes).await,
            Fault::Cordon { nodes } => self.uncordon(nodes).await,
            Fault::Dial { region, tenant, .. } => self.restore_dial(region, tenant.as_deref()).await,
            Fault::Upgrade { .. }
            | Fault::Nat { .. }
            | Fault::Publish { .. }
            | Fault::Hold { .. }
            | Fault::Move { .. }
            | Fault::Failover { .. } => Ok(()),
            Fault::Cut { .. } | Fault::Partition { .. } | Fault::Link { .. } => {
                self.ways.end(self.number);
                Ok(())
            }
            Fault::Clock { nodes, .. } => nodes.iter().try_for_each(|node| self.restore_clock(node)),
            Fault::Backends { .. } => {
                self.context.driver.end_backend_fault(self.number);
                Ok(())
            }
            Fault::Names { nodes, .. } => nodes.iter().try_for_each(|node| self.restore_name(node)),
            Fault::Geo { nodes, .. } => nodes.iter().try_for_each(|node| self.restore_geo(node)),
            Fault::Document { nodes, tenant, .. } => {
                nodes.iter().try_for_each(|node| self.restore_document(node, tenant))
            }
            Fault::Issuer { issuer, .. } => self.issuer(issuer).map(|issuer| issuer.end_fault(self.number)),
        }
    }

    fn issuer(&self, name: &str) -> io::Result<&Issuer> {
        self.context
            .driver
            .issuer(name)
            .ok_or_else(|| io::Error::other(format!("there is no issuer `{name}`")))
    }

    /// Updates the expected state of a node's process.
    fn update_process<R>(&self, node: &str, what: impl FnOnce(&mut ProcessState, Duration) -> R) -> R {
        let now = self.context.now();
        self.context.truth.borrow_mut().update_process(node, now, |life| what(life, now))
    }
}

#[cfg(test)]
mod tests;
