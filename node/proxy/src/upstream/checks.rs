//! Tracks the health and the addresses of backends: one driver checks them, receives reports of failing
//! requests and of registries, and looks up names, for all of a region's pools.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_gossip_core::RegionName;
use graticule_node_atomics::{Moment, StreakEvent};
use graticule_node_base::resolved::Resolved;
use graticule_node_http::headers::gateway_mark;
use graticule_node_policy::destination::DestinationCheck;
use graticule_node_policy::policy::{BackendHost, Policy};
use graticule_node_routing::pool::{
    CheckFailure, Checks, DnsEndpoints, MemberId, NameEvent, Names, PoolEvent, PoolEventCounts, PoolStates,
    Pools, RefusedBackend, ServiceChange, ServiceReport, SourceReport, Sources,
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
        pools.adopt(&policy, policy.fleet.region_by_name(region), &Sources::default(), now);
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
    /// Tells discovery which services the pools name.
    pub services: mpsc::Sender<Vec<ServiceChange>>,
}

/// Checks the backends of a region's pools until the policy's sender is dropped.
///
/// Publishes each policy it receives, including the first, and publishes again whenever a pool changes.
/// `failing` reports the backends at which a streak of failed requests begins, or becomes long enough
/// for an ejection. `restored` has the endpoints from before a restart. Runs on the control runtime. A
/// policy without the region has no backends to check.
pub async fn run(
    checking: HealthCheckerConfig,
    failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    discovered: mpsc::Receiver<ServiceReport>,
    restored: mpsc::Receiver<Arc<DnsEndpoints>>,
    policy: watch::Receiver<Arc<Policy>>,
    checked: watch::Sender<CheckedPolicy>,
) {
    if drive(checking, failing, discovered, restored, policy, checked).await.is_none() {
        tracing::error!("pool update panicked; backends are no longer checked");
    }
}

/// Runs the driver. Returns `None` if an update of the pools has panicked.
async fn drive(
    checking: HealthCheckerConfig,
    mut failing: mpsc::Receiver<(MemberId, StreakEvent)>,
    mut discovered: mpsc::Receiver<ServiceReport>,
    mut restored: mpsc::Receiver<Arc<DnsEndpoints>>,
    mut policy: watch::Receiver<Arc<Policy>>,
    checked: watch::Sender<CheckedPolicy>,
) -> Option<()> {
    let (reports, mut finished) = mpsc::channel(Checks::IN_FLIGHT.permits + Names::LOOKUPS.permits);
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
                    let policy = Arc::clone(&policy.borrow_and_update());
                    driver.expect(policy).await?;
                }
                Err(_) => return Some(()),
            },
            Some(report) = finished.recv() => driver.finish(report, &mut finished).await?,
            Some((member, row)) = failing.recv() => {
                driver.update(move |pools, now| pools.handle_failures(member, row, now).into_iter().collect()).await?;
            }
            () = &mut sources_changed => {
                let now = driver.now();
                driver.compute(move |state| state.names.refresh(now)).await?;
                sources_changed = resolution.changed();
            }
            Some(saved) = restored.recv() => {
                driver.compute(move |state| state.sources.restore(&saved)).await?;
            }
            () = driver.until_due() => driver.elapsed().await?,
            Some(report) = discovered.recv() => driver.discovered(report, &mut discovered).await?,
        }
    }
}

struct Driver {
    checking: HealthCheckerConfig,
    policy: Arc<Policy>,
    /// The same, with the forward proxy in place of the providers behind it. Addresses are found by this one.
    planned: Arc<Policy>,
    /// Moved to the background thread during an update, and empty here until that ends.
    state: State,
    /// A policy that waits for the endpoints of its new services, and when it is adopted without them.
    upcoming: Option<(Arc<Policy>, Moment)>,
    /// The earliest time at which the pools are rebuilt with changed addresses.
    rebuild_from: Moment,
    tasks: Tasks,
    checked: watch::Sender<CheckedPolicy>,
}

#[derive(Default)]
struct State {
    pools: Pools,
    names: Names,
    sources: Sources,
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
            planned: Arc::clone(&policy),
            policy,
            state: State { pools, ..State::default() },
            upcoming: None,
            rebuild_from: Moment::default(),
            tasks,
            checked,
        }
    }

    fn now(&self) -> Moment {
        self.checking.world.clock.now()
    }

    /// Begins to follow the services of a new policy, and adopts it unless their endpoints are still unknown. Until they
    /// are, its pools would be empty.
    async fn expect(&mut self, policy: Arc<Policy>) -> Option<()> {
        let now = self.now();
        let region = policy.fleet.region_by_name(&self.checking.region);
        let deadline = self.upcoming.as_ref().map(|(_, deadline)| *deadline);
        let expected = Arc::clone(&policy);
        let added = self.compute(move |state| state.sources.expect(&expected, region, now)).await?;
        let wait = if added.is_empty() { Duration::ZERO } else { FIRST_LIST_WAIT_MAX };
        self.upcoming = Some((policy, deadline.unwrap_or(self.now() + wait)));
        self.announce(added).await;
        self.publish_if_due().await
    }

    /// Replaces the sources and the pools by those of the current policy.
    async fn adopt(&mut self) -> Option<()> {
        let policy = Arc::clone(&self.policy);
        let now = self.now();
        let region = policy.fleet.region_by_name(&self.checking.region);
        let trust = self.checking.trust.clone();
        let outdated = std::mem::replace(&mut self.planned, Arc::clone(&policy));
        let (planned, changes) = self
            .compute(move |state| {
                drop(outdated);
                let planned = trust
                    .provider_proxy()
                    .map_or_else(|| Arc::clone(&policy), |proxy| proxy.planned(&policy));
                state.names.adopt(&planned, region, now);
                let changes = state.sources.adopt(&planned, region, now);
                (planned, changes)
            })
            .await?;
        self.planned = planned;
        self.announce(changes).await;
        self.rebuild().await
    }

    async fn announce(&self, changes: Vec<ServiceChange>) {
        if !changes.is_empty() {
            // The receiver ends only with the node.
            let _ = self.checking.services.send(changes).await;
        }
    }

    /// Rebuilds all pools from the current policy and the current endpoints, and publishes both.
    async fn rebuild(&mut self) -> Option<()> {
        let policy = Arc::clone(&self.planned);
        let now = self.now();
        let region = policy.fleet.region_by_name(&self.checking.region);
        let pools = self.compute(move |State { pools, sources, refused, .. }| {
            sources.take_changed();
            pools.adopt(&policy, region, sources, now);
            let logged = std::mem::replace(refused, pools.refused().collect());
            refused.difference(&logged).for_each(log::refused);
            pools.count()
        });
        let pools = u32::try_from(pools.await?).unwrap_or(u32::MAX);
        self.rebuild_from = self.now() + REBUILD_INTERVAL_PER_POOL.saturating_mul(pools);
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
        let (state, result) = computed.await.ok()?;
        self.state = state;
        Some(result)
    }

    /// Runs a short computation in place, because the background thread gets little time on a busy machine.
    async fn compute_urgently(
        &mut self,
        is_short: bool,
        compute: impl FnOnce(&mut State) + Send + 'static,
    ) -> Option<()> {
        if !is_short {
            return self.compute(compute).await;
        }
        compute(&mut self.state);
        tokio::task::yield_now().await;
        Some(())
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

    /// Starts every check and lookup whose turn it is.
    fn start(&mut self) {
        while let Some(target) = self.state.pools.poll_check(self.now()) {
            self.tasks.check(target);
        }
        while let Some(name) = self.state.names.poll_lookup(self.now()) {
            self.tasks.look_up(name);
        }
    }

    /// Waits until a check or lookup can start, a rebuild is due, or an ejection ends.
    async fn until_due(&self) {
        let State { pools, names, .. } = &self.state;
        let check = pools.poll_check_timeout();
        let lookup = names.poll_timeout();
        let rebuild = (!self.state.sources.changed().is_empty()).then_some(self.rebuild_from);
        let upcoming = self.upcoming.as_ref().map(|(_, deadline)| *deadline);
        match [check, lookup, rebuild, upcoming, pools.poll_return_timeout()].into_iter().flatten().min() {
            Some(due) => tokio::time::sleep(due.since(self.now())).await,
            None => std::future::pending().await,
        }
    }

    async fn elapsed(&mut self) -> Option<()> {
        let now = self.now();
        if self.state.pools.poll_return_timeout().is_some_and(|due| due <= now) {
            self.update(Pools::handle_timeout).await?;
        }
        self.publish_if_due().await
    }

    /// Publishes the upcoming policy and the changes of sources. A change of few pools takes effect at once, and one of
    /// many unless the last rebuild is too recent.
    async fn publish_if_due(&mut self) -> Option<()> {
        let now = self.now();
        let State { pools, sources, .. } = &self.state;
        if let Some((policy, _)) =
            self.upcoming.take_if(|(_, deadline)| *deadline <= now || !sources.has_pending_services())
        {
            self.policy = policy;
            return self.adopt().await;
        }
        if sources.changed().is_empty() {
            return Some(());
        }
        if pools.exceeds_users(sources.changed(), FOLLOWED_POOLS_MAX) {
            return if self.rebuild_from <= now { self.rebuild().await } else { Some(()) };
        }
        let policy = Arc::clone(&self.planned);
        let region = policy.fleet.region_by_name(&self.checking.region);
        let is_short = !pools.exceeds_users(sources.changed(), 1);
        self.compute_urgently(is_short, move |State { pools, sources, .. }| {
            pools.follow(&policy, region, sources, now).iter().for_each(log::refused);
        })
        .await?;
        let pools = Arc::new(self.state.pools.states());
        self.checked.send_modify(|checked| checked.pools = pools);
        Some(())
    }

    /// Handles a report of a registry and those queued behind it.
    async fn discovered(
        &mut self,
        first: ServiceReport,
        rest: &mut mpsc::Receiver<ServiceReport>,
    ) -> Option<()> {
        let queued = std::iter::from_fn(|| rest.try_recv().ok());
        let reports: Vec<_> = std::iter::once(first).chain(queued).take(REPORTS_AT_ONCE_MAX).collect();
        let now = self.now();
        self.compute_urgently(reports.len() == 1, move |State { sources, .. }| {
            for (service, report) in reports {
                let host = BackendHost::Service(service);
                if let Some(before) = sources.handle_report(&host, report, now) {
                    log::service(&before, &sources.status(&host));
                }
            }
        })
        .await?;
        self.publish_if_due().await
    }

    /// Handles a report and those queued behind it, and publishes their changes together.
    async fn finish(&mut self, first: Report, rest: &mut mpsc::Receiver<Report>) -> Option<()> {
        let mut changes = Vec::new();
        let reports = std::iter::once(first).chain(std::iter::from_fn(|| rest.try_recv().ok()));
        for report in reports.take(REPORTS_AT_ONCE_MAX) {
            match report {
                Report::Checked(target, result) => {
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
        self.publish_if_due().await
    }

    /// Handles the result of a lookup.
    fn looked_up(&mut self, name: &str, found: std::io::Result<Resolved>) {
        let (found, error) = found.map_or_else(|error| (None, Some(error)), |found| (Some(found), None));
        let now = self.now();
        let names = &mut self.state.names;
        let Some(mut event) = names.handle_answer(name, found, now) else { return };
        let host = BackendHost::Name(name.into());
        if let NameEvent::Failed { has_addresses } = &mut event {
            // Only the source has the addresses from before a restart.
            *has_addresses |= self.state.sources.status(&host).endpoints.is_some();
        }
        // Without an error, the response contained no address.
        let reason = error.map_or_else(|| "no address".to_owned(), |error| error.to_string());
        log::name(event, name, names, &reason);
        let report = match event {
            NameEvent::Failed { .. } => SourceReport::failed(&reason),
            NameEvent::Moved | NameEvent::Recovered => SourceReport::found(
                names.addresses(name).iter().map(|address| SocketAddr::new(*address, 0).into()).collect(),
            ),
        };
        self.state.sources.handle_report(&host, report, now);
    }
}

/// The maximum number of reports that are handled before other events.
const REPORTS_AT_ONCE_MAX: usize = 256;
/// The maximum number of pools that are updated one by one, instead of rebuilding all.
const FOLLOWED_POOLS_MAX: usize = 512;
/// How long new documents wait for the endpoints of services that no earlier one has named.
const FIRST_LIST_WAIT_MAX: Duration = Duration::from_secs(1);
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
