//! Schedules health checks and tracks their results.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_base::shares::{Lane, ShareLimits, payers};
use graticule_node_base::tls_alert::TlsAlert;
use graticule_node_base::turns::Turns;
use graticule_node_policy::policy::{CheckKind, HealthCheck};

use super::health::HealthStatus;
use super::owner::Payer;
use super::plan::PlannedPool;
use super::{CheckTarget, Health, Plan, Transition};

/// The health checks of one region's backends, with their schedule, rate limit and results.
///
/// In every window of `w` seconds, at most `w` x [`CHECKS_PER_SECOND_MAX`](Self::CHECKS_PER_SECOND_MAX)
/// checks start, plus [`CHECKS_BURST_MAX`](Self::CHECKS_BURST_MAX). If there are too many targets for
/// their intervals, tenants take turns, and the targets of each are checked in the order in which they became
/// due: less often, but each of them eventually.
#[derive(Debug, Clone)]
pub struct Checks {
    plan: Plan,
    /// Indexed by position in the plan.
    healths: Vec<Health>,
    /// Indexed by position in the plan.
    payers: Vec<Payer>,
    /// The position of every target that is not being checked.
    turns: Turns<Payer, usize>,
    /// The targets that are being checked, including removed ones.
    running: BTreeMap<Arc<CheckTarget>, Lane<Payer>>,
    /// When the last check would have started if all had been started at exactly the maximum rate.
    paced: Moment,
}

/// Why a check failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckFailure {
    /// No connection could be made.
    Unreachable,
    /// There was no response in time.
    TimedOut,
    /// The connection broke, or the response was malformed.
    Broken,
    /// The server has no trusted certificate for the name that the pool specifies.
    Untrusted,
    /// The server ended the connection with this alert.
    Alert(TlsAlert),
    /// The response had this status.
    Status(u16),
    /// A gRPC check did not return `SERVING`, but this gRPC status, or another health status if `None`.
    Grpc(Option<u32>),
}

impl Default for Checks {
    fn default() -> Self {
        Self {
            plan: Plan::default(),
            healths: Vec::new(),
            payers: Vec::new(),
            turns: Turns::new(Self::IN_FLIGHT),
            running: BTreeMap::new(),
            paced: Moment::default(),
        }
    }
}

impl Checks {
    /// The checks in progress, each of which has a connection. One tenant alone gets 384.
    pub const IN_FLIGHT: ShareLimits = ShareLimits { permits: 1_024, reserved: 256 };

    /// Maximum number of checks that start per second, in the long run. One with TLS counts as five, because its handshake
    /// takes that much longer on the control runtime.
    pub const CHECKS_PER_SECOND_MAX: u32 = 5_000;

    /// Maximum number of checks that start at once after a pause.
    pub const CHECKS_BURST_MAX: u32 = 100;

    /// Replaces the plan. Targets in both plans keep their health and schedule. If only intervals or
    /// thresholds of a check have changed, the new target inherits the health of the old one. All others
    /// start as unknown. The targets of the first plan are checked within a second, and those that are
    /// added later immediately.
    pub fn adopt(&mut self, plan: Plan, now: Moment) {
        self.healths = plan.targets().iter().map(|target| self.inherited(target, now)).collect();
        let needs = plan.pools().iter().flat_map(|pool| {
            pool.members.iter().filter_map(move |member| Some((&pool.payer, member.target?)))
        });
        self.payers = payers(needs).into_values().cloned().collect();
        self.plan = plan;
        self.turns.clear();
        (0..self.healths.len()).for_each(|position| self.schedule(position));
    }

    /// Replaces the members of one pool of the plan. New targets are checked immediately.
    pub(super) fn replace(&mut self, at: usize, pool: PlannedPool, check: Option<&HealthCheck>, now: Moment) {
        let payer = pool.payer.clone();
        let changes = self.plan.replace(at, pool, check);
        self.healths.resize(self.plan.targets().len(), Health::new(now));
        self.payers.resize(self.plan.targets().len(), None);
        for position in changes.removed {
            self.unschedule(position);
        }
        for position in changes.added {
            self.healths[position] = Health::new(now);
            self.payers[position].clone_from(&payer);
            self.schedule(position);
        }
    }

    /// Returns when [`poll_check`](Self::poll_check) has the next check; `None` if none can start before another has
    /// ended.
    pub fn poll_timeout(&self) -> Option<Moment> {
        Some(self.turns.poll_timeout()?.max(self.paced - Self::BURST))
    }

    /// Returns the next check to start now. Pass its result to [`handle_result`](Self::handle_result).
    pub fn poll_check(&mut self, now: Moment) -> Option<Arc<CheckTarget>> {
        if self.poll_timeout()? > now {
            return None;
        }
        let (lane, position) = self.turns.pop(now)?;
        let target = &self.plan.targets()[position];
        self.paced =
            self.paced.max(now) + if target.check.tls.is_some() { 5 * Self::PACE } else { Self::PACE };
        self.running.insert(Arc::clone(target), lane);
        self.healths[position].handle_start(&target.check, now);
        Some(Arc::clone(target))
    }

    /// Returns whether `result` is the first one of `target`, or makes it healthy or unhealthy.
    pub(super) fn changes_health(&self, target: &CheckTarget, result: Result<(), CheckFailure>) -> bool {
        let health = self.plan.position(target).and_then(|position| self.healths.get(position).copied());
        health.is_some_and(|mut health| {
            health.health_status() == HealthStatus::Unknown
                || health.handle_result(&target.check, result.is_ok()).is_some()
        })
    }

    /// Handles the result of a check. Returns whether the target has failed or recovered. Removed
    /// targets are ignored.
    pub fn handle_result(
        &mut self,
        target: &CheckTarget,
        result: Result<(), CheckFailure>,
    ) -> Option<Transition> {
        if let Some(lane) = self.running.remove(target) {
            self.turns.finish(&lane);
        }
        let position = self.plan.position(target)?;
        self.unschedule(position);
        let transition = self.healths[position].handle_result(&target.check, result.is_ok());
        self.schedule(position);
        transition
    }

    /// Returns the current plan.
    pub fn plan(&self) -> &Plan {
        &self.plan
    }

    /// Returns the health of the target at a position of the plan.
    pub(super) fn health_status(&self, position: usize) -> HealthStatus {
        self.healths.get(position).map_or(HealthStatus::Unknown, Health::health_status)
    }

    /// Queues the next check of a target. One that was removed and added again during its check waits for the result.
    fn schedule(&mut self, position: usize) {
        if let Some(due) = self.healths[position].poll_timeout()
            && !self.running.contains_key(&self.plan.targets()[position])
        {
            self.turns.push(&self.lane(position), due, position);
        }
    }

    fn unschedule(&mut self, position: usize) {
        if let Some(due) = self.healths[position].poll_timeout() {
            self.turns.remove(&self.lane(position), due, position);
        }
    }

    fn lane(&self, position: usize) -> Lane<Payer> {
        Lane { tenant: self.payers[position].clone(), is_failing: !self.healths[position].is_healthy() }
    }

    fn inherited(&self, target: &CheckTarget, now: Moment) -> Health {
        let health = |position: usize| self.healths.get(position).copied();
        if let Some(health) = self.plan.position(target).and_then(health) {
            return health;
        }
        let first = now + phase(target);
        let asks_the_same = |position: &usize| {
            let known = self.plan.targets().get(*position);
            known.is_some_and(|k| k.check.kind == target.check.kind && k.check.tls == target.check.tls)
        };
        let known = self.plan.positions_at(target.address).find(asks_the_same).and_then(health);
        // An added backend may get no requests before its first check.
        let fresh = || Health::new(if self.plan.targets().is_empty() { first } else { now });
        known.map_or_else(fresh, |health| health.rescheduled(first))
    }

    const PACE: Duration = Duration::from_nanos(1_000_000_000 / Self::CHECKS_PER_SECOND_MAX as u64);
    const BURST: Duration = Self::PACE.saturating_mul(Self::CHECKS_BURST_MAX - 1);
}

/// Returns the delay before the first check of a new target. It spreads the checks, and is the same in
/// every run.
fn phase(target: &CheckTarget) -> Duration {
    let mut hasher = DefaultHasher::new();
    target.address.hash(&mut hasher);
    match &target.check.kind {
        CheckKind::Http { path, host, .. } => (host, path).hash(&mut hasher),
        CheckKind::Grpc { service, host } => (host, service).hash(&mut hasher),
        CheckKind::Tcp => {}
    }
    let spread = target.check.interval.min(FIRST_CHECK_MAX);
    spread.mul_f64(hasher.finish() as f64 / u64::MAX as f64)
}

impl fmt::Display for CheckFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable => f.write_str("no connection"),
            Self::TimedOut => f.write_str("no answer in time"),
            Self::Broken => f.write_str("connection broken or answer not of the protocol"),
            Self::Untrusted => f.write_str("TLS failed: no trusted certificate for the expected name"),
            Self::Alert(alert) => alert.fmt(f),
            Self::Status(status) => write!(f, "status {status}"),
            Self::Grpc(Some(status)) => write!(f, "gRPC status {status}"),
            Self::Grpc(None) => f.write_str("gRPC health is not SERVING"),
        }
    }
}

/// Maximum delay before the first check of a new target, unless the rate limit adds to it.
const FIRST_CHECK_MAX: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests;
