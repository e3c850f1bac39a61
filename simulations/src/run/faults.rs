//! Applies the faults of a scenario when they are due, and reverts them when they end.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use graticule::task::{self, Task};
use tokio::time::{sleep, sleep_until};

use super::truth::life::ProcessState;
use super::truth::{Component, parts_of};
use super::{RunContext, documents, publications};
use crate::fleet::TenantPlan;
use crate::fleet::issuer::Issuer;
use crate::plan::FIRST_VERSION;
use crate::scenario::{DiskFate, Fault, GeoFault, IssuerFault, LinkImpairment, Occurrence, Rules};

mod layers;
mod ways;
mod words;

use layers::{Replaced, Uncovered};
use ways::LinkFaults;
use words::words;

/// Applies every fault of the scenario.
pub(super) async fn play(stage: Rc<RunContext>) {
    let (ways, replaced) = (Rc::new(LinkFaults::new(&stage)), Rc::new(Replaced::default()));
    for (number, occurrence) in (0u64..).zip(stage.scenario.occurrences()) {
        sleep_until(stage.zero + occurrence.at).await;
        let (stage, ways, replaced) = (Rc::clone(&stage), Rc::clone(&ways), Rc::clone(&replaced));
        let act = ActiveFault { stage, ways, replaced, number, leaving: RefCell::default() };
        task::spawn_detached("fault", act.play(occurrence));
    }
}

/// An active fault.
struct ActiveFault {
    stage: Rc<RunContext>,
    ways: Rc<LinkFaults>,
    replaced: Rc<Replaced>,
    number: u64,
    /// The tasks that wait for the end of nodes drained by this fault.
    leaving: RefCell<BTreeMap<String, Task>>,
}

impl ActiveFault {
    async fn play(self, occurrence: Occurrence) {
        let fault = self.stage.scenario.faults[occurrence.fault].fault.clone();
        let told = self.stage.recorder.fault(fault.kind(), words(&fault), fault.nodes());
        if let Fault::Publish { .. } = fault {
            self.report(publications::publish(&self.stage, self.number, &fault).await);
            return self.stage.recorder.fault_over(told);
        }
        let parts = parts_of(&fault);
        self.stage.truth.borrow_mut().fault_started(&parts, self.number, self.stage.now());
        self.report(self.begin(&fault).await);
        if let Fault::Upgrade { .. } | Fault::Issuer { how: IssuerFault::Rotated { .. }, .. } = fault {
            return self.stage.recorder.fault_over(told);
        }
        let Some(ends) = occurrence.ends else { return };
        sleep_until(self.stage.zero + ends).await;
        self.report(self.end(&fault).await);
        self.stage.truth.borrow_mut().fault_ended(&parts, self.number, self.stage.now());
        self.stage.recorder.fault_over(told);
    }

    /// Records an error. A fault that cannot be applied is a mistake in the scenario.
    fn report(&self, result: io::Result<()>) {
        if let Err(error) = result {
            self.stage.recorder.note("log", "-", format!("cannot apply a fault: {error}"));
        }
    }

    async fn begin(&self, fault: &Fault) -> io::Result<()> {
        let driver = &self.stage.driver;
        match fault {
            Fault::Crash { nodes, disk } => nodes.iter().try_for_each(|node| self.crash(node, *disk)),
            Fault::Stall { nodes } => self.stall(nodes, true),
            Fault::Drain { nodes } => self.leave(nodes).await,
            Fault::Upgrade { .. } => self.upgrade(fault).await,
            // `play` has published it.
            Fault::Publish { .. } => Ok(()),
            Fault::Cut { .. } | Fault::Partition { .. } => {
                self.ways.begin(self.number, &ways_of(fault), LinkImpairment::default(), true);
                Ok(())
            }
            Fault::Link { impairment, .. } => {
                self.ways.begin(self.number, &ways_of(fault), *impairment, false);
                Ok(())
            }
            Fault::Clock { nodes, drift_ppm } => nodes.iter().try_for_each(|node| {
                self.replaced.clocks.cover(node, self.number, *drift_ppm);
                self.drift(node, *drift_ppm)
            }),
            Fault::Backends { regions, tenant, how } => {
                let tenant = tenant.as_ref().and_then(|tenant| self.stage.scenario.fleet.tenant(tenant));
                driver.start_backend_fault(self.number, regions, tenant.map(TenantPlan::host), *how);
                Ok(())
            }
            Fault::Names { nodes, to } => nodes.iter().try_for_each(|node| {
                self.replaced.names.cover(node, self.number, to.clone());
                driver.rename(node, to)
            }),
            Fault::Geo { nodes, how } => nodes.iter().try_for_each(|node| {
                self.replaced.geo.cover(node, self.number, *how);
                driver.put_geo(node, Some(*how))
            }),
            Fault::Document { nodes, tenant, rules } => nodes.iter().try_for_each(|node| {
                self.replaced.documents.cover(&(node.clone(), tenant.clone()), self.number, rules.clone());
                self.publish(node, tenant, rules)
            }),
            Fault::Issuer { issuer, how } => self.issuer(issuer)?.start_fault(self.number, *how),
        }
    }

    async fn end(&self, fault: &Fault) -> io::Result<()> {
        let driver = &self.stage.driver;
        match fault {
            Fault::Crash { nodes, .. } => side_by_side(nodes.iter().map(|node| self.start(node))).await,
            Fault::Stall { nodes } => self.stall(nodes, false),
            Fault::Drain { nodes } => side_by_side(nodes.iter().map(|node| self.stay(node))).await,
            Fault::Upgrade { .. } | Fault::Publish { .. } => Ok(()),
            Fault::Cut { .. } | Fault::Partition { .. } | Fault::Link { .. } => {
                self.ways.end(self.number);
                Ok(())
            }
            Fault::Clock { nodes, .. } => nodes.iter().try_for_each(|node| self.right_clock(node)),
            Fault::Backends { .. } => {
                driver.end_backend_fault(self.number);
                Ok(())
            }
            Fault::Names { nodes, .. } => nodes.iter().try_for_each(|node| self.right_name(node)),
            Fault::Geo { nodes, .. } => nodes.iter().try_for_each(|node| self.right_geo(node)),
            Fault::Document { nodes, tenant, .. } => {
                nodes.iter().try_for_each(|node| self.right_document(node, tenant))
            }
            Fault::Issuer { issuer, .. } => self.issuer(issuer).map(|issuer| issuer.end_fault(self.number)),
        }
    }

    fn issuer(&self, name: &str) -> io::Result<&Issuer> {
        self.stage.driver.issuer(name).ok_or_else(|| io::Error::other(format!("there is no issuer `{name}`")))
    }

    /// Updates the expected state of a node's process.
    fn update_process<R>(&self, node: &str, what: impl FnOnce(&mut ProcessState, Duration) -> R) -> R {
        let now = self.stage.now();
        self.stage.truth.borrow_mut().update_process(node, now, |life| what(life, now))
    }

    /// Queries the expected state of a node's process.
    fn really(&self, node: &str, what: impl FnOnce(&ProcessState) -> bool) -> bool {
        self.stage.truth.borrow().life(node).is_some_and(what)
    }

    fn crash(&self, node: &str, disk: DiskFate) -> io::Result<()> {
        if self.update_process(node, |life, now| life.hold(self.number, now)) {
            self.stage.driver.crash(node)?;
            self.stage.recorder.note("node", node, "dies");
        }
        if disk == DiskFate::Lost { self.lose_disk(node) } else { Ok(()) }
    }

    /// Resets a node's disk to the files that an operator created, without those that faults have
    /// replaced.
    fn lose_disk(&self, node: &str) -> io::Result<()> {
        self.stage.driver.lose_disk(node)?;
        let (mut truth, now) = (self.stage.truth.borrow_mut(), self.stage.now());
        documents::forget(&self.stage, node);
        self.replaced.geo.clear(&node.to_owned());
        truth.mark_repaired(&Component::Geo(node.to_owned()), now);
        for (tenant, rules) in &self.stage.scenario.rules {
            self.replaced.documents.clear(&(node.to_owned(), tenant.clone()));
            truth.mark_repaired(&Component::Document(node.to_owned(), tenant.clone()), now);
            truth.set_rules(node, tenant, rules.clone(), now);
            truth.gates.set((node, tenant), FIRST_VERSION, &rules.gate, now);
        }
        Ok(())
    }

    /// Starts a node unless another fault keeps it down. Retries until it starts, as a supervisor does.
    async fn start(&self, node: &str) -> io::Result<()> {
        let Some(number) = self.update_process(node, |life, _| life.release(self.number)) else {
            return Ok(());
        };
        let mut said = None;
        while self.really(node, |life| life.is_wanted(number)) {
            let Err(error) = self.stage.driver.start(node).await else {
                self.update_process(node, |life, _| life.start());
                self.stage.truth.borrow_mut().gates.restarted(node, self.stage.now());
                self.stage.recorder.note("node", node, "starts");
                return Ok(());
            };
            let error = error.to_string();
            if said.as_ref() != Some(&error) {
                self.stage.recorder.note("node", node, format!("cannot start: {error}"));
            }
            said = Some(error);
            sleep(SUPERVISOR_PAUSE).await;
        }
        Ok(())
    }

    fn stall(&self, nodes: &[String], stalled: bool) -> io::Result<()> {
        nodes.iter().try_for_each(|node| {
            let turns = if stalled {
                self.update_process(node, |life, now| life.stall(self.number, now))
            } else {
                Some(self.update_process(node, |life, now| life.unstall(self.number, now)))
            };
            let what = match turns {
                Some(true) if stalled => "stalls",
                Some(true) => "goes on",
                Some(false) => return Ok(()),
                None => "is down and cannot stall",
            };
            self.stage.recorder.note("node", node, what);
            if turns.is_some() { self.stage.driver.stall(node, stalled) } else { Ok(()) }
        })
    }

    /// Drains a node. Returns false if it is down; it is not draining when it is started again.
    async fn drain(&self, node: &str) -> io::Result<bool> {
        if !self.update_process(node, |life, now| life.leave(self.number, now)) {
            self.stage.recorder.note("node", node, "is down and cannot drain");
            return Ok(false);
        }
        self.stage.recorder.note("node", node, "drains");
        self.stage.driver.drain(node).await.map(|()| true)
    }

    /// Drains the nodes that are running. Those that complete their drain are down until the fault ends.
    async fn leave(&self, nodes: &[String]) -> io::Result<()> {
        for node in nodes {
            if self.drain(node).await? {
                let waiting = until_left(Rc::clone(&self.stage), node.clone(), self.number);
                self.leaving.borrow_mut().insert(node.clone(), task::spawn("leaving", waiting));
            }
        }
        Ok(())
    }

    /// Cancels the drain of a node, or restarts it if it is too late for that, unless another fault
    /// drains it too.
    async fn stay(&self, node: &str) -> io::Result<()> {
        let Some(waiting) = self.leaving.borrow_mut().remove(node) else { return Ok(()) };
        if self.really(node, |life| life.leaves_for_others(self.number)) {
            self.update_process(node, |life, _| life.keep(self.number));
            return Ok(());
        }
        if self.really(node, |life| life.leaves_for(self.number)) {
            if self.stage.driver.undrain(node).await? {
                self.update_process(node, |life, _| life.keep(self.number));
                self.stage.recorder.note("node", node, "cancels its drain");
                return Ok(());
            }
            while !waiting.has_ended() {
                sleep(LOOK_INTERVAL).await;
            }
        }
        self.start(node).await
    }

    async fn upgrade(&self, fault: &Fault) -> io::Result<()> {
        let Fault::Upgrade { nodes, drained, stopped, pause } = fault else { return Ok(()) };
        for node in nodes {
            self.drain(node).await?;
            sleep(*drained).await;
            if self.update_process(node, |life, now| life.hold(self.number, now)) {
                self.stage.driver.stop(node).await?;
                self.stage.recorder.note("node", node, "stops");
            }
            sleep(*stopped).await;
            self.start(node).await?;
            sleep(*pause).await;
        }
        Ok(())
    }

    fn drift(&self, node: &str, ppm: i32) -> io::Result<()> {
        self.stage.driver.drift(node, ppm)?;
        self.update_process(node, |life, now| life.drift(ppm, now));
        Ok(())
    }

    fn right_clock(&self, node: &String) -> io::Result<()> {
        match self.replaced.clocks.uncover(node, self.number) {
            Uncovered::Nothing => Ok(()),
            Uncovered::Older(ppm) => self.drift(node, ppm),
            Uncovered::Bottom => self.drift(node, 0),
        }
    }

    fn right_name(&self, node: &String) -> io::Result<()> {
        match self.replaced.names.uncover(node, self.number) {
            Uncovered::Nothing => Ok(()),
            Uncovered::Older(to) => self.stage.driver.rename(node, &to),
            Uncovered::Bottom => self.stage.driver.rename(node, std::slice::from_ref(node)),
        }
    }

    fn right_geo(&self, node: &String) -> io::Result<()> {
        let how: Option<GeoFault> = match self.replaced.geo.uncover(node, self.number) {
            Uncovered::Nothing => return Ok(()),
            Uncovered::Older(how) => Some(how),
            Uncovered::Bottom => None,
        };
        self.stage.driver.put_geo(node, how)
    }

    fn right_document(&self, node: &str, tenant: &str) -> io::Result<()> {
        let key = (node.to_owned(), tenant.to_owned());
        let rules = match self.replaced.documents.uncover(&key, self.number) {
            Uncovered::Nothing => None,
            Uncovered::Older(rules) => Some(rules),
            Uncovered::Bottom => self.stage.scenario.rules.get(tenant).cloned(),
        };
        rules.map_or(Ok(()), |rules| self.publish(node, tenant, &rules))
    }

    /// Writes a tenant document to a node's disk, with a higher version than all earlier ones.
    fn publish(&self, node: &str, tenant: &str, rules: &Rules) -> io::Result<()> {
        let version = self.replaced.next_version();
        let Some(plan) = self.stage.scenario.fleet.tenant(tenant) else { return Ok(()) };
        self.stage.driver.put_document(node, &rules.applied_to(plan), version)?;
        let (mut truth, now) = (self.stage.truth.borrow_mut(), self.stage.now());
        truth.set_rules(node, tenant, rules.clone(), now);
        truth.gates.set((node, tenant), version, &rules.gate, now);
        Ok(())
    }
}

/// Waits until a draining node has ended. From then on, the fault that drained it keeps it down, unless
/// the node was killed or another fault has observed its end.
async fn until_left(stage: Rc<RunContext>, node: String, fault: u64) {
    stage.driver.left(&node).await;
    let now = stage.now();
    if !stage.truth.borrow_mut().update_process(&node, now, |life| life.leave_for_good(fault, now)) {
        return;
    }
    stage.recorder.note("node", &node, "has drained and stopped");
    // Clean up the rest of the process, so that it does not appear to be running.
    if let Err(error) = stage.driver.crash(&node) {
        stage.recorder.note("log", "-", format!("cannot clean up {node}: {error}"));
    }
}

/// Runs operations on several nodes concurrently, so that none waits for another that hangs. Returns the
/// first error after all have completed.
async fn side_by_side<F: Future<Output = io::Result<()>>>(doing: impl Iterator<Item = F>) -> io::Result<()> {
    let mut doing: Vec<_> = doing.map(Box::pin).collect();
    let mut result = Ok(());
    poll_fn(|cx| {
        doing.retain_mut(|done| match done.as_mut().poll(cx) {
            Poll::Ready(done) => {
                result = std::mem::replace(&mut result, Ok(())).and(done);
                false
            }
            Poll::Pending => true,
        });
        if doing.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    result
}

/// Delay before a node that failed to start is started again.
const SUPERVISOR_PAUSE: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Returns the pairs of nodes whose links a fault affects.
fn ways_of(fault: &Fault) -> BTreeSet<(String, String)> {
    let pair = |part| match part {
        Component::Way(from, to) => Some((from, to)),
        _ => None,
    };
    parts_of(fault).into_iter().filter_map(pair).collect()
}
