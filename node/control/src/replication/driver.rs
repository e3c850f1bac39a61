//! The loop of the documents: it applies committed entries, handles calls, and publishes the state of the history.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_consensus::history::{Reconciled, Response};
use graticule_node_consensus::raft::Replica;
use graticule_node_consensus::replication::CatchUp;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

use super::context::Context;
use super::documents::{Documents, Updated};
use super::fetcher::{Fetcher, Verified};
use super::founding::{self, FoundingError, NewLog};
use super::publisher::Publisher;
use super::requests::Requests;
use super::rollouts::{REPORT_INTERVAL, RolloutConductor};
use super::succession::VoterReplacer;
use crate::history::{Fetched, HistoryCall, HistoryState};

/// Calls its parts one at a time, so that the catalogue does not change while one of them waits for a computation.
pub(super) struct Driver {
    context: Rc<Context>,
    requests: Requests,
    fetcher: Fetcher,
    rollouts: RolloutConductor,
    replacer: VoterReplacer,
    documents: Documents,
    publisher: Publisher,
}

impl Driver {
    pub(super) fn new(
        context: Rc<Context>,
        documents: Documents,
        catch_up: CatchUp,
        state: watch::Sender<Arc<HistoryState>>,
    ) -> Self {
        Self {
            requests: Requests::new(Rc::clone(&context)),
            fetcher: Fetcher::new(Rc::clone(&context), catch_up),
            rollouts: RolloutConductor::new(Rc::clone(&context)),
            replacer: VoterReplacer::new(Rc::clone(&context)),
            documents,
            publisher: Publisher::new(Rc::clone(&context), state),
            context,
        }
    }

    /// Runs until the handles are dropped.
    pub(super) async fn run(mut self: Box<Self>, mut calls: mpsc::Receiver<HistoryCall>) {
        self.documents.resume_moves().await;
        let mut reported_at = self.context.now();
        self.publisher.publish(&self.documents, self.fetcher.catch_up());
        loop {
            self.apply_committed().await;
            let now = self.context.now();
            self.fetcher.review(self.documents.catalogue(), now);
            self.publisher.publish_if_changed(&self.documents, self.fetcher.catch_up(), now);
            self.requests.handle_timeout(&self.publisher.state().status, now);
            self.replacer.handle_timeout(self.fetcher.catch_up(), now);
            if now.since(reported_at) >= REPORT_INTERVAL {
                reported_at = now;
                self.rollouts.conduct(&self.documents, self.fetcher.catch_up()).await;
            }
            self.documents.drop_unused().await;
            let is_releasing = self.documents.moves.release();
            let is_waiting = is_releasing
                || self.requests.is_waiting()
                || self.replacer.is_waiting()
                || !self.fetcher.catch_up().has_started();
            let call = tokio::select! {
                biased;
                call = calls.recv() => call,
                () = self.context.consensus.advanced.notified() => continue,
                () = sleep(if is_waiting { POLL_INTERVAL } else { REPORT_INTERVAL }) => continue,
            };
            let Some(call) = call else { return };
            self.handle(call).await;
        }
    }

    async fn handle(&mut self, call: HistoryCall) {
        let catch_up = self.fetcher.catch_up();
        match call {
            HistoryCall::Progress { from, progress } => self.fetcher.handle_progress(&from, *progress),
            HistoryCall::Request { request, is_forwarded, reply } => {
                self.requests.respond(request, is_forwarded, reply, &self.documents, catch_up).await;
            }
            HistoryCall::Pages { since, reply } => {
                let _ = reply.send(self.requests.pages(since, self.documents.catalogue()));
            }
            HistoryCall::Found { documents, is_rebuild, reply } => {
                let log =
                    founding::found(&self.context, &self.documents, catch_up, documents, is_rebuild).await;
                let _ = reply.send(self.begin_log(log).await);
            }
            HistoryCall::Restore { snapshot, proof, reply } => {
                let log =
                    Box::pin(founding::restore(&self.context, &self.documents, catch_up, *snapshot, *proof))
                        .await;
                let _ = reply.send(self.begin_log(log).await);
            }
            HistoryCall::Recover { proof, reply } => {
                let state = self.publisher.state();
                let log =
                    founding::recover(&self.context, &self.documents, catch_up, &state.status, *proof).await;
                let _ = reply.send(self.begin_log(log).await);
            }
            HistoryCall::HandOver(reply) => self.replacer.hand_over(reply),
            HistoryCall::Fetched(fetched) => self.install(*fetched).await,
            HistoryCall::Reported { change, node, report } => {
                self.rollouts.handle_report(change, node, report);
            }
            HistoryCall::Checked { change, node, check } => {
                self.rollouts.handle_check(change, node, check);
            }
            HistoryCall::Identified { node, identity, reply } => {
                let status = &self.publisher.state().status;
                self.requests.add_voter(&node, identity, reply, self.documents.catalogue(), catch_up, status);
            }
        }
    }

    async fn apply_committed(&mut self) {
        let committed = self.context.consensus.read(|consensus| consensus.committed().to_vec());
        let count = committed.len();
        if count == 0 {
            return;
        }
        let (results, updated) = self.documents.prepare_entries(committed).await;
        if !results.is_empty() {
            self.activate(updated, None).await;
        }
        self.context.consensus.change(|consensus| {
            self.requests.handle_applied(results, consensus.replica());
            consensus.finish_applying(count);
        });
    }

    /// Continues with the records of another node, if they are valid and newer.
    async fn install(&mut self, fetched: Fetched) {
        let Fetched { transfer, response } = fetched;
        let Some(verified) = self.fetcher.verify(&transfer, response, &self.documents).await else { return };
        let Verified { catalogue, reconciled, snapshot } = verified;
        let conflict = match reconciled {
            Reconciled::Adopted(adoption) => {
                let (updated, replica) =
                    self.fetcher.adopt(&transfer.from, catalogue, adoption, &self.documents).await;
                self.activate(updated, replica).await;
                None
            }
            Reconciled::Conflict(conflict) => Some(conflict),
            Reconciled::Unchanged => None,
        };
        self.fetcher.finish(&transfer, conflict, snapshot, self.documents.catalogue());
    }

    /// Replaces the catalogue and the log. Responds when both are on disk, and this node leads.
    async fn begin_log(&mut self, log: Result<NewLog, FoundingError>) -> Response {
        let NewLog { updated, replica } = match log {
            Ok(log) => log,
            Err(problem) => return Response::rejected(&problem),
        };
        let index = updated.catalogue.index();
        let is_saved = self.context.consensus.expect_new_log();
        self.activate(updated, Some(replica)).await;
        if is_saved.await == Ok(true) {
            return Response::Submitted(index);
        }
        Response::unavailable("this node cannot save the history, and has it only in memory; see its log")
    }

    async fn activate(&mut self, updated: Updated, replica: Option<Replica>) {
        self.documents.activate(updated, replica).await;
        self.publisher.publish(&self.documents, self.fetcher.catch_up());
    }
}

/// How often the loop looks at the replica while somebody waits for it.
const POLL_INTERVAL: Duration = Duration::from_millis(25);
