//! Writes the files of the chain in an order that a crash cannot make wrong, and accounts for the process before.
//!
//! A record follows the files of its tenants, and the journal is replaced after its record. A journal names the record
//! that it follows, so none is signed twice.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use graticule_node_data::Retirement;
use graticule_node_evidence_core::{Chain, Ending, Entry, Facts, Head, Precision};
use graticule_node_runtime::world::{Chance, DiskFile, World};
use graticule_node_state::{ErasedLives, EvidenceQueue, NodeState};
use graticule_node_tls::identity::Identity;

use crate::StoreError;
use crate::files::Directory;
use crate::journal::Journal;
use crate::period::{HOUR_S, Heading, OpenPeriod, split_ms};
use crate::signer::Signer;
use crate::store::STOPPED_FILE;

pub(crate) struct ChainWriter {
    pub(super) directory: Directory,
    journal: Journal,
    signer: Signer,
    random: Arc<dyn Chance>,
    queue: Arc<EvidenceQueue>,
    node: String,
    retention_s: u64,
    /// The last generation of the process before this one.
    previous_run: u64,
    /// Keeps other processes out, and says whether the one before has stopped in order.
    lock: Option<(Box<dyn DiskFile>, bool)>,
    /// `None` until the previous process is accounted for.
    tip: Option<Tip>,
}

/// The end of the chain.
struct Tip {
    chain: Chain,
    last: Option<LastRecord>,
    /// A record that may or may not be on disk. It is repeated unchanged, because another one would be a fork.
    unconfirmed: Option<Entry>,
}

struct LastRecord {
    sequence: u64,
    run: u64,
    ending: Ending,
    head: Head,
}

impl ChainWriter {
    /// Opens nothing yet, because a node must serve requests even if its disk fails.
    pub(crate) fn new(
        world: &World,
        shared: &Arc<NodeState>,
        directory: Directory,
        identity: Identity,
        queue: Arc<EvidenceQueue>,
        retention_s: u64,
        previous_run: u64,
    ) -> Self {
        Self {
            journal: Journal::new(directory.clone()),
            directory,
            node: identity.own().node.to_string(),
            signer: Signer::new(world.clone(), Arc::clone(shared), identity),
            random: Arc::clone(&world.random),
            queue,
            retention_s,
            previous_run,
            lock: None,
            tip: None,
        }
    }

    /// Returns the end of the last record on disk.
    pub(crate) fn end_s(&self) -> Option<u64> {
        self.tip.as_ref()?.chain.end_s()
    }

    /// Returns the sequence number of the last record on disk.
    pub(crate) fn sequence(&self) -> Option<u64> {
        self.tip.as_ref()?.sequence()
    }

    pub(super) fn head(&self) -> Option<Head> {
        Some(self.tip.as_ref()?.last.as_ref()?.head.clone())
    }

    /// Makes everything durable that has been signed or added to `period`.
    pub(super) fn save(&mut self, period: &mut OpenPeriod, erased: &ErasedLives) -> Result<(), StoreError> {
        let tip = self.tip(&period.heading, erased)?;
        let tip = self.tip.insert(tip);
        tip.confirm(&self.directory)?;
        // Now the files are still those of a certificate that the node has just accepted.
        self.signer.refresh()?;
        self.journal.save(tip.sequence(), period)
    }

    /// Signs a period that has been saved. The next [`save`](Self::save) writes the record, and is for the next period.
    /// Returns the second at which the record ends, which is later than asked for if the chain is ahead.
    pub(super) fn sign(
        &mut self,
        period: &OpenPeriod,
        end_ms: u64,
        ending: Ending,
        erased: &ErasedLives,
    ) -> Result<u64, StoreError> {
        let mut tip = self.tip(&period.heading, erased)?;
        let signed = tip
            .confirm(&self.directory)
            .and_then(|()| self.sign_at(&mut tip, period, end_ms, ending, erased));
        self.tip = Some(tip);
        signed.inspect(|_| self.journal.restart())
    }

    /// Signs and writes the last record of this process, and leaves the directory to the next.
    pub(super) fn close(
        &mut self,
        period: &OpenPeriod,
        end_ms: u64,
        ending: Ending,
        erased: &ErasedLives,
    ) -> Result<(), StoreError> {
        self.sign(period, end_ms, ending, erased)?;
        if let Some(tip) = &mut self.tip {
            tip.confirm(&self.directory)?;
        }
        self.journal.remove()?;
        self.directory.replace(STOPPED_FILE, b"")?;
        self.lock = None;
        Ok(())
    }

    pub(super) fn erase(&self, erased: &ErasedLives) -> Result<(), StoreError> {
        self.directory.tenants().erase(erased)
    }

    /// Removes some of the records and texts that are too old. It is called every hour.
    pub(super) fn expire(&self, now_s: u64) -> Result<(), StoreError> {
        let before_s = now_s.saturating_sub(self.retention_s);
        let oldest_s = self.directory.records().expire(before_s..=now_s)?;
        self.directory.tenants().expire((now_s / HOUR_S) as u8, before_s.min(oldest_s))
    }

    /// Takes the end of the chain, which is opened first if necessary.
    fn tip(&mut self, own: &Heading, erased: &ErasedLives) -> Result<Tip, StoreError> {
        if let Some(tip) = self.tip.take() {
            return Ok(tip);
        }
        let has_stopped = self.lock()?;
        self.signer.refresh()?;
        let mut tip = match Tip::read(&self.directory, &self.node, &*self.random) {
            Err(cause @ StoreError::Damaged(_)) => self.begin_anew(Retirement::Damaged, &cause),
            Err(cause @ StoreError::Foreign(_)) => self.begin_anew(Retirement::Foreign, &cause),
            read => read,
        }?;
        if let Some((period, end_ms)) = self.unfinished_period(&tip, has_stopped, own)? {
            tracing::warn!(
                since = period.heading.complete_s,
                "the node has crashed or has run without evidence; reports show a gap"
            );
            self.sign_at(&mut tip, &period, end_ms, Ending::Crash, erased)?;
        }
        Ok(tip)
    }

    /// Puts a chain aside as a whole. Continuing it from an earlier record would be a fork.
    fn begin_anew(&mut self, retirement: Retirement, cause: &StoreError) -> Result<Tip, StoreError> {
        self.directory.0.retire(retirement, cause).map_err(self.directory.error_at(""))?;
        self.lock = None;
        self.lock()?;
        Tip::read(&self.directory, &self.node, &*self.random)
    }

    /// Locks the directory, and returns whether the last process that has used it has stopped in order.
    pub(crate) fn lock(&mut self) -> Result<bool, StoreError> {
        if let Some((_, has_stopped)) = &self.lock {
            return Ok(*has_stopped);
        }
        let lock = self.directory.0.open(LOCK_FILE).map_err(self.directory.error_at(LOCK_FILE))?;
        // A file can be removed from a full disk, so even there the next process finds out that this one has run.
        let has_stopped = self.directory.remove(STOPPED_FILE)?;
        self.lock = Some((lock, has_stopped));
        Ok(has_stopped)
    }

    /// Returns what is known about the time since the last record, with its end in milliseconds, unless
    /// the node was stopped throughout.
    fn unfinished_period(
        &self,
        tip: &Tip,
        has_stopped: bool,
        own: &Heading,
    ) -> Result<Option<(OpenPeriod, u64)>, StoreError> {
        // The certificate of another region would move the counts there.
        let saved = self.journal.read()?.filter(|saved| saved.period.heading.region == own.region);
        if let Some(saved) = saved.filter(|saved| saved.follows == tip.sequence()) {
            let end_ms = saved.period.heading.complete_ms();
            return Ok(Some((saved.period, end_ms)));
        }
        let Some((last, start_s)) = tip.last.as_ref().zip(tip.chain.end_s()) else { return Ok(None) };
        if has_stopped && last.ending == Ending::Stop && last.run == self.previous_run {
            return Ok(None);
        }
        let mut heading = Heading { run: last.run, is_lossy: true, ..own.clone() };
        heading.begin_at(start_s.saturating_mul(1_000));
        Ok(Some((OpenPeriod { heading, ..OpenPeriod::default() }, own.start_ms())))
    }

    fn sign_at(
        &mut self,
        tip: &mut Tip,
        period: &OpenPeriod,
        end_ms: u64,
        ending: Ending,
        erased: &ErasedLives,
    ) -> Result<u64, StoreError> {
        let (key, signed_s) = self.signer.key()?;
        let Heading { start_s, run, is_lossy, release, documents, country, .. } = period.heading.clone();
        let Heading { start_fraction_ms, is_version_2, rewinds, .. } = period.heading;
        let (whole_s, end_fraction_ms) = split_ms(end_ms);
        let precision = Precision { start_ms: start_fraction_ms, end_ms: end_fraction_ms, rewinds };
        let mut draft = tip.chain.begin(Facts {
            start_s,
            end_s: whole_s,
            signed_s,
            run,
            ending,
            lossy: is_lossy,
            release,
            fleet: documents,
            country,
            seen: period.seen.clone(),
            precision: (is_version_2 || tip.is_version_2()).then_some(precision),
        });
        self.directory.tenants().add_leaves(&mut draft, &period.tenants, erased, &*self.random)?;
        let entry =
            tip.unconfirmed.insert(draft.sign(key).map_err(|error| StoreError::Signing(error.to_string()))?);
        self.queue.records.fetch_add(1, Ordering::Relaxed);
        self.queue
            .gaps
            .fetch_add(u64::from(is_lossy || rewinds || ending == Ending::Crash), Ordering::Relaxed);
        Ok(entry.record().end)
    }
}

impl Tip {
    fn read(directory: &Directory, node: &str, random: &dyn Chance) -> Result<Self, StoreError> {
        let key = directory.open_chain(node, random)?;
        let records = directory.records();
        let Some(file) = records.list()?.pop() else {
            return Ok(Self { chain: Chain::new(key), last: None, unconfirmed: None });
        };
        let entry = records.read(&file)?;
        let chain = Chain::resume(key, &entry).map_err(|_| StoreError::Damaged(directory.0.path("")))?;
        Ok(Self { chain, last: Some(LastRecord::of(&entry)), unconfirmed: None })
    }

    fn sequence(&self) -> Option<u64> {
        self.last.as_ref().map(|last| last.sequence)
    }

    fn is_version_2(&self) -> bool {
        self.last.as_ref().is_some_and(|last| last.head.record.is_version_2())
    }

    fn confirm(&mut self, directory: &Directory) -> Result<(), StoreError> {
        if let Some(entry) = &self.unconfirmed {
            directory.records().write(entry)?;
            self.chain.advance(entry);
            self.last = Some(LastRecord::of(entry));
            self.unconfirmed = None;
        }
        Ok(())
    }
}

impl LastRecord {
    fn of(entry: &Entry) -> Self {
        let record = entry.record();
        Self { sequence: record.sequence, run: record.run, ending: record.ending, head: entry.head() }
    }
}

const LOCK_FILE: &str = "lock";
