//! Runs this node's part in the consensus of the voters, and writes the log and the catalogue to disk. The consensus
//! never waits for the disk or for a computation, so that neither a slow disk nor a large change costs the leader.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use crate::storage::history::{StoreError, Transaction};
use graticule_node_atomics::Moment;
use graticule_node_consensus::history::{ArchivedTexts, Catalogue, DocumentPath};
use graticule_node_consensus::lease::{Answer, IncomingAsk};
use graticule_node_consensus::raft::Replica;
use graticule_node_consensus::replication::{Consensus, LeadershipEvent, Output, Verdict};
use graticule_node_runtime::task::Background;
use graticule_node_runtime::world::Clock;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;

use crate::history::file::HistoryFile;
use crate::history::texts::FileJob;
use crate::history::{ConsensusCall, saved};
use crate::peers::Mesh;

/// The consensus, as the three loops of the history share it. It is never borrowed across an `await`.
pub(super) struct SharedConsensus {
    consensus: RefCell<Consensus<LeaseReply>>,
    saves: RefCell<SaveQueue>,
    /// Prepares a job that follows the next save.
    after_save: RefCell<Option<Preparation>>,
    mesh: Rc<Mesh>,
    /// Wakes the loop of the consensus.
    changed: Notify,
    /// Wakes the loop that saves.
    unsaved: Notify,
    /// Wakes the loop of the documents, after a commit or an election.
    pub(super) advanced: Notify,
    /// Wakes the loop that copies earlier texts.
    pub(super) lacks_texts: Notify,
}

/// What waits for the disk, besides the log of the replica.
#[derive(Debug, Default)]
pub(super) struct SaveQueue {
    transactions: Vec<Transaction>,
    /// Earlier texts that the catalogue does not have in memory.
    texts: Vec<ArchivedTexts>,
    /// The documents that are saved again, because texts of them were copied.
    backfilled: Vec<DocumentPath>,
    /// Whether the next save writes everything, because the file may contain anything.
    needs_rewrite: bool,
    /// Those who wait for the result of the next save.
    waiting: Vec<oneshot::Sender<bool>>,
}

pub(super) type LeaseReply = oneshot::Sender<Answer>;
type SaveJob = Box<dyn FnOnce(&mut HistoryFile) -> Result<(), StoreError> + Send>;
type Preparation = Box<dyn FnOnce(&Consensus<LeaseReply>) -> FileJob>;

impl SharedConsensus {
    pub(super) fn new(consensus: Consensus<LeaseReply>, saves: SaveQueue, mesh: Rc<Mesh>) -> Self {
        Self {
            consensus: RefCell::new(consensus),
            saves: RefCell::new(saves),
            after_save: RefCell::default(),
            mesh,
            changed: Notify::new(),
            unsaved: Notify::new(),
            advanced: Notify::new(),
            lacks_texts: Notify::new(),
        }
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Consensus<LeaseReply>) -> T) -> T {
        read(&self.consensus.borrow())
    }

    /// Changes the consensus, whose loop then executes the consequences.
    pub(super) fn change<T>(&self, change: impl FnOnce(&mut Consensus<LeaseReply>) -> T) -> T {
        self.changed.notify_one();
        change(&mut self.consensus.borrow_mut())
    }

    /// Continues with another catalogue, which `transaction` and `texts` save, and with another `replica` if the log
    /// does not lead to it.
    pub(super) fn set_catalogue(
        &self,
        catalogue: Arc<Catalogue>,
        replica: Option<Replica>,
        transaction: Transaction,
        texts: Vec<ArchivedTexts>,
        now: Moment,
    ) {
        self.change(|consensus| {
            let mut saves = self.saves.borrow_mut();
            if replica.is_some() {
                saves.rewrite();
            }
            saves.push(transaction);
            saves.texts.extend(texts);
            consensus.set_catalogue(catalogue, replica, now, &mut |output| self.execute(output));
        });
    }

    /// Announces a verdict if it is new.
    pub(super) fn update_verdict(&self, verdict: Verdict, now: Moment) {
        if self.read(|consensus| *consensus.verdict() != verdict) {
            self.change(|consensus| consensus.set_verdict(verdict, now, &mut |output| self.execute(output)));
        }
    }

    /// Lets this node lead a log that it is about to begin. Returns a receiver for whether that log is saved.
    pub(super) fn expect_new_log(&self) -> oneshot::Receiver<bool> {
        self.change(|consensus| consensus.set_gives_way(false));
        let (sender, is_saved) = oneshot::channel();
        let mut saves = self.saves.borrow_mut();
        saves.rewrite();
        saves.waiting.push(sender);
        is_saved
    }

    /// Saves earlier texts from another node. Returns a receiver for whether that has succeeded.
    pub(super) fn save_texts(&self, texts: Vec<ArchivedTexts>) -> oneshot::Receiver<bool> {
        let (sender, is_saved) = oneshot::channel();
        let mut saves = self.saves.borrow_mut();
        saves.backfilled.extend(texts.iter().map(|texts| texts.path.clone()));
        saves.texts.extend(texts);
        saves.waiting.push(sender);
        self.unsaved.notify_one();
        is_saved
    }

    /// Runs a job with the file after the next save. `prepare` sees the consensus as that save writes it. Only one call
    /// may be in progress.
    pub(super) async fn after_save<T, J>(
        &self,
        prepare: impl FnOnce(&Consensus<LeaseReply>) -> J + 'static,
    ) -> Option<T>
    where
        T: Send + 'static,
        J: FnOnce(&mut HistoryFile) -> T + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        self.after_save.replace(Some(Box::new(move |consensus: &Consensus<LeaseReply>| -> FileJob {
            let job = prepare(consensus);
            Box::new(move |file: &mut HistoryFile| drop(sender.send(job(file))))
        })));
        self.unsaved.notify_one();
        result.await.ok()
    }

    /// Runs until the handles are dropped.
    pub(super) async fn run(&self, mut calls: mpsc::Receiver<ConsensusCall>, clock: &dyn Clock) {
        loop {
            let wait = self.step(clock.now());
            tokio::select! {
                biased;
                () = self.changed.notified() => {}
                call = calls.recv() => {
                    let Some(call) = call else { return };
                    self.handle(call, clock.now());
                    // The asks of all nodes can be queued, and together they would delay probes.
                    tokio::task::yield_now().await;
                }
                () = sleep(wait) => {}
            }
        }
    }

    /// Does what is due, and returns the time until the next step.
    fn step(&self, now: Moment) -> Duration {
        let has_advanced =
            self.consensus.borrow_mut().handle_timeout(now, &mut |output| self.execute(output));
        if has_advanced {
            self.advanced.notify_one();
        }
        if self.has_unsaved() {
            self.unsaved.notify_one();
        }
        self.read(Consensus::poll_timeout).since(now)
    }

    fn handle(&self, call: ConsensusCall, now: Moment) {
        let mut consensus = self.consensus.borrow_mut();
        match call {
            ConsensusCall::Vote { from, voter, to, message } => {
                consensus.handle_vote(&from, voter, to, message, now);
            }
            ConsensusCall::Ask { from, ask, reply } => {
                consensus.handle_ask(IncomingAsk { from, ask: &ask, reply }, now, &mut |output| {
                    self.execute(output);
                });
            }
        }
    }

    fn execute(&self, output: Output<'_, LeaseReply>) {
        match output {
            Output::Send { to, notice } => self.mesh.notify(to, notice),
            Output::SendParts { to, parts } => self.mesh.notify_in_parts(to, parts),
            Output::Broadcast(notice) => self.mesh.broadcast(notice),
            // The node may have stopped waiting.
            Output::Answer { reply, answer } => drop(reply.send(answer)),
            Output::Log { term, event } => match event {
                LeadershipEvent::SteppedDown { reason } => {
                    tracing::error!(term, reason, "stopped leading the history");
                }
                LeadershipEvent::Elected(leader) => {
                    tracing::info!(term, %leader, "elected a leader of the history");
                }
                LeadershipEvent::ElectionStarted => {
                    tracing::info!(term, "began an election for the leader of the history");
                }
                LeadershipEvent::Lost(leader) => {
                    tracing::warn!(term, %leader, "lost the leader of the history");
                }
            },
        }
    }

    /// Saves whatever is unsaved, while the node goes on with what it has in memory. Saves and `reads` take turns. Only
    /// returns if the thread has panicked.
    pub(super) async fn run_saves(
        &self,
        mut file: HistoryFile,
        mut reads: mpsc::Receiver<FileJob>,
        thread: &Background,
        clock: &dyn Clock,
    ) {
        loop {
            if file.archive.take_new_gaps() {
                self.lacks_texts.notify_one();
            }
            let read = tokio::select! {
                biased;
                Some(read) = reads.recv() => Some(read),
                () = self.until_unsaved() => None,
            };
            // A read sees everything that was applied before it.
            if self.has_unsaved() {
                let Some(returned) = self.save(file, thread, clock).await else { return };
                file = returned;
            }
            if let Some(read) = read {
                let reading = thread.run(move || {
                    file.place.clone().watch(|| read(&mut file));
                    file
                });
                let Ok(returned) = self.watch_read(reading, clock).await else { return };
                file = returned;
            }
        }
    }

    async fn save(
        &self,
        mut file: HistoryFile,
        thread: &Background,
        clock: &dyn Clock,
    ) -> Option<HistoryFile> {
        let job = self.change(|consensus| self.saves.borrow_mut().begin_save(consensus, clock.now()));
        let waiting = std::mem::take(&mut self.saves.borrow_mut().waiting);
        let next_job = self.after_save.take().map(|prepare| self.read(prepare));
        let saving = thread.run(move || {
            let place = file.place.clone();
            let result = place.watch(|| job(&mut file));
            place.report(&result);
            if let Some(next_job) = next_job {
                place.watch(|| next_job(&mut file));
            }
            (result, file)
        });
        let (result, file) = saving.await.ok()?;
        self.change(|consensus| self.saves.borrow_mut().finish_save(consensus, &result, clock.now()));
        for sender in waiting {
            let _ = sender.send(result.is_ok());
        }
        if result.is_err() {
            sleep(SAVE_RETRY_PAUSE).await;
        }
        Some(file)
    }

    /// A read that hangs holds up all saves, so it counts as a failure of the disk too.
    async fn watch_read<T>(&self, reading: impl Future<Output = T>, clock: &dyn Clock) -> T {
        self.consensus.borrow_mut().set_reading_since(Some(clock.now()));
        let result = reading.await;
        self.consensus.borrow_mut().set_reading_since(None);
        result
    }

    async fn until_unsaved(&self) {
        while !self.has_unsaved() {
            self.unsaved.notified().await;
        }
    }

    fn has_unsaved(&self) -> bool {
        let saves = self.saves.borrow();
        saves.needs_rewrite
            || !saves.transactions.is_empty()
            || !saves.waiting.is_empty()
            || self.after_save.borrow().is_some()
            || self.consensus.borrow().replica().has_unsaved()
    }
}

impl SaveQueue {
    /// Adds changes of the catalogue.
    fn push(&mut self, transaction: Transaction) {
        if !self.needs_rewrite {
            self.transactions.push(transaction);
        }
    }

    /// Makes the next save write everything as it is then.
    pub(super) fn rewrite(&mut self) {
        self.needs_rewrite = true;
        self.transactions.clear();
    }

    /// Returns the job that saves everything that has changed. The catalogue is never on disk without the log that
    /// has led to it, nor a shortened log without the catalogue.
    fn begin_save(&mut self, consensus: &mut Consensus<LeaseReply>, now: Moment) -> SaveJob {
        let save = consensus.begin_save(now);
        let texts = std::mem::take(&mut self.texts);
        let backfilled = std::mem::take(&mut self.backfilled);
        let catalogue = Arc::clone(consensus.catalogue());
        if self.needs_rewrite {
            self.needs_rewrite = false;
            let node = consensus.node().clone();
            let id = consensus.replica().id();
            let log = consensus.replica().whole_log();
            return Box::new(move |file| {
                file.archive.add(texts);
                file.archive.retain(&catalogue);
                file.rewrite(saved::save_whole(&node, id, log, &catalogue))
            });
        }
        let mut transactions = std::mem::take(&mut self.transactions);
        Box::new(move |file| {
            file.archive.add(texts);
            let records = backfilled.iter().map(|path| catalogue.encode_document(path)).collect();
            let mut last = Transaction { records, ..Transaction::default() };
            saved::save_log(&mut last, save);
            transactions.push(last);
            file.write(transactions)
        })
    }

    fn finish_save(
        &mut self,
        consensus: &mut Consensus<LeaseReply>,
        result: &Result<(), StoreError>,
        now: Moment,
    ) {
        consensus.finish_save(result.is_ok(), now);
        if result.is_err() {
            self.rewrite();
        }
    }
}

const SAVE_RETRY_PAUSE: Duration = Duration::from_secs(1);
