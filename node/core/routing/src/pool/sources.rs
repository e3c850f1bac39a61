//! The endpoints that DNS names and services currently stand for. Every kind of discovery reports here.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_base::shares::{Lane, ShareLimits, Shares, payers};
use graticule_node_policy::policy::{BackendHost, Policy, Pool, Registry, Service};

use super::owner::{Owner, Payer};

/// The sources of one region's backends, with their last known endpoints.
#[derive(Debug, Clone)]
pub struct Sources {
    by_host: BTreeMap<BackendHost, Arc<SourceStatus>>,
    /// The services that registries are queried for.
    followed: BTreeMap<Arc<Service>, Lane<Payer>>,
    shares: Shares<Payer>,
    /// Those of them without a report.
    pending: BTreeSet<Arc<Service>>,
    /// The sources that differ from what the pools were built with.
    changed: BTreeSet<BackendHost>,
}

/// The last endpoints that DNS has returned, by the names of their sources, such as `dns:api.internal`.
pub type DnsEndpoints = BTreeMap<String, Arc<[Endpoint]>>;

/// A server that a source has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Endpoint {
    /// Endpoints with a higher number are used only if all with a lower one fail.
    pub priority: u16,
    /// Its port is 0 for a DNS name, whose port is in the document.
    pub address: SocketAddr,
    /// Its share, relative to the others of the source.
    pub weight: u32,
}

/// The result of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SourceReport {
    /// The current endpoints, which may be none; `None` keeps the last known ones.
    pub endpoints: Option<Vec<Endpoint>>,
    pub error: Option<Arc<str>>,
    /// Whether all endpoints are shutting down.
    pub is_ending: bool,
}

/// What discovery has found for a service.
pub type ServiceReport = (Arc<Service>, SourceReport);

/// A change of the services that registries are queried for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServiceChange {
    Added(Arc<Service>, Payer),
    Removed(Arc<Service>),
}

/// What operators see of a source. It is displayed as the source's name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SourceStatus {
    pub host: BackendHost,
    pub state: SourceState,
    /// The number of endpoints; `None` until they have been listed once.
    pub endpoints: Option<usize>,
    /// The endpoints: sorted, with priorities that begin at 0.
    pub(super) listed: Arc<[Endpoint]>,
    /// It remains after a recovery.
    pub last_error: Option<Arc<str>>,
    /// Whether it has ever had endpoints.
    pub(super) was_populated: bool,
    /// Whether all its endpoints are shutting down.
    pub(super) is_ending: bool,
    /// Since when it is pending or failing.
    stale_since: Option<Moment>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum SourceState {
    /// Its first query has not ended.
    Pending,
    Current,
    /// Its last query has found an error.
    Failing,
}

impl Default for Sources {
    fn default() -> Self {
        Self {
            by_host: BTreeMap::new(),
            followed: BTreeMap::new(),
            shares: Shares::new(ShareLimits { permits: Self::SERVICES_MAX, reserved: 0 }),
            pending: BTreeSet::new(),
            changed: BTreeSet::new(),
        }
    }
}

impl Sources {
    /// The maximum number of services that a node follows. One tenant alone gets half of them.
    pub const SERVICES_MAX: usize = 20_000;

    /// Adds the sources of a policy that is about to be adopted.
    pub fn expect(
        &mut self,
        policy: &Policy,
        region: Option<RegionIndex>,
        now: Moment,
    ) -> Vec<ServiceChange> {
        let mut changes = Vec::new();
        for (host, payer) in payers(hosts(policy, region)) {
            if !self.by_host.contains_key(host) {
                self.by_host.insert(host.clone(), Arc::new(SourceStatus::pending(host, Some(now))));
            }
            let Some(service) = host.service().filter(|service| !self.followed.contains_key(*service)) else {
                continue;
            };
            let lane = Lane::of(payer.clone());
            if self.shares.try_take(&lane) {
                self.followed.insert(Arc::clone(service), lane);
                self.pending.insert(Arc::clone(service));
                changes.push(ServiceChange::Added(Arc::clone(service), payer));
            } else {
                let error = format!(
                    "a node follows at most {} services, and for one tenant no more than remain free; remove others \
                     from this region",
                    Self::SERVICES_MAX
                );
                self.handle_report(host, SourceReport::unusable(&error), now);
            }
        }
        changes
    }

    /// Replaces the sources by those of `policy`. Those that remain keep their state.
    pub fn adopt(&mut self, policy: &Policy, region: Option<RegionIndex>, now: Moment) -> Vec<ServiceChange> {
        let required: BTreeSet<_> = hosts(policy, region).map(|(_, host)| host).collect();
        let mut changes = Vec::new();
        for (host, _) in self.by_host.extract_if(.., |host, _| !required.contains(host)) {
            if let BackendHost::Service(service) = host
                && let Some(lane) = self.followed.remove(&service)
            {
                self.shares.release(&lane);
                self.pending.remove(&service);
                changes.push(ServiceChange::Removed(service));
            }
        }
        if !required.is_empty() {
            changes.extend(self.expect(policy, region, now));
        }
        changes
    }

    /// Applies the result of a query. Returns the previous status if anything has changed. Removed sources are ignored.
    pub fn handle_report(
        &mut self,
        host: &BackendHost,
        report: SourceReport,
        now: Moment,
    ) -> Option<Arc<SourceStatus>> {
        let source = self.by_host.get_mut(host)?;
        if let Some(service) = host.service() {
            self.pending.remove(service);
        }
        let mut status = SourceStatus::clone(source);
        if let Some(endpoints) = report.endpoints {
            status.set_endpoints(endpoints);
            status.is_ending = report.is_ending;
        }
        if report.error.is_some() {
            status.state = SourceState::Failing;
            status.stale_since.get_or_insert(now);
            status.last_error = report.error;
        } else {
            status.state = SourceState::Current;
            status.stale_since = None;
        }
        if status == **source {
            return None;
        }
        self.changed.insert(host.clone());
        Some(std::mem::replace(source, Arc::new(status)))
    }

    /// Gives the sources that have never been listed their endpoints from before a restart. They stay pending or failing.
    pub fn restore(&mut self, saved: &DnsEndpoints) {
        for (host, source) in self.by_host.iter_mut().filter(|(_, source)| source.endpoints.is_none()) {
            if let Some(endpoints) = saved.get(&source.to_string()) {
                Arc::make_mut(source).set_endpoints(endpoints.to_vec());
                self.changed.insert(host.clone());
            }
        }
    }

    /// Returns whether the first query of any service has not ended.
    pub fn has_pending_services(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Returns the sources that have changed since [`take_changed`](Self::take_changed).
    pub fn changed(&self) -> &BTreeSet<BackendHost> {
        &self.changed
    }

    pub fn take_changed(&mut self) -> BTreeSet<BackendHost> {
        std::mem::take(&mut self.changed)
    }

    pub(super) fn endpoints(&self, host: &BackendHost) -> &[Endpoint] {
        self.by_host.get(host).map_or(&[], |source| &source.listed)
    }

    /// Returns the status of a source. An unknown one is pending.
    pub fn status(&self, host: &BackendHost) -> Arc<SourceStatus> {
        self.by_host.get(host).map_or_else(|| Arc::new(SourceStatus::pending(host, None)), Arc::clone)
    }
}

/// Returns the backends of a pool that are no addresses.
pub(super) fn hosts_of(pool: &Pool) -> impl Iterator<Item = &BackendHost> {
    pool.backends.iter().map(|backend| &backend.host).filter(|host| !matches!(host, BackendHost::Address(_)))
}

fn hosts(policy: &Policy, region: Option<RegionIndex>) -> impl Iterator<Item = (Payer, &BackendHost)> {
    let pools = region.into_iter().flat_map(|region| Owner::pools(policy, region));
    pools.flat_map(move |(owner, pool)| hosts_of(pool).map(move |host| (owner.payer(policy), host)))
}

fn normalized(mut endpoints: Vec<Endpoint>) -> Vec<Endpoint> {
    endpoints.sort_unstable();
    endpoints.dedup_by_key(|endpoint| endpoint.address);
    endpoints.truncate(Pool::BACKENDS_MAX);
    let lowest = endpoints.first().map_or(0, |endpoint| endpoint.priority);
    for endpoint in &mut endpoints {
        endpoint.priority -= lowest;
    }
    endpoints
}

impl From<SocketAddr> for Endpoint {
    fn from(address: SocketAddr) -> Self {
        Self { priority: 0, address, weight: 1 }
    }
}

impl SourceReport {
    pub fn found(endpoints: Vec<Endpoint>) -> Self {
        Self { endpoints: Some(endpoints), ..Self::default() }
    }

    /// Reports a failure, which keeps the last endpoints. The text may come from a registry, so it is shortened and
    /// limited to printable ASCII.
    pub fn failed(error: &str) -> Self {
        let printable = error.trim().chars().map(|char| if char.is_ascii_graphic() { char } else { ' ' });
        Self { error: Some(printable.take(ERROR_BYTES_MAX).collect::<String>().into()), ..Self::default() }
    }

    /// Reports a mistake because of which the source certainly has no endpoints.
    pub fn unusable(error: &str) -> Self {
        Self { endpoints: Some(Vec::new()), ..Self::failed(error) }
    }
}

impl SourceStatus {
    fn pending(host: &BackendHost, stale_since: Option<Moment>) -> Self {
        Self {
            host: host.clone(),
            state: SourceState::Pending,
            endpoints: None,
            listed: Arc::default(),
            last_error: None,
            was_populated: false,
            is_ending: false,
            stale_since,
        }
    }

    fn set_endpoints(&mut self, endpoints: Vec<Endpoint>) {
        self.listed = normalized(endpoints).into();
        self.endpoints = Some(self.listed.len());
        self.was_populated |= !self.listed.is_empty();
    }

    /// Returns whether it is a DNS name, or a service with SRV records.
    pub(super) fn is_of_dns(&self) -> bool {
        self.host.service().is_none_or(|service| service.registry == Registry::Srv)
    }

    /// Returns `dns`, or the label of its registry.
    pub fn kind(&self) -> &'static str {
        self.host.service().map_or("dns", |service| service.registry.into_str())
    }

    /// Returns for how long its endpoints may have been outdated; zero while it is current.
    pub fn age(&self, now: Moment) -> Duration {
        self.stale_since.map_or(Duration::ZERO, |since| now.since(since))
    }

    /// Returns whether it is a service without endpoints, which its registry has not confirmed.
    pub(super) fn lacks_endpoints(&self) -> bool {
        self.host.service().is_some() && self.state != SourceState::Current && self.endpoints <= Some(0)
    }

    pub(super) fn awaits_registry(&self) -> bool {
        self.host.service().is_some() && self.endpoints.is_none()
    }
}

impl fmt::Display for SourceStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.host {
            BackendHost::Address(address) => address.fmt(f),
            BackendHost::Name(name) => write!(f, "dns:{name}"),
            BackendHost::Service(service) => service.fmt(f),
        }
    }
}

impl SourceState {
    pub const ALL: [Self; 3] = [Self::Pending, Self::Current, Self::Failing];
}

const ERROR_BYTES_MAX: usize = 400;
