//! One tenant's use of a shared pool: its requests in flight, its queue, and the backend time it was charged.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

/// The state of a tenant that uses the pool. `W` is what the caller keeps with a waiting request.
#[derive(Debug)]
pub(super) struct Flow<W> {
    pub(super) weight: u32,
    /// The backend time that the tenant was charged, in seconds per unit of weight, on the scheduler's virtual clock.
    pub(super) virtual_time: f64,
    /// The estimates, in seconds, that are charged and not yet settled.
    advances: f64,
    /// The mean backend time of its requests, in seconds.
    pub(super) cost: f64,
    /// Requests in flight, except long polls.
    pub(super) running: u32,
    pub(super) long_polls: u32,
    /// Waiting requests with their ids, the oldest first.
    pub(super) queue: VecDeque<(u64, W)>,
    /// When one of its requests last had to wait or overflowed.
    pub(super) held_back_at: Option<Moment>,
    /// Requests that had to wait or overflowed since the tenant is held back.
    pub(super) held_back: u64,
}

impl<W> Flow<W> {
    pub(super) fn new(cost: f64) -> Self {
        Self {
            weight: 1,
            virtual_time: 0.0,
            advances: 0.0,
            cost,
            running: 0,
            long_polls: 0,
            queue: VecDeque::new(),
            held_back_at: None,
            held_back: 0,
        }
    }

    /// Returns the requests that count towards the limit.
    pub(super) fn load(&self) -> u32 {
        self.running.saturating_sub(self.renewals())
    }

    /// Returns whether another request is taken for the renewal of a long poll, which costs nothing.
    pub(super) fn may_renew_long_poll(&self) -> bool {
        self.running < self.renewals()
    }

    /// Returns how many running requests are assumed to be long polls that are too young to be recognised.
    fn renewals(&self) -> u32 {
        self.long_polls / LONG_POLLS_PER_RENEWAL
    }

    /// Returns the weight with which the tenant competes for the limit: 0 if it does not.
    pub(super) fn competing_weight(&self) -> u64 {
        if self.load() > 0 || !self.queue.is_empty() { self.weight.into() } else { 0 }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running == 0 && self.long_polls == 0 && self.queue.is_empty()
    }

    pub(super) fn is_held_back(&self, now: Moment) -> bool {
        self.held_back_at.is_some_and(|at| now.since(at) < HELD_BACK_MEMORY)
    }

    pub(super) fn note_held_back(&mut self, now: Moment) {
        self.held_back = if self.is_held_back(now) { self.held_back + 1 } else { 1 };
        self.held_back_at = Some(now);
    }

    /// Charges the estimate for a request that starts.
    pub(super) fn advance(&mut self, estimate: f64) {
        self.advances += estimate;
        self.charge(estimate);
    }

    /// Forgives what was settled beyond the virtual time `max`. Estimates remain, because they may be refunded.
    pub(super) fn forgive_beyond(&mut self, max: f64) {
        self.virtual_time = self.virtual_time.min(max + self.advances / f64::from(self.weight));
    }

    /// Adds backend time in seconds; a negative amount is a refund.
    fn charge(&mut self, seconds: f64) {
        self.virtual_time += seconds / f64::from(self.weight);
    }

    /// Replaces the estimate that a request was charged at its start by its backend time.
    pub(super) fn settle(&mut self, estimate: f64, seconds: f64) {
        self.advances = (self.advances - estimate).max(0.0);
        self.charge(seconds - estimate);
        self.cost += (seconds - self.cost) / 8.0;
    }

    /// Returns the length of the queue per unit of weight, with `more` further requests.
    pub(super) fn backlog(&self, more: usize) -> f64 {
        (self.queue.len() + more) as f64 / f64::from(self.weight)
    }
}

/// Requests are recognised as long polls after a second, so this covers those that last five seconds or more.
const LONG_POLLS_PER_RENEWAL: u32 = 4;
/// How long a tenant is reported as held back.
pub const HELD_BACK_MEMORY: Duration = Duration::from_secs(10);
