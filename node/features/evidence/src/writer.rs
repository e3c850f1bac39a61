//! Adds the counts of workers to the open period, saves it, and decides when it becomes a record.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_evidence_core::{Destination, Ending, Head, Sighting};
use graticule_node_state::{EvidenceQueue, NodeState, Tally};

use crate::StoreError;
use crate::activity::{self, RuleTexts};
use crate::keys::{KeySource, KeyWatch};
use crate::period::{HOUR_S, OpenPeriod, TenantLife};

mod ledger;

pub(crate) use ledger::Ledger;

/// Owns the evidence of a running node. Its calls block until the disk responds.
pub(crate) struct Writer {
    pub(crate) shared: Arc<NodeState>,
    pub(crate) queue: Arc<EvidenceQueue>,
    pub(crate) ledger: Ledger,
    pub(crate) collector: Destination,
    pub(crate) key_source: KeySource,
    pub(crate) period: OpenPeriod,
    pub(crate) memory: Memory,
}

/// What the writer remembers between steps.
#[derive(Default)]
pub(crate) struct Memory {
    texts: RuleTexts,
    keys: KeyWatch,
    /// When keys were last scanned.
    scanned_s: u64,
    /// The tenants whose keys were added to the open period.
    key_tenants: usize,
    /// When the disk began to fail, or counts were last discarded because of that.
    failing_since_s: Option<u64>,
    /// Whether the open period names an erased tenant.
    has_erased: bool,
    has_signed: bool,
    is_finished: bool,
}

/// What the control runtime knows at a step.
#[derive(Default)]
pub(crate) struct Round {
    /// The time up to which all workers have handed over their counts; `None` if one has not responded.
    pub(crate) complete_s: Option<u64>,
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
    pub(crate) fn open(&mut self, started_s: u64) -> Result<(), StoreError> {
        self.period.heading.start_s = started_s;
        self.period.heading.complete_s = started_s;
        self.describe_documents();
        let opened = self.ledger.save(&mut self.period, &self.shared.erased_lives());
        let opened = opened.and_then(|()| self.sign(self.period.heading.start_s, &Round::default(), &[]));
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
        self.ledger.head()
    }

    fn try_step(&mut self, round: &Round, order: Order) -> Result<(), StoreError> {
        let tallies = self.absorb(round, order);
        self.ledger.save(&mut self.period, &self.shared.erased_lives())?;
        let complete_s = self.period.heading.complete_s;
        if let Some(hour_s) = self.period.passed_hour_s() {
            // A record that ends a moment after midnight would belong to two months.
            let end_s = if complete_s - hour_s <= LATENESS_S_MAX { hour_s } else { complete_s };
            self.sign(end_s, round, &tallies)?;
            self.memory.texts = RuleTexts::default();
            self.ledger.expire(complete_s.min(self.shared.time.passed_s()))?;
        }
        if order == Order::Finish {
            return self.finish(round);
        }
        let is_wanted =
            matches!(order, Order::SignUntil(to_s) if self.ledger.end_s().is_none_or(|end_s| end_s < to_s));
        let has_new_run = round.run.is_some_and(|run| run > self.period.heading.run);
        // Signing the keys of many tenants later would delay a shutdown.
        let has_listing = self.memory.key_tenants > KEY_TENANTS_MAX;
        if is_wanted || has_new_run || has_listing || self.memory.has_erased || !self.memory.has_signed {
            self.sign(complete_s, round, &tallies)?;
        }
        if order == Order::Erase {
            self.ledger.erase(&self.shared.erased_lives())?;
        }
        Ok(())
    }

    /// Adds everything since the last step to the open period. Returns the tallies, whose open requests continue in the next.
    fn absorb(&mut self, round: &Round, order: Order) -> Vec<Tally> {
        let batch = self.queue.take();
        let heading = &mut self.period.heading;
        heading.is_lossy |= batch.has_loss;
        heading.complete_s = heading.complete_s.max(round.complete_s.unwrap_or(0));
        self.describe_documents();
        self.discard_if_failing();
        for sighting in &round.seen {
            self.period.note_sighting(sighting.clone());
        }
        for tally in &batch.tallies {
            let counted = activity::counted(tally, &self.collector, &mut self.memory.texts);
            self.period.add(TenantLife::of(&tally.tenant), counted);
        }
        self.scan_keys(order != Order::Save || self.period.passed_hour_s().is_some());
        // The last counts of a tenant can follow its erasure.
        let erased = self.shared.erased_lives();
        let named = if order == Order::Erase { &self.period.tenants } else { &self.period.unsaved };
        self.memory.has_erased |= named.keys().any(|tenant| tenant.is_among(&erased));
        batch.tallies
    }

    fn scan_keys(&mut self, is_urgent: bool) {
        let policy = Arc::clone(&self.shared.snapshot().policy);
        let Memory { keys, texts, scanned_s, key_tenants, .. } = &mut self.memory;
        let now_s = self.period.heading.complete_s;
        let pause_s = policy.tenants.len() as u64 / SCANNED_TENANTS_PER_S;
        if is_urgent || now_s > *scanned_s + pause_s || keys.is_due(&self.period) {
            *key_tenants += keys.scan(&policy, &(self.key_source)(), texts, &mut self.period);
            *scanned_s = now_s;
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
            self.period = self.period.next(self.period.heading.start_s);
            self.period.heading.is_lossy = true;
            self.memory.keys = KeyWatch::default();
            self.memory.failing_since_s = Some(now_s);
        }
    }

    /// Turns the open period into a record that ends at `end_s`, and opens the next.
    fn sign(&mut self, end_s: u64, round: &Round, tallies: &[Tally]) -> Result<(), StoreError> {
        let erased = self.shared.erased_lives();
        self.ledger.sign(&self.period, end_s, Ending::Continued, &erased)?;
        self.memory.has_erased = false;
        self.memory.has_signed = true;
        self.memory.key_tenants = 0;
        self.period = self.period.next(end_s.max(self.period.heading.start_s));
        self.period.heading.run = self.period.heading.run.max(round.run.unwrap_or(0));
        for sighting in &round.seen {
            self.period.note_sighting(sighting.clone());
        }
        for tally in tallies.iter().filter(|tally| tally.open > 0) {
            let tenant = TenantLife::of(&tally.tenant);
            if !tenant.is_among(&erased) {
                self.period.add(tenant, activity::continued(tally, &mut self.memory.texts));
            }
        }
        self.ledger.save(&mut self.period, &erased)
    }

    fn finish(&mut self, round: &Round) -> Result<(), StoreError> {
        if round.run.is_some_and(|run| run > self.period.heading.run) {
            self.sign(self.period.heading.complete_s, round, &[])?;
        }
        self.memory.is_finished = true;
        let complete_s = self.period.heading.complete_s;
        let erased = self.shared.erased_lives();
        match round.complete_s {
            Some(_) => self.ledger.close(&self.period, complete_s + 1, Ending::Stop, &erased),
            // A worker that has not stopped may have counts, and may go on serving.
            None => self.ledger.close(&self.period, complete_s, Ending::Crash, &erased),
        }
    }

    fn note_result(&mut self, result: Result<(), StoreError>) -> Result<(), StoreError> {
        self.ledger.directory.0.report(&result);
        self.queue.is_failing.store(result.is_err(), Ordering::Relaxed);
        let since_s = self.memory.failing_since_s.unwrap_or(self.period.heading.complete_s);
        self.memory.failing_since_s = result.is_err().then_some(since_s);
        result
    }
}

/// How long after the full hour a record may still be said to end at it.
const LATENESS_S_MAX: u64 = 3;
/// The keys of this many tenants lengthen the pause between two scans by a second.
const SCANNED_TENANTS_PER_S: u64 = 2_000;
/// A period with the keys of more tenants is signed at once.
const KEY_TENANTS_MAX: usize = 5_000;
const UNSAVED_S_MAX: u64 = 24 * HOUR_S;
