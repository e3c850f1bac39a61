//! Responds to requests about the history. Only the leader can change it, so other nodes forward requests.

use std::collections::VecDeque;
use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_consensus::history::replica::ReplicaError;
use graticule_node_consensus::history::{
    Catalogue, Change, ChangeRefusal, Contents, Entry, Halt, Progress, Request, Response, SubmitError,
    check_change, check_readable, summary,
};
use graticule_node_runtime::task;
use tokio::sync::oneshot;

use super::applying::apply_entry;
use super::consensus::Consensus;
use super::pending::Awaited;
use super::{Driver, ask_again, rejected};
use crate::history::{HistoryCall, saved};
use crate::peers::Mesh;

type Answer = oneshot::Sender<Response>;

/// A change that has passed the leader's checks.
enum Accepted {
    New(Entry),
    /// The log has it at this index, for example because the response to the first attempt was lost.
    Known(u64),
}

impl Driver {
    pub(super) async fn respond(&mut self, request: Request, is_forwarded: bool, answer: Answer) {
        let response = match request {
            Request::Since(index) => self.records_since(index),
            Request::Report(change) => Response::Report(self.report(change)),
            Request::Identify => {
                Response::Identity(self.consensus.read(|consensus| consensus.replica.id().0))
            }
            request @ (Request::Submit(_) | Request::Confirm | Request::SetVoter { .. })
                if !self.is_leader() =>
            {
                return self.forward(request, is_forwarded, answer);
            }
            // Other nodes may be about to show that this one was restored from a backup.
            Request::Submit(_) | Request::Confirm | Request::SetVoter { .. } if !self.startup.is_over() => {
                ask_again()
            }
            Request::Submit(entry) => return self.submit(entry, answer).await,
            Request::Confirm => return self.confirm(answer),
            Request::SetVoter { node, is_voter: true } => return self.identify(node, answer),
            Request::SetVoter { node, is_voter: false } => return self.remove_voter(&node, answer),
        };
        let _ = answer.send(response);
    }

    fn records_since(&self, index: u64) -> Response {
        let update = self.catalogue.since(index);
        let snapshot = self.consensus.read(|consensus| consensus.replica.snapshot_at(update.index));
        let snapshot = snapshot.map(|snapshot| Contents(saved::encode_snapshot(&snapshot).into()));
        Response::Update { update, snapshot }
    }

    /// Forwards a request to the leader, or to a voter if the leader is unknown.
    fn forward(&self, request: Request, is_forwarded: bool, answer: Answer) {
        let leader = self.leader(self.now());
        if is_forwarded {
            let leader = leader.map(|leader| leader.to_string());
            let _ = answer.send(Response::Refused(SubmitError::NotLeader { leader }));
            return;
        }
        if self.catalogue.index() == 0 {
            let _ = answer.send(rejected(NO_HISTORY));
            return;
        }
        let announced = leader.as_ref().and_then(|leader| self.fetching.peers.progress(leader));
        let cannot_confirm =
            request == Request::Confirm && announced.is_some_and(|progress| progress.lineage.is_none());
        let voters = self.catalogue.voters().filter(|voter| voter.is_voter).map(|voter| voter.node.clone());
        let candidates: VecDeque<_> =
            leader.into_iter().chain(voters).filter(|node| *node != self.keys.node).collect();
        let mesh = self.mesh.clone();
        task::spawn_detached("history request", async move {
            let response = match candidates.front().filter(|_| cannot_confirm) {
                Some(leader) => progress_of_earlier_release(&mesh, leader).await,
                None => call_leader(&mesh, candidates, &request).await,
            };
            let _ = answer.send(response);
        });
    }

    fn confirm(&mut self, answer: Answer) {
        let now = self.now();
        let awaited = self.consensus.change(|Consensus { replica, .. }| Awaited::Confirmation {
            round: replica.begin_round(now),
            last: replica.last().index,
        });
        self.pending.add(awaited, now, answer);
    }

    async fn submit(&mut self, entry: Entry, answer: Answer) {
        let term = self.consensus.read(|consensus| consensus.replica.term());
        let accepted = match entry {
            Entry::Change(change) => self.accept(change).await,
            Entry::Halt(Halt { change, reason, .. }) => {
                Ok(Accepted::New(Entry::Halt(self.halt(change, reason).await)))
            }
            Entry::Stage(_) | Entry::Voter(_) | Entry::Holders(_) => {
                Err("only the leader writes such entries".to_owned())
            }
        };
        let now = self.now();
        let response = match accepted {
            // Another leader may have written entries that the checks have not seen.
            _ if self.consensus.read(|consensus| consensus.replica.term()) != term => ask_again(),
            Ok(Accepted::Known(index)) if index <= self.catalogue.index() => Response::Submitted(index),
            Ok(Accepted::Known(index)) => {
                match self.consensus.read(|consensus| consensus.replica.position_at(index)) {
                    Some(position) => return self.pending.add(Awaited::Entry(position), now, answer),
                    None => ask_again(),
                }
            }
            Ok(Accepted::New(entry)) => {
                match self.consensus.change(|consensus| consensus.replica.propose(entry.encode().into(), now))
                {
                    Ok(position) => return self.pending.add(Awaited::Entry(position), now, answer),
                    Err(ReplicaError::NotLeader(_)) => ask_again(),
                    Err(error) => rejected(&error),
                }
            }
            Err(problem) => rejected(&problem),
        };
        let _ = answer.send(response);
    }

    /// Checks a change against the documents after all entries of the log, also those that are not committed yet.
    /// Two writers could otherwise claim the same host within one round trip.
    async fn accept(&self, change: Change) -> Result<Accepted, String> {
        let change = Change { accepted_ms: self.wall_ms(), ..change };
        let catalogue = Arc::clone(&self.catalogue);
        let keys = Arc::clone(&self.keys);
        let oldest = self.mesh.oldest_node();
        let unapplied = self.consensus.read(|consensus| consensus.replica.commands_after(catalogue.index()));
        let checking = self.background.run(move || {
            let mut catalogue = Catalogue::clone(&catalogue);
            for (index, payload) in unapplied {
                // Its own request learns if an entry has no effect.
                let _ = apply_entry(&mut catalogue, index, &payload);
            }
            if let Some(index) = catalogue.published(&change) {
                return Ok(Accepted::Known(index));
            }
            check_change(&catalogue, (&keys.mesh, &keys.root), &change)?;
            oldest.map_or(Ok(()), |(node, format)| check_readable(change.documents(), &node, format))?;
            let summary = Some(summary(&catalogue, &change.revisions));
            Ok(Accepted::New(Entry::Change(Change { summary, ..change })))
        });
        let checked: Result<_, ChangeRefusal> =
            checking.await.ok_or("the check of the documents has panicked")?;
        checked.map_err(|refusal| {
            if matches!(refusal, ChangeRefusal::Signature(_)) {
                self.count_rejected(1);
                tracing::error!(%refusal, "rejected a change because of its signature");
            }
            refusal.to_string()
        })
    }

    /// Asks a node for the number by which it can become a voter.
    fn identify(&self, node: NodeName, answer: Answer) {
        let mesh = self.mesh.clone();
        let calls = self.calls.clone();
        task::spawn_detached("history request", async move {
            let identity = match mesh.call_history(&node, &Request::Identify).await {
                Ok(Response::Identity(identity)) => Ok(identity),
                Ok(_) => {
                    Err(SubmitError::Rejected(format!("`{node}` has no `[history]` in its configuration")))
                }
                Err(error) => Err(SubmitError::Rejected(error)),
            };
            if let Some(calls) = calls.upgrade() {
                let _ = calls.send(HistoryCall::Identified { node, identity, answer }).await;
            }
        });
    }
}

/// Sends a request to one candidate after the other, until the leader responds.
async fn call_leader(mesh: &Mesh, mut candidates: VecDeque<NodeName>, request: &Request) -> Response {
    for _ in 0..FORWARDED_CALLS_MAX {
        let Some(node) = candidates.pop_front() else { break };
        match mesh.call_history(&node, request).await {
            Ok(Response::Refused(SubmitError::NotLeader { leader })) => {
                // The leader comes next, wherever it was in the list.
                if let Some(leader) = leader.and_then(|leader| leader.parse().ok()) {
                    candidates.push_front(leader);
                }
            }
            Ok(response) => return response,
            Err(error) => tracing::debug!(%node, error, "cannot forward a request about the history"),
        }
    }
    ask_again()
}

/// Asks a leader of release 0.2.0 for its last index, which is as close as it gets to a confirmation.
async fn progress_of_earlier_release(mesh: &Mesh, leader: &NodeName) -> Response {
    let Ok(Response::Update { update, .. }) = mesh.call_history(leader, &Request::Since(u64::MAX)).await
    else {
        return ask_again();
    };
    let epoch = update.epoch();
    Response::Confirmed(Progress {
        history: epoch.history,
        recoveries: epoch.recoveries,
        index: update.index,
        ..Progress::default()
    })
}

/// The response if there is nothing to change.
const NO_HISTORY: &str = "the fleet has no history yet; begin one with `graticule history found DIR`";
/// The maximum number of nodes that are asked for the leader.
const FORWARDED_CALLS_MAX: usize = 8;
