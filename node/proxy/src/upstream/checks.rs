//! Tracks the health and the addresses of backends: one driver checks them, receives reports of failing
//! requests and looks up names, for all of a region's pools.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_base::Moment;
use graticule_node_base::resolved::Resolved;
use graticule_node_base::shared::StreakEvent;
use graticule_node_http::headers::gateway_mark;
use graticule_node_policy::destination::DestinationCheck;
use graticule_node_policy::policy::Policy;
use graticule_node_routing::pool::{
    CheckFailure, MemberId, NameEvent, Names, PoolEvent, PoolEventCounts, PoolStates, Pools, RefusedBackend,
};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::World;
use http::header::USER_AGENT;
use http::{Method, Request};
use tokio::sync::{mpsc, watch};

use super::Trust;

mod check;
mod grpc;
mod log;
mod tasks;

use tasks::{Report, Tasks};

/// A policy with the state of the region's pools. They are one value because the states are indexed by
/// the policy's tenants: with another policy, they would send one tenant's requests to another's
/// backends.
#[derive(Debug, Clone)]
pub struct CheckedPolicy {
    pub policy: Arc<Policy>,
    /// The region's pools under it.
    pub pools: Arc<PoolStates>,
}

impl CheckedPolicy {
    /// Returns `policy` before the first check: every backend that `pools` does not refuse is considered
    /// healthy, and names have no addresses.
    pub fn unchecked(policy: Arc<Policy>, region: &RegionName, mut pools: Pools, now: Moment) -> Self {
        pools.adopt(&policy, policy.fleet.region_by_name(region), &Names::default(), now);
        Self { pools: Arc::new(pools.states()), policy }
    }
}

/// The configuration and dependencies of the health checker.
#[derive(Debug)]
pub struct HealthCheckerConfig {
    /// Provides the network, the clock and DNS.
    pub world: World,
    /// The region whose pools are checked; by name, because its index may change with the policy.
    pub region: RegionName,
    /// Decides which backends are refused.
    pub destinations: Arc<dyn DestinationCheck>,
    /// The authorities that verify backends' certificates.
    pub trust: Trust,
    /// Counts the events of pools.
    pub events: Arc<PoolEventCounts>,
    /// Runs updates of the pools, which take long if there are many.
    pub background: Arc<Background>,
}

/// Checks the backends of a region's pools until the policy's sender is dropped.
///
/// Publishes each policy it receives, including the first, and publishes again whenever a pool changes.
/// `failing` reports the backends at which a streak of failed requests begins, or becomes long enough
/// for an ejection. Runs on the control runtime. A policy without the region has no backends to check.
pub async fn run(
    checking: HealthCheckerConfig,
    failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    policy: watch::Receiver<Arc<Policy>>,
    checked: watch::Sender<CheckedPolicy>,
) {
    if drive(checking, failing, policy, checked).await.is_none() {
        tracing::error!("pool update panicked; backends are no longer checked");
    }
}

/// Runs the driver. Returns `None` if an update of the pools has panicked.
async fn drive(
    checking: HealthCheckerConfig,
    mut failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    mut policy: watch::Receiver<Arc<Policy>>,
    checked: watch::Sender<CheckedPolicy>,
) -> Option<()> {
    let (reports, mut finished) = mpsc::channel(CHECKS_IN_FLIGHT_MAX + LOOKUPS_IN_FLIGHT_MAX);
    let first = Arc::clone(&policy.borrow_and_update());
    let mut driver = Driver::new(checking, first, reports, checked);
    let resolution = Arc::clone(&driver.checking.world.names);
    let mut sources_changed = resolution.changed();
    driver.adopt().await?;
    loop {
        driver.start();
        tokio::select! {
            biased;
            changed = policy.changed() => match changed {
                Ok(()) => {
                    driver.policy = Arc::clone(&policy.borrow_and_update());
                    driver.adopt().await?;
                }
                Err(_) => return Some(()),
            },
            Some(report) = finished.recv() => driver.finish(report, &mut finished).await?,
            Some((member, row)) = failing.recv() => {
                driver.update(move |pools, now| pools.handle_failures(member, row, now).into_iter().collect()).await?;
            }
            () = &mut sources_changed => {
                driver.state.names.refresh(driver.now());
                sources_changed = resolution.changed();
            }
            () = driver.until_due() => driver.elapsed().await?,
        }
    }
}

struct Driver {
    checking: HealthCheckerConfig,
    policy: Arc<Policy>,
    /// Moved to the background thread during an update, and empty here until that ends.
    state: State,
    /// Whether a name has other addresses than the pools were built with.
    addresses_changed: bool,
    /// The earliest time at which the pools are rebuilt with changed addresses.
    rebuild_from: Moment,
    checks_in_flight: usize,
    lookups_in_flight: usize,
    tasks: Tasks,
    checked: watch::Sender<CheckedPolicy>,
}

#[derive(Default)]
struct State {
    pools: Pools,
    names: Names,
    /// The refused backends, all of which have been logged.
    refused: BTreeSet<RefusedBackend>,
}

impl Driver {
    fn new(
        checking: HealthCheckerConfig,
        policy: Arc<Policy>,
        reports: mpsc::Sender<Report>,
        checked: watch::Sender<CheckedPolicy>,
    ) -> Self {
        let tasks = Tasks { world: checking.world.clone(), trust: checking.trust.clone(), reports };
        let pools = Pools::new(Arc::clone(&checking.destinations));
        Self {
            checking,
            policy,
            state: State { pools, ..State::default() },
            addresses_changed: false,
            rebuild_from: Moment::default(),
            checks_in_flight: 0,
            lookups_in_flight: 0,
            tasks,
            checked,
        }
    }

    fn now(&self) -> Moment {
        self.checking.world.clock.now()
    }

    /// Rebuilds the pools from the current policy and the current addresses of names, and publishes
    /// both.
    async fn adopt(&mut self) -> Option<()> {
        let policy = Arc::clone(&self.policy);
        let now = self.now();
        let region = policy.fleet.region_by_name(&self.checking.region);
        let pools = self.compute(move |State { pools, names, refused }| {
            names.adopt(&policy, region, now);
            pools.adopt(&policy, region, names, now);
            let logged = std::mem::replace(refused, pools.refused().collect());
            refused.difference(&logged).for_each(log::refused);
            pools.count()
        });
        let pools = u32::try_from(pools.await?).unwrap_or(u32::MAX);
        (self.addresses_changed, self.rebuild_from) =
            (false, self.now() + REBUILD_INTERVAL_PER_POOL.saturating_mul(pools));
        let policy = Arc::clone(&self.policy);
        let pools = Arc::new(self.state.pools.states());
        self.checked.send_replace(CheckedPolicy { policy, pools });
        Some(())
    }

    /// Runs `compute` on the state in the background. Returns `None` if it panics. Reports are queued
    /// meanwhile.
    async fn compute<T: Send + 'static>(
        &mut self,
        compute: impl FnOnce(&mut State) -> T + Send + 'static,
    ) -> Option<T> {
        let mut state = std::mem::take(&mut self.state);
        let computed = self.checking.background.run(move || {
            let result = compute(&mut state);
            (state, result)
        });
        let (state, result) = computed.await?;
        self.state = state;
        Some(result)
    }

    /// Updates the pools with `change`, logs the resulting events, and publishes the pools if an event
    /// has changed them.
    async fn update(
        &mut self,
        change: impl FnOnce(&mut Pools, Moment) -> Vec<PoolEvent> + Send + 'static,
    ) -> Option<()> {
        let now = self.now();
        let counts = Arc::clone(&self.checking.events);
        let has_changed = self.compute(move |state| {
            let events = change(&mut state.pools, now);
            for event in &events {
                log::event(event, &counts);
            }
            events.iter().any(|event| !matches!(event, PoolEvent::BackendFailing { .. }))
        });
        if has_changed.await? {
            let pools = Arc::new(self.state.pools.states());
            self.checked.send_modify(|checked| checked.pools = pools);
        }
        Some(())
    }

    /// Starts every check and lookup that is due, up to the limits of concurrent ones.
    fn start(&mut self) {
        while self.checks_in_flight < CHECKS_IN_FLIGHT_MAX
            && let Some(target) = self.state.pools.poll_check(self.now())
        {
            self.checks_in_flight += 1;
            self.tasks.check(target);
        }
        while self.lookups_in_flight < LOOKUPS_IN_FLIGHT_MAX
            && let Some(name) = self.state.names.poll_lookup(self.now())
        {
            self.lookups_in_flight += 1;
            self.tasks.look_up(name);
        }
    }

    /// Waits until a check, lookup or rebuild is due or an ejection ends. Ignores checks and lookups at
    /// their limit.
    async fn until_due(&self) {
        let State { pools, names, .. } = &self.state;
        let check = pools.poll_check_timeout().filter(|_| self.checks_in_flight < CHECKS_IN_FLIGHT_MAX);
        let lookup = names.poll_timeout().filter(|_| self.lookups_in_flight < LOOKUPS_IN_FLIGHT_MAX);
        let rebuild = self.addresses_changed.then_some(self.rebuild_from);
        match [check, lookup, rebuild, pools.poll_return_timeout()].into_iter().flatten().min() {
            Some(due) => tokio::time::sleep(due.since(self.now())).await,
            None => std::future::pending().await,
        }
    }

    async fn elapsed(&mut self) -> Option<()> {
        let now = self.now();
        if self.state.pools.poll_return_timeout().is_some_and(|due| due <= now) {
            self.update(Pools::handle_timeout).await?;
        }
        self.rebuild_if_due().await
    }

    /// Rebuilds the pools if addresses have changed, unless the last rebuild is too recent.
    async fn rebuild_if_due(&mut self) -> Option<()> {
        if self.addresses_changed && self.rebuild_from <= self.now() { self.adopt().await } else { Some(()) }
    }

    /// Handles a report and those queued behind it, and publishes their changes together.
    async fn finish(&mut self, first: Report, rest: &mut mpsc::Receiver<Report>) -> Option<()> {
        let mut changes = Vec::new();
        let reports = std::iter::once(first).chain(std::iter::from_fn(|| rest.try_recv().ok()));
        for report in reports.take(REPORTS_AT_ONCE_MAX) {
            match report {
                Report::Checked(target, result) => {
                    self.checks_in_flight -= 1;
                    if self.state.pools.changes_health(&target, result) {
                        changes.push((target, result));
                    } else {
                        self.state.pools.handle_result(&target, result, self.now());
                    }
                }
                Report::LookedUp(name, found) => self.looked_up(&name, found),
            }
        }
        if !changes.is_empty() {
            let handle = move |pools: &mut Pools, now| {
                let events =
                    changes.iter().filter_map(|(target, result)| pools.handle_result(target, *result, now));
                events.collect()
            };
            self.update(handle).await?;
        }
        self.rebuild_if_due().await
    }

    /// Handles the result of a lookup.
    fn looked_up(&mut self, name: &str, found: std::io::Result<Resolved>) {
        self.lookups_in_flight -= 1;
        let (found, error) = found.map_or_else(|error| (None, Some(error)), |found| (Some(found), None));
        let now = self.now();
        let names = &mut self.state.names;
        let event = names.handle_answer(name, found, now);
        if let Some(event) = event {
            log::name(event, name, names, error.as_ref());
        }
        self.addresses_changed |= event == Some(NameEvent::Moved);
    }
}

/// The maximum number of concurrent checks, each of which has a connection.
const CHECKS_IN_FLIGHT_MAX: usize = 1_024;
const LOOKUPS_IN_FLIGHT_MAX: usize = 64;
/// The maximum number of reports that are handled before other events.
const REPORTS_AT_ONCE_MAX: usize = 256;
/// The minimum time between two rebuilds for changed addresses, per pool. It limits rebuilds to a tenth
/// of a core if addresses change all the time.
const REBUILD_INTERVAL_PER_POOL: Duration = Duration::from_micros(100);

/// Converts any protocol error to `CheckFailure::Broken`.
fn broken<E>(_: E) -> CheckFailure {
    CheckFailure::Broken
}

/// Begins the request of a check, with the headers that identify its sender.
fn request(method: Method, uri: &str) -> http::request::Builder {
    let request = Request::builder().method(method).uri(uri);
    request.header(USER_AGENT, AGENT).header(gateway_mark::NAME, gateway_mark::VALUE)
}

const AGENT: &str = concat!("graticule/", env!("CARGO_PKG_VERSION"));

#[cfg(test)]
mod tests;
