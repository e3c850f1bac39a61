//! Collects the response times of the requests that start in one period.

use std::time::Duration;

use graticule_node_atomics::Moment;

use super::baseline::Sample;

/// Takes requests until it is closed, and waits for all of them, so that slow ones are not missed.
#[derive(Debug)]
pub(super) struct Round<K> {
    id: u32,
    pub(super) is_probe: bool,
    /// When it begins to take requests.
    pub(super) opens_at: Moment,
    /// It takes no requests while those that exceed the limit are still ending.
    drain: Option<Drain>,
    pub(super) is_closed: bool,
    pub(super) members: u32,
    unfinished: u32,
    pub(super) has_held_back: bool,
    pub(super) samples: Vec<Sample<K>>,
}

/// What the limit needs to know about a request when it ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Start {
    round: Option<u32>,
    pub(super) concurrency: u32,
}

/// The fall of the concurrency after a cut. It may stop above the limit, because tenants keep their shares.
#[derive(Debug)]
struct Drain {
    lowest: f64,
    lowest_at: Moment,
    /// How long it may take to fall further.
    patience: Duration,
}

impl<K: Clone> Round<K> {
    pub(super) fn new(id: u32, opens_at: Moment) -> Self {
        Self {
            id,
            is_probe: false,
            opens_at,
            drain: None,
            is_closed: false,
            members: 0,
            unfinished: 0,
            has_held_back: false,
            samples: Vec::new(),
        }
    }

    pub(super) fn next(&self, opens_at: Moment) -> Self {
        Self::new(self.id.wrapping_add(1), opens_at)
    }

    /// Takes no requests above the limit for as long as the `concurrency` keeps falling.
    pub(super) fn await_drain(&mut self, concurrency: f64, patience: Duration) {
        self.drain = Some(Drain { lowest: concurrency, lowest_at: self.opens_at, patience });
    }

    /// Takes a request that makes `concurrency` in flight, if the round is open.
    pub(super) fn handle_start(
        &mut self,
        concurrency: u32,
        is_above_limit: bool,
        members_max: u32,
        now: Moment,
    ) -> Start {
        let is_draining =
            is_above_limit && self.drain.as_mut().is_some_and(|drain| drain.goes_on(concurrency.into(), now));
        if self.is_closed || now < self.opens_at || is_draining || self.members >= members_max {
            return Start { round: None, concurrency };
        }
        if self.members == 0 && !self.is_probe {
            self.opens_at = now;
            self.drain = None;
        }
        self.members += 1;
        self.unfinished += 1;
        Start { round: Some(self.id), concurrency }
    }

    /// Handles the end of a request, which may be a member of an earlier round or of none.
    pub(super) fn handle_end(&mut self, tenant: &K, start: Start, latency: Option<Duration>) {
        let Start { round, concurrency } = start;
        if round != Some(self.id) {
            return;
        }
        self.unfinished -= 1;
        if let Some(latency) = latency {
            self.samples.push(Sample { tenant: tenant.clone(), concurrency, seconds: latency.as_secs_f64() });
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.is_closed && self.unfinished == 0
    }
}

impl Drain {
    fn goes_on(&mut self, concurrency: f64, now: Moment) -> bool {
        if concurrency < self.lowest * 0.8 {
            self.lowest = concurrency;
            self.lowest_at = now;
        }
        now.since(self.lowest_at) < self.patience
    }
}
