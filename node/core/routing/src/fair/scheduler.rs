//! Decides which requests of a shared pool start, wait or overflow.
//!
//! This is start-time fair queueing. A request is charged to its tenant's virtual time when it starts, with an
//! estimate that is corrected when its response begins. A free place goes to the waiting tenant with the least
//! virtual time.
//!
//! Two rules bound the harm of a limit that is too low: a tenant within its share starts at once, even above the
//! limit, and a tenant that is alone is bound only by a much higher ceiling.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use graticule_node_atomics::Moment;

use super::flow::Flow;
use super::limit::AdaptiveLimit;
use super::measurement::ObservedCapacity;
use super::round::Start;

/// The queues of one shared pool at one node. `K` identifies a tenant, and `W` is what the caller keeps with a waiting
/// request. Its size depends on the requests in flight, not on the number of tenants.
///
/// Call [`poll_output`](Self::poll_output) after each input until it returns `None`.
#[derive(Debug)]
pub struct Scheduler<K, W> {
    capacity: Capacity,
    adaptive: AdaptiveLimit<K>,
    flows: BTreeMap<K, Flow<W>>,
    /// The tenants that have a queue.
    backlogged: Vec<K>,
    /// Requests in flight, except long polls, in the order of their start.
    running: BTreeMap<Ticket<K>, Running>,
    totals: Totals,
    /// The virtual time of the last request that took a free place.
    virtual_time: f64,
    /// The tenant of the latest request, and when that arrived.
    latest: Option<(K, Moment)>,
    /// When a request of any other tenant last arrived.
    other_tenant_at: Option<Moment>,
    /// Requests that were pushed out of their queue and are not reported yet.
    pushed_out: VecDeque<W>,
    swept_at: Moment,
    delayed: u64,
    overflowed: u64,
}

/// How many requests may wait for the heads of their responses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Capacity {
    /// As many as the response times allow. The ceiling is this number, or twice the limit if that is more. Only long
    /// polls and the first few requests of each tenant exceed it.
    Adaptive(u32),
    /// This many, whoever sends them.
    Fixed(u32),
}

/// A request that needs a place in the pool.
#[derive(Debug, Clone)]
pub struct Arrival<K> {
    /// Unique among the requests of the pool.
    pub id: u64,
    pub tenant: K,
    pub weight: u32,
    pub at: Moment,
}

/// The place of a request that has started. It must be returned with [`Scheduler::handle_end`].
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket<K> {
    started_at: Moment,
    id: u64,
    tenant: K,
}

/// What becomes of a request that has waited.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict<K> {
    Start(Ticket<K>),
    Overflow,
}

/// How a request has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ending {
    /// A backend has begun its response.
    Answered,
    /// It has failed, which may take any time.
    Failed,
    /// Nobody waits for the response any longer. A backend may still work on it.
    Abandoned,
}

/// The state of a shared pool, for operators.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharingStatus<K> {
    pub limit: u32,
    pub is_adaptive: bool,
    pub observed: Option<ObservedCapacity>,
    /// Requests that count towards the limit.
    pub in_flight: u32,
    pub waiting: u32,
    /// Requests so far that had to wait.
    pub delayed: u64,
    /// Requests so far that got no place.
    pub overflowed: u64,
    /// The tenants that were held back in the last ten seconds: at most ten, with the most affected first.
    pub held_back: Vec<HeldBack<K>>,
}

/// A tenant whose requests wait or overflow.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeldBack<K> {
    pub tenant: K,
    pub weight: u32,
    pub in_flight: u32,
    pub waiting: u32,
}

#[derive(Debug)]
struct Running {
    /// The seconds that were charged at the start.
    estimate: f64,
    /// `None` if it is not measured.
    start: Option<Start>,
}

/// Sums over all flows.
#[derive(Debug, Default)]
struct Totals {
    load: u32,
    long_polls: u32,
    waiting: usize,
    competing_weight: u64,
}

impl<K: Clone> Arrival<K> {
    /// Returns the ticket that the request has if it starts without waiting.
    pub fn ticket(&self) -> Ticket<K> {
        Ticket { started_at: self.at, id: self.id, tenant: self.tenant.clone() }
    }
}

impl<K: Ord + Clone, W> Scheduler<K, W> {
    pub fn new(capacity: Capacity) -> Self {
        Self {
            capacity,
            adaptive: AdaptiveLimit::new(),
            flows: BTreeMap::new(),
            backlogged: Vec::new(),
            running: BTreeMap::new(),
            totals: Totals::default(),
            virtual_time: 0.0,
            latest: None,
            other_tenant_at: None,
            pushed_out: VecDeque::new(),
            swept_at: Moment::default(),
            delayed: 0,
            overflowed: 0,
        }
    }

    pub fn set_capacity(&mut self, capacity: Capacity) {
        self.capacity = capacity;
    }

    /// Starts a request if it does not have to wait. Otherwise, pass it to [`enqueue`](Self::enqueue).
    pub fn try_start(&mut self, arrival: &Arrival<K>) -> Option<Ticket<K>> {
        self.register(arrival);
        if self.is_full_for(&arrival.tenant) {
            return None;
        }
        let has_place = self.totals.waiting == 0 && self.is_below_limit(arrival.at);
        (has_place || self.is_within_share(&arrival.tenant)).then(|| self.start(arrival.ticket(), has_place))
    }

    /// Counts a request that has started with [`Arrival::ticket`], because there was [`room`](Self::room).
    pub fn handle_started(&mut self, arrival: &Arrival<K>) {
        self.register(arrival);
        self.start(arrival.ticket(), self.totals.waiting == 0);
    }

    /// Queues a request that could not start. If too many wait, the longest queue loses its last request, which may
    /// be this one. `wall` is the time since the Unix epoch.
    pub fn enqueue(&mut self, arrival: &Arrival<K>, waiter: W, wall: Duration) {
        if self.is_contended(arrival.at) {
            self.adaptive.handle_held_back(&arrival.tenant, wall, arrival.at);
        }
        let own_backlog = self.update(&arrival.tenant, |flow| {
            flow.note_held_back(arrival.at);
            flow.backlog(1)
        });
        if self.totals.waiting >= self.waiting_max() {
            self.overflowed += 1;
            let longest = self.backlogged_with_least(|flow| -flow.backlog(0));
            let Some((longest, _)) = longest.filter(|(_, least)| -least > own_backlog) else {
                return self.pushed_out.push_back(waiter);
            };
            let last = self.update(&longest, |flow| flow.queue.pop_back());
            self.pushed_out.extend(last.map(|(_, waiter)| waiter));
        }
        self.delayed += 1;
        self.update(&arrival.tenant, |flow| flow.queue.push_back((arrival.id, waiter)));
    }

    /// Removes a request from its queue, if it is still there. It counts as an overflow if it `has_timed_out`.
    pub fn cancel(&mut self, tenant: &K, id: u64, has_timed_out: bool) {
        let position =
            self.flows.get(tenant).and_then(|flow| flow.queue.iter().position(|(of, _)| *of == id));
        if let Some(position) = position {
            self.update(tenant, |flow| flow.queue.remove(position));
            self.overflowed += u64::from(has_timed_out);
        }
    }

    /// Frees the place of a request, and charges its tenant for the time since its start.
    pub fn handle_end(&mut self, ticket: &Ticket<K>, ending: Ending, now: Moment) {
        self.handle_end_after_upload(ticket, ending, Duration::ZERO, now);
    }

    /// Like [`handle_end`](Self::handle_end), for a request whose client was awaited for `upload`. That time is
    /// charged, but is no part of the response time. If it exceeds the request's time, nothing is measured.
    pub fn handle_end_after_upload(
        &mut self,
        ticket: &Ticket<K>,
        ending: Ending,
        upload: Duration,
        now: Moment,
    ) {
        let virtual_time = self.virtual_time;
        let debt_max = self.usual_wait_max().as_secs_f64();
        if let Some(Running { estimate, start }) = self.running.remove(ticket) {
            let elapsed = now.since(ticket.started_at);
            // The time until a client gives up is a lower bound, which matters only if it is long.
            let sample = elapsed.checked_sub(upload).filter(|latency| {
                ending == Ending::Answered
                    || ending == Ending::Abandoned && *latency > self.adaptive.response_time() * 2
            });
            if let Some(start) = start {
                self.adaptive.handle_end(&ticket.tenant, start, sample);
            }
            let seconds_min = if ending == Ending::Abandoned { estimate } else { COST_SECONDS_MIN };
            self.update(&ticket.tenant, |flow| {
                flow.running -= 1;
                if estimate > 0.0 {
                    flow.settle(estimate, elapsed.as_secs_f64().max(seconds_min));
                    // A flood that was alone is charged for its time in the backends' queue, and would repay that
                    // for minutes.
                    flow.forgive_beyond(virtual_time + debt_max);
                }
            });
            if ending == Ending::Answered {
                // Requests that a much later one has overtaken are not in a queue of the backends.
                self.recognise_long_polls(self.adaptive.long_poll_lead(elapsed), ticket.started_at);
            }
        } else {
            self.update(&ticket.tenant, |flow| flow.long_polls = flow.long_polls.saturating_sub(1));
        }
        // What a tenant was charged matters only while others wait.
        let is_spent = |flow: &Flow<W>| flow.is_idle() && !flow.is_held_back(now);
        if self.totals.waiting == 0 && self.flows.get(&ticket.tenant).is_some_and(is_spent) {
            self.flows.remove(&ticket.tenant);
        }
        self.advance(now);
    }

    /// Returns the next request that has stopped waiting.
    pub fn poll_output(&mut self, now: Moment) -> Option<(W, Verdict<K>)> {
        if let Some(waiter) = self.pushed_out.pop_front() {
            return Some((waiter, Verdict::Overflow));
        }
        let (tenant, _) = self.backlogged_with_least(|flow| flow.virtual_time)?;
        let has_place = self.is_below_limit(now);
        if self.is_full_for(&tenant) || !has_place && !self.is_owed_place(&tenant) {
            return None;
        }
        let (id, waiter) = self.update(&tenant, |flow| flow.queue.pop_front())?;
        Some((waiter, Verdict::Start(self.start(Ticket { started_at: now, id, tenant }, has_place))))
    }

    /// Returns how many requests may start without asking. A fixed limit is exact, so it has no such room.
    pub fn room(&self) -> u32 {
        match self.capacity {
            Capacity::Adaptive(_) if self.totals.waiting == 0 => {
                self.limit().saturating_sub(self.totals.load) / 2
            }
            _ => 0,
        }
    }

    /// Returns whether no request counts towards the limit or waits.
    pub fn is_idle(&self) -> bool {
        self.totals.load == 0 && self.totals.waiting == 0
    }

    /// Returns how long a request may wait.
    pub fn wait_max(&self) -> Duration {
        if self.may_have_room() { WAIT_MAX_LONGEST } else { self.usual_wait_max() }
    }

    fn usual_wait_max(&self) -> Duration {
        (self.adaptive.response_time() * WAIT_RESPONSES_MAX).clamp(WAIT_MAX_SHORTEST, WAIT_MAX_LONGEST)
    }

    pub fn status(&self, now: Moment) -> SharingStatus<K> {
        let mut held_back: Vec<_> = self.flows.iter().filter(|(_, flow)| flow.is_held_back(now)).collect();
        held_back.sort_by_key(|(_, flow)| std::cmp::Reverse(flow.held_back));
        let report = |(tenant, flow): (&K, &Flow<W>)| HeldBack {
            tenant: tenant.clone(),
            weight: flow.weight,
            in_flight: flow.load(),
            waiting: flow.queue.len() as u32,
        };
        SharingStatus {
            limit: self.limit(),
            is_adaptive: matches!(self.capacity, Capacity::Adaptive(_)),
            observed: self.adaptive.observed,
            in_flight: self.totals.load,
            waiting: self.totals.waiting as u32,
            delayed: self.delayed,
            overflowed: self.overflowed,
            held_back: held_back.into_iter().take(REPORTED_TENANTS_MAX).map(report).collect(),
        }
    }

    /// Returns how many requests may wait. A fast pool serves more than the usual number long before they time out.
    fn waiting_max(&self) -> usize {
        if self.may_have_room() {
            return UNCONFIRMED_WAITING_MAX;
        }
        let served =
            (QUEUE_TIME * self.limit()).as_micros().checked_div(self.adaptive.response_time().as_micros());
        served.unwrap_or(0).clamp(WAITING_MAX as u128, FAST_POOL_WAITING_MAX as u128) as usize
    }

    /// Returns whether requests wait for a limit that may be too low, and are therefore refused as late as possible.
    fn may_have_room(&self) -> bool {
        matches!(self.capacity, Capacity::Adaptive(_)) && !self.adaptive.is_confirmed()
    }

    fn limit(&self) -> u32 {
        match self.capacity {
            Capacity::Adaptive(_) => self.adaptive.get(),
            Capacity::Fixed(requests_max) => requests_max,
        }
    }

    /// Returns whether no request of the tenant may start, not even within its share.
    fn is_full_for(&self, tenant: &K) -> bool {
        match self.capacity {
            // A few places are always available, or one tenant's stalled requests would shut out all others.
            Capacity::Adaptive(ceiling_min) => {
                self.totals.load >= ceiling_min.max(self.limit().saturating_mul(2))
                    && self.flows.get(tenant).is_some_and(|flow| flow.load() >= RESERVED_REQUESTS)
            }
            Capacity::Fixed(requests_max) => {
                self.running.len() as u32 + self.totals.long_polls >= requests_max
            }
        }
    }

    fn is_below_limit(&self, now: Moment) -> bool {
        let applies = self.is_contended(now) || self.adaptive.is_on_trial();
        self.totals.load < self.limit() || !applies
    }

    fn is_contended(&self, now: Moment) -> bool {
        self.other_tenant_at.is_some_and(|at| now.since(at) < NEIGHBOUR_MEMORY)
    }

    /// Returns whether the tenant uses less than its share of the limit, both now and recently.
    fn is_within_share(&self, tenant: &K) -> bool {
        let Some(flow) = self.flows.get(tenant) else { return true };
        let share = self.share(flow).max(SHARE_REQUESTS_MIN);
        let requests_ahead = (flow.virtual_time - self.virtual_time) * f64::from(flow.weight) / flow.cost;
        flow.may_renew_long_poll()
            || flow.queue.is_empty()
                && f64::from(flow.load()) < share
                && requests_ahead < share + BURST_REQUESTS
    }

    /// Returns whether the tenant that is next in line starts above the limit, because others exceed their shares.
    fn is_owed_place(&self, tenant: &K) -> bool {
        self.flows.get(tenant).is_some_and(|flow| f64::from(flow.load() + 1) <= self.share(flow).max(1.0))
    }

    fn share(&self, flow: &Flow<W>) -> f64 {
        let weight = f64::from(flow.weight);
        let others = (self.totals.competing_weight - flow.competing_weight()) as f64;
        // While the requests of a flood drain, everybody's take long, and need more places.
        f64::from(self.limit().max(self.totals.load / 2)) * weight / (weight + others)
    }

    fn register(&mut self, arrival: &Arrival<K>) {
        self.advance(arrival.at);
        match &mut self.latest {
            Some((tenant, at)) if *tenant == arrival.tenant => *at = arrival.at,
            latest => {
                self.other_tenant_at = latest.replace((arrival.tenant.clone(), arrival.at)).map(|(_, at)| at);
            }
        }
        let virtual_time = self.virtual_time;
        self.update(&arrival.tenant, |flow| {
            flow.weight = arrival.weight.max(1);
            // A tenant saves nothing up while it does not wait.
            if flow.queue.is_empty() {
                flow.virtual_time = flow.virtual_time.max(virtual_time);
            }
        });
    }

    /// Starts a request. Only one that `takes_free_place` advances the virtual clock.
    fn start(&mut self, ticket: Ticket<K>, takes_free_place: bool) -> Ticket<K> {
        let (virtual_time, estimate) = self.update(&ticket.tenant, |flow| {
            let before = flow.virtual_time;
            let estimate = if flow.may_renew_long_poll() { 0.0 } else { flow.cost };
            flow.advance(estimate);
            flow.running += 1;
            (before, estimate)
        });
        if takes_free_place {
            self.virtual_time = self.virtual_time.max(virtual_time);
        }
        // A round would have to wait until a long poll is recognised.
        let is_measured = estimate > 0.0;
        let start = is_measured
            .then(|| self.adaptive.handle_start(&ticket.tenant, self.totals.load, ticket.started_at));
        self.running.insert(ticket.clone(), Running { estimate, start });
        ticket
    }

    fn advance(&mut self, now: Moment) {
        let may_have_had_room = self.may_have_room();
        self.adaptive.advance(self.is_contended(now), self.totals.waiting > 0, now);
        if may_have_had_room && !self.may_have_room() && self.totals.waiting > self.waiting_max() {
            self.shorten_queues();
        }
        if now.since(self.swept_at) >= SWEEP_INTERVAL {
            self.swept_at = now;
            self.recognise_long_polls(RESPONSE_TIME_MAX, now);
            let owed_from = if self.totals.waiting == 0 { f64::INFINITY } else { self.virtual_time };
            // Beyond this number, the debts and reports of idle tenants are forgotten, except for those most affected.
            let is_crowded = self.flows.len() > FLOWS_MAX;
            self.flows.retain(|_, flow| {
                let is_remembered = if is_crowded {
                    flow.is_held_back(now) && flow.held_back > CROWDED_HELD_BACK_MAX
                } else {
                    flow.is_held_back(now) || flow.virtual_time > owed_from
                };
                !flow.is_idle() || is_remembered
            });
        }
    }

    /// Cuts the queues that have grown while the backends might have had room, to equal parts of what may wait.
    fn shorten_queues(&mut self) {
        let length_max = (self.waiting_max() / self.backlogged.len()).max(1);
        for tenant in self.backlogged.clone() {
            let excess = self.update(&tenant, |flow| flow.queue.split_off(length_max.min(flow.queue.len())));
            self.overflowed += excess.len() as u64;
            self.pushed_out.extend(excess.into_iter().map(|(_, waiter)| waiter));
        }
    }

    /// Stops counting the requests that have started at least `lead` before `moment`.
    fn recognise_long_polls(&mut self, lead: Duration, moment: Moment) {
        while let Some(oldest) = self.running.first_entry()
            && moment.since(oldest.key().started_at) >= lead
        {
            let (ticket, Running { estimate, start }) = oldest.remove_entry();
            if let Some(start) = start {
                self.adaptive.handle_end(&ticket.tenant, start, None);
            }
            self.update(&ticket.tenant, |flow| {
                flow.running -= 1;
                flow.long_polls += 1;
                if estimate > 0.0 {
                    flow.settle(estimate, lead.as_secs_f64());
                }
            });
        }
    }

    /// Returns the waiting tenant with the least value, and that value.
    fn backlogged_with_least(&self, value: impl Fn(&Flow<W>) -> f64) -> Option<(K, f64)> {
        let values =
            self.backlogged.iter().filter_map(|tenant| Some((tenant, value(self.flows.get(tenant)?))));
        values.min_by(|one, other| one.1.total_cmp(&other.1)).map(|(tenant, value)| (tenant.clone(), value))
    }

    /// Changes a tenant's flow, which is created if necessary, and keeps the totals in step.
    fn update<T>(&mut self, tenant: &K, change: impl FnOnce(&mut Flow<W>) -> T) -> T {
        let flow = match self.flows.get_mut(tenant) {
            Some(flow) => flow,
            None => self.flows.entry(tenant.clone()).or_insert_with(|| {
                Flow::new(self.adaptive.response_time().as_secs_f64().max(COST_SECONDS_MIN))
            }),
        };
        let was_backlogged = !flow.queue.is_empty();
        self.totals.subtract(flow);
        let result = change(flow);
        self.totals.add(flow);
        match (was_backlogged, !flow.queue.is_empty()) {
            (false, true) => self.backlogged.push(tenant.clone()),
            (true, false) => self.backlogged.retain(|other| other != tenant),
            _ => {}
        }
        result
    }
}

impl Totals {
    fn add<W>(&mut self, flow: &Flow<W>) {
        self.load += flow.load();
        self.long_polls += flow.long_polls;
        self.waiting += flow.queue.len();
        self.competing_weight += flow.competing_weight();
    }

    fn subtract<W>(&mut self, flow: &Flow<W>) {
        self.load -= flow.load();
        self.long_polls -= flow.long_polls;
        self.waiting -= flow.queue.len();
        self.competing_weight -= flow.competing_weight();
    }
}

/// The most requests that wait for one pool at one node, unless it serves more in half a second.
pub const WAITING_MAX: usize = 512;
const QUEUE_TIME: Duration = Duration::from_millis(500);
const FAST_POOL_WAITING_MAX: usize = 2_048;
/// The same until the backends are known to be full. Waiting requests hold request slots, so many more would make
/// the node count as overloaded for all tenants.
const UNCONFIRMED_WAITING_MAX: usize = 4_096;
/// How long a request may wait: this many mean response times, within these bounds.
const WAIT_RESPONSES_MAX: u32 = 8;
const WAIT_MAX_SHORTEST: Duration = Duration::from_secs(2);
const WAIT_MAX_LONGEST: Duration = Duration::from_secs(10);
/// A tenant is alone if no other has sent a request for this long.
const NEIGHBOUR_MEMORY: Duration = Duration::from_mins(1);
/// The smallest share, however many tenants compete.
const SHARE_REQUESTS_MIN: f64 = 4.0;
/// How many requests a tenant may have even in a pool that is at its ceiling.
const RESERVED_REQUESTS: u32 = 3;
/// By how many requests a tenant may be ahead of its share without waiting.
const BURST_REQUESTS: f64 = 4.0;
/// After this time, a request is a long poll even if none has overtaken it.
const RESPONSE_TIME_MAX: Duration = Duration::from_secs(10);
const COST_SECONDS_MIN: f64 = 0.000_1;
const SWEEP_INTERVAL: Duration = Duration::from_millis(250);
/// From this many flows on, a sweep removes idle ones that had at most so many requests held back.
const FLOWS_MAX: usize = 4_096;
const CROWDED_HELD_BACK_MAX: u64 = 16;
const REPORTED_TENANTS_MAX: usize = 10;

#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;
