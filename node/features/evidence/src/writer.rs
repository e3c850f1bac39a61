//! Adds the counts of workers to the open period, saves it, and decides when it becomes a record.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_atomics::Moment;
use graticule_node_evidence_core::{CLOCK_TOLERANCE_S, Destination, Ending, Head, Sighting};
use graticule_node_runtime::world::Clock;
use graticule_node_state::{EvidenceQueue, NodeState, Tally};

use crate::StoreError;
use crate::activity::{self, RuleTexts};
use crate::applied_rules::RuleWatch;
use crate::incidents::{Incident, Incidents};
use crate::keys::{KeySource, KeyWatch};
use crate::period::{HOUR_S, Heading, OpenPeriod, TenantLife};
use crate::steady_time::Reading;

mod chain_writer;

pub(crate) use chain_writer::ChainWriter;

/// Owns the evidence of a running node. Its calls block until the disk responds.
pub(crate) struct Writer {
    pub(crate) shared: Arc<NodeState>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) queue: Arc<EvidenceQueue>,
    pub(crate) chain: ChainWriter,
    pub(crate) collector: Destination,
    pub(crate) key_source: KeySource,
    pub(crate) period: OpenPeriod,
    /// The moment up to which the period is complete.
    pub(crate) complete_at: Moment,
    pub(crate) incidents: Arc<Incidents>,
    pub(crate) memory: Memory,
}

/// What the writer remembers between steps.
#[derive(Default)]
pub(crate) struct Memory {
    texts: RuleTexts,
    rules: RuleWatch,
    keys: KeyWatch,
    /// When keys were last scanned.
    scanned_s: u64,
    /// The tenants whose keys or rules were added to the open period.
    listed_tenants: usize,
    /// When open requests were last noted.
    continued_s: u64,
    /// When the disk began to fail, or counts were last discarded because of that.
    failing_since_s: Option<u64>,
    /// Whether the open period names an erased tenant.
    has_erased: bool,
    /// Whether there is a record since the start, and since the last step of the clock.
    has_signed: bool,
    is_finished: bool,
    contact: Contact,
}

/// Whether the node may have missed a change of rules, which a clock that is behind would hide.
#[derive(Default)]
struct Contact {
    live_peers: usize,
    has_lost_peer: bool,
    awaits_peer: bool,
}

/// What the control runtime knows at a step.
#[derive(Default)]
pub(crate) struct Round {
    /// The time up to which all workers have handed over their counts; `None` if one has not responded.
    pub(crate) complete: Option<Reading>,
    /// Whether the node has yet to compare its clock with a peer's.
    pub(crate) awaits_peer: bool,
    /// The generation that the node announces, once it gossips.
    pub(crate) run: Option<u64>,
    /// The other members that are alive.
    pub(crate) seen: Vec<Sighting>,
}

/// What a step does besides saving.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Order {
    Save,
    /// Signs a record unless the chain reaches this time.
    SignUntil(u64),
    /// Removes erased tenants from all files.
    Erase,
    /// Signs the last record of this process.
    Finish,
}

impl Writer {
    /// Signs what the previous process has left, and a first record without length.
    pub(crate) fn open(&mut self, started_ms: u64) -> Result<(), StoreError> {
        self.period.heading.begin_at(started_ms);
        self.describe_documents();
        let opened = self.chain.save(&mut self.period, &self.shared.erased_lives());
        let opened = opened.and_then(|()| self.sign(started_ms, &Round::default(), &[]));
        self.note_result(opened)
    }

    pub(crate) fn step(&mut self, round: &Round, order: Order) -> Result<(), StoreError> {
        if self.memory.is_finished {
            return Ok(());
        }
        let result = self.try_step(round, order);
        self.note_result(result)
    }

    pub(crate) fn head(&self) -> Option<Head> {
        self.chain.head()
    }

    fn try_step(&mut self, round: &Round, order: Order) -> Result<(), StoreError> {
        let followed = round.complete.map_or(Ok(()), |reading| self.follow_clock(reading));
        self.memory.contact.note(round);
        let tallies = self.absorb(round, order);
        followed?;
        self.chain.save(&mut self.period, &self.shared.erased_lives())?;
        let complete_s = self.period.heading.complete_s;
        let reached_ms = self.period.heading.complete_ms();
        if let Some(hour_s) = self.period.passed_hour_s() {
            // A record that ends a moment after midnight would belong to two months.
            let end_ms = if complete_s - hour_s <= LATENESS_S_MAX { hour_s * 1_000 } else { reached_ms };
            self.sign(end_ms, round, &tallies)?;
            self.memory.texts = RuleTexts::default();
            self.chain.expire(complete_s.min(self.shared.time.passed_s()))?;
        }
        if order == Order::Finish {
            return self.finish(round);
        }
        let is_wanted =
            matches!(order, Order::SignUntil(to_s) if self.chain.end_s().is_none_or(|end_s| end_s < to_s));
        let has_new_run = round.run.is_some_and(|run| run > self.period.heading.run);
        // Signing the keys or rules of many tenants later would delay a shutdown.
        let has_listing = self.memory.listed_tenants > UNSIGNED_TENANTS_MAX;
        let is_due = self.period.is_over || self.memory.has_erased || !self.memory.has_signed;
        if is_wanted || has_new_run || has_listing || is_due {
            self.sign(reached_ms, round, &tallies)?;
        }
        if order == Order::Erase {
            self.chain.erase(&self.shared.erased_lives())?;
        }
        Ok(())
    }

    /// Extends the period to a reading. After a long step of the clock, it ends by the old time, and the next begins by the new.
    fn follow_clock(&mut self, reading: Reading) -> Result<(), StoreError> {
        let expected_ms = self.time_ms(reading.at);
        let rewinds = reading.refutes(expected_ms);
        self.complete_at = reading.at;
        let step_ms = reading.time_ms.saturating_sub(expected_ms);
        let is_covered = !rewinds && step_ms <= self.memory.contact.step_ahead_ms_max();
        // A machine that was paused has not noticed that its peers lost it. So a record without peers covers the step.
        let may_have_paused = step_ms > CLOCK_TOLERANCE_S * 1_000 && !self.period.seen.is_empty();
        if !is_covered || may_have_paused {
            self.period.heading.extend_to(expected_ms);
            self.chain.save(&mut self.period, &self.shared.erased_lives())?;
            self.end_period(expected_ms)?;
            self.period.is_over = is_covered;
        }
        if is_covered {
            self.period.heading.extend_to(reading.time_ms);
            return Ok(());
        }
        let heading = &mut self.period.heading;
        heading.begin_at(reading.time_ms);
        heading.rewinds = rewinds;
        let by_s = expected_ms.abs_diff(reading.time_ms) / 1_000;
        tracing::warn!(
            seconds = by_s,
            is_back = rewinds,
            "the time of evidence has stepped; reports show a gap"
        );
        self.incidents.note(Incident::Shift, heading.start_s);
        if !rewinds {
            self.queue.gaps.fetch_add(1, Ordering::Relaxed);
        }
        self.memory.has_signed = false;
        self.memory.failing_since_s = None;
        self.memory.relist();
        Ok(())
    }

    /// Returns the time of the open period at a moment, in milliseconds since 1970.
    fn time_ms(&self, at: Moment) -> u64 {
        self.period.heading.complete_ms().saturating_add(at.since(self.complete_at).as_millis() as u64)
    }

    /// Adds everything since the last step to the open period. Returns the tallies, whose open requests continue in the next.
    fn absorb(&mut self, round: &Round, order: Order) -> Vec<Tally> {
        let batch = self.queue.take();
        self.period.heading.is_lossy |= batch.has_loss;
        self.describe_documents();
        self.discard_if_failing();
        self.period.note_peers(&round.seen, order == Order::Finish);
        self.add_tallies(&batch.tallies);
        self.scan_rules();
        self.scan_keys(order != Order::Save || self.period.passed_hour_s().is_some());
        self.incidents.inspect(&self.period, self.shared.time.now_s(&*self.clock));
        // The last counts of a tenant can follow its erasure.
        let erased = self.shared.erased_lives();
        let named = if order == Order::Erase { &self.period.tenants } else { &self.period.unsaved };
        self.memory.has_erased |= named.keys().any(|tenant| tenant.is_among(&erased));
        batch.tallies
    }

    fn add_tallies(&mut self, tallies: &[Tally]) {
        let now_ms = self.time_ms(self.clock.now());
        let Memory { texts, continued_s, .. } = &mut self.memory;
        let notes_open = continued_s.abs_diff(now_ms / 1_000) >= CONTINUED_INTERVAL_S;
        if notes_open {
            *continued_s = now_ms / 1_000;
        }
        for tally in tallies {
            let mut counted = activity::counted(tally, &self.collector, texts, now_ms);
            if notes_open && tally.open > 0 {
                counted.merge(activity::continued(tally, 0, texts, now_ms));
            }
            self.period.add(TenantLife::of(&tally.tenant), counted);
        }
    }

    fn scan_rules(&mut self) {
        // In this order, because rules that are dated too early make other nodes look late.
        let policy = Arc::clone(&self.shared.snapshot().policy);
        let now_ms = self.time_ms(self.clock.now());
        let Memory { rules, texts, listed_tenants, .. } = &mut self.memory;
        rules.follow(&policy, texts, now_ms);
        *listed_tenants += rules.list(&mut self.period, now_ms);
    }

    fn scan_keys(&mut self, is_urgent: bool) {
        let complete_s = self.period.heading.complete_s;
        let pause_s = self.shared.snapshot().policy.tenants.len() as u64 / SCANNED_TENANTS_PER_S;
        if is_urgent || complete_s > self.memory.scanned_s + pause_s || self.memory.keys.is_due(&self.period)
        {
            // In this order, because a key arrives after the rules that permit it.
            let names = (self.key_source)();
            let policy = Arc::clone(&self.shared.snapshot().policy);
            let now_ms = self.time_ms(self.clock.now());
            let Memory { keys, texts, scanned_s, listed_tenants, .. } = &mut self.memory;
            *listed_tenants += keys.scan(&policy, &names, texts, &mut self.period, now_ms);
            *scanned_s = complete_s;
        }
    }

    fn describe_documents(&mut self) {
        let snapshot = self.shared.snapshot();
        let heading = &mut self.period.heading;
        heading.documents = snapshot.policy.digest.to_string();
        if let Some(region) = snapshot.policy.fleet.region(snapshot.here.region) {
            heading.country = region.country.to_string();
        }
    }

    /// Keeps a disk that fails for long from using up the memory.
    fn discard_if_failing(&mut self) {
        let now_s = self.period.heading.complete_s;
        if self.memory.failing_since_s.is_some_and(|since_s| now_s >= since_s + UNSAVED_S_MAX) {
            tracing::error!("discarding evidence that could not be saved for a day; reports show a gap");
            let heading = Heading { is_lossy: true, ..self.period.heading.clone() };
            self.period = OpenPeriod { heading, ..OpenPeriod::default() };
            self.memory.relist();
            self.memory.failing_since_s = Some(now_s);
        }
    }

    /// Turns the open period into a record that ends at `end_ms`, which the next save writes.
    fn end_period(&mut self, end_ms: u64) -> Result<(), StoreError> {
        let chain_end_ms = self
            .chain
            .sign(&self.period, end_ms, Ending::Continued, &self.shared.erased_lives())?
            .saturating_mul(1_000);
        self.memory.has_erased = false;
        self.memory.has_signed = true;
        self.memory.listed_tenants = 0;
        self.period = self.period.next(end_ms.max(chain_end_ms));
        Ok(())
    }

    /// Writes a record that ends at `end_ms`, and carries what goes on over to the next period.
    fn sign(&mut self, end_ms: u64, round: &Round, tallies: &[Tally]) -> Result<(), StoreError> {
        self.end_period(end_ms)?;
        let erased = self.shared.erased_lives();
        let now_ms = self.time_ms(self.clock.now());
        self.period.heading.run = self.period.heading.run.max(round.run.unwrap_or(0));
        self.period.note_peers(&round.seen, false);
        for tally in tallies.iter().filter(|tally| tally.open > 0) {
            let tenant = TenantLife::of(&tally.tenant);
            if !tenant.is_among(&erased) {
                self.period
                    .add(tenant, activity::continued(tally, tally.open, &mut self.memory.texts, now_ms));
            }
        }
        self.chain.save(&mut self.period, &erased)
    }

    fn finish(&mut self, round: &Round) -> Result<(), StoreError> {
        if self.period.is_over || round.run.is_some_and(|run| run > self.period.heading.run) {
            self.sign(self.period.heading.complete_ms(), round, &[])?;
        }
        self.memory.is_finished = true;
        let heading = &self.period.heading;
        let erased = self.shared.erased_lives();
        match round.complete {
            Some(_) => {
                self.chain.close(&self.period, (heading.complete_s + 1) * 1_000, Ending::Stop, &erased)
            }
            // A worker that has not stopped may have counts, and may go on serving.
            None => self.chain.close(&self.period, heading.complete_ms(), Ending::Crash, &erased),
        }
    }

    fn note_result(&mut self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        self.chain.directory.0.report(&result);
        self.queue.is_failing.store(result.is_err(), Ordering::Relaxed);
        let since_s = self.memory.failing_since_s.unwrap_or(self.period.heading.complete_s);
        self.memory.failing_since_s = result.is_err().then_some(since_s);
        result
    }
}

impl Contact {
    fn note(&mut self, round: &Round) {
        self.has_lost_peer |= round.seen.len() < self.live_peers;
        self.live_peers = round.seen.len();
        if round.complete.is_some() {
            self.awaits_peer = round.awaits_peer;
        }
    }

    fn step_ahead_ms_max(&self) -> u64 {
        if self.has_lost_peer || self.awaits_peer { CLOCK_TOLERANCE_S * 1_000 } else { STEP_AHEAD_MS_MAX }
    }
}

impl Memory {
    /// Has all rules and keys listed again, because the earlier rows are lost or lack the right time.
    fn relist(&mut self) {
        self.rules = RuleWatch::default();
        self.keys.relist();
    }
}

/// A record covers a step forward of the clock up to this length. Verifiers accept records of two hours.
const STEP_AHEAD_MS_MAX: u64 = HOUR_S * 1_000;
/// How often rows note that requests are still open under their rules.
const CONTINUED_INTERVAL_S: u64 = 30;
/// How long after the full hour a record may still be said to end at it.
const LATENESS_S_MAX: u64 = 3;
/// The keys of this many tenants lengthen the pause between two scans by a second.
const SCANNED_TENANTS_PER_S: u64 = 2_000;
/// A period with the keys or rules of more tenants is signed at once.
const UNSIGNED_TENANTS_MAX: usize = 5_000;
const UNSAVED_S_MAX: u64 = 24 * HOUR_S;
