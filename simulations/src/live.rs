//! Runs scenarios with real processes on this machine, with the same load, invariants and objectives as
//! in memory.
//!
//! Every node is a `graticule` process on loopback with its own certificate, documents and
//! configuration. It dials every other node through a relay that applies the properties of the link
//! between them. Clients and backends are the same as in memory, on real sockets.

use std::cell::{Cell, RefCell};
use std::io;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use graticule_node_runtime::task;
use tokio::time::{Instant, sleep};

use crate::outcome::Outcome;
use crate::run::recorder::EventRecorder;
use crate::run::{SETTLING, perform};
use crate::scenario::Scenario;

pub mod child;
mod driver;
mod files;
mod fleet;
pub mod janitor;
mod lag;
mod logs;
mod network;
mod observer;
mod possible;
mod whole_lines;

pub use possible::unsupported_in_live;

use driver::Live;
use fleet::LiveFleet;

/// The executables that a live run needs.
#[derive(Debug, Clone)]
pub struct Programs {
    /// The node, `graticule`.
    pub node: PathBuf,
    /// This program, which starts each node so that it ends together with this process.
    pub own: PathBuf,
}

/// The phase of a live run.
#[derive(Debug, Clone, Copy)]
pub enum Phase {
    /// The nodes start and connect to each other.
    Starting,
    /// Load and faults have been active since this time.
    Playing(Instant),
}

/// The result of a live run.
#[derive(Debug)]
pub struct LiveRun {
    pub outcome: Outcome,
    /// The maximum timer delay on this machine, if it was long enough for healthy nodes to suspect each
    /// other.
    pub late: Option<Duration>,
}

/// Runs a scenario with real processes and updates `phase`. Everything that was started ends when the
/// future completes or is dropped.
///
/// Call it on a thread with a local runtime that lives as long as the process. Fails if something cannot
/// be started or the nodes do not connect to each other; the error then contains their last log lines.
pub async fn run(
    scenario: &Scenario,
    seed: u64,
    programs: Programs,
    phase: &Cell<Phase>,
) -> io::Result<LiveRun> {
    let origin = Instant::now();
    let recorder = EventRecorder::new(origin);
    let fleet = Rc::new(LiveFleet::prepare(&scenario.fleet, seed, origin, programs).await?);
    let logs = Rc::new(RefCell::new(logs::Logs::default()));
    let _reading = task::spawn("logs", logs::read(Rc::clone(&logs), Rc::clone(&fleet), recorder.clone()));
    fleet.start_all().await?;
    let _observing: Vec<_> = (0..fleet.nodes.len()).map(|node| observer::spawn(&fleet, node)).collect();
    sleep(SETTLING).await;
    let latest = lag::Latest::default();
    let _lag = task::spawn("lag", lag::watch(Rc::clone(&latest), recorder.clone()));
    phase.set(Phase::Playing(Instant::now()));
    let live = Live::new(Rc::clone(&fleet), recorder.clone());
    let outcome = perform(scenario.clone(), seed, Box::new(live), recorder).await;
    let late = Some(latest.get()).filter(|late| *late >= lag::REPORTED_LAG_MIN);
    Ok(LiveRun { outcome, late })
}
