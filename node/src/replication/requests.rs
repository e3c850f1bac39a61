//! Responds to requests about the history. Only the leader can change it, so other nodes forward requests.

use std::collections::VecDeque;
use std::sync::Arc;

use graticule_gossip_core::NodeName;
use graticule_node_core::history::{
    Change, ChangeRefusal, Contents, Entry, Halt, Request, Response, SubmitError, check_change,
};
use tokio::sync::oneshot;

use super::{Driver, rejected};
use crate::history::{HistoryCall, saved};
use crate::peers::Mesh;
use crate::task;

type Answer = oneshot::Sender<Response>;

impl Driver {
    pub(super) async fn respond(&mut self, request: Request, is_forwarded: bool, answer: Answer) {
        let response = match request {
            Request::Since(index) => self.records_since(index),
            Request::Report(change) => Response::Report(self.report(change)),
            Request::Identify => Response::Identity(self.parts.replica.id().0),
            request @ (Request::Submit(_) | Request::SetVoter { .. })
                if !self.parts.replica.role().is_leader() =>
            {
                return self.forward(request, is_forwarded, answer);
            }
            Request::Submit(entry) => return self.submit(entry, answer).await,
            Request::SetVoter { node, is_voter: true } => return self.identify(node, answer),
            Request::SetVoter { node, is_voter: false } => return self.remove_voter(&node, answer),
        };
        let _ = answer.send(response);
    }

    fn records_since(&self, index: u64) -> Response {
        let update = self.parts.catalogue.since(index);
        let snapshot = self.parts.replica.snapshot_at(update.index);
        let snapshot = snapshot.map(|snapshot| Contents(saved::encode_snapshot(&snapshot).into()));
        Response::Update { update, snapshot }
    }

    /// Forwards a request to the leader, or to a voter if the leader is unknown.
    fn forward(&self, request: Request, is_forwarded: bool, answer: Answer) {
        let leader = self.leader();
        if is_forwarded {
            let leader = leader.map(|leader| leader.to_string());
            let _ = answer.send(Response::Refused(SubmitError::NotLeader { leader }));
            return;
        }
        let own = &self.parts.keys.node;
        let voters = self.parts.catalogue.voters().filter(|voter| voter.is_voter && voter.node != *own);
        let candidates: VecDeque<_> =
            leader.into_iter().chain(voters.map(|voter| voter.node.clone())).collect();
        if candidates.is_empty() {
            let _ = answer.send(rejected(NO_HISTORY));
            return;
        }
        let mesh = self.mesh.clone();
        task::spawn_detached("history request", async move {
            let _ = answer.send(call_leader(&mesh, candidates, &request).await);
        });
    }

    async fn submit(&mut self, entry: Entry, answer: Answer) {
        if let Entry::Change(change) = &entry
            && let Some(index) = self.parts.catalogue.published(change)
        {
            return drop(answer.send(Response::Submitted(index)));
        }
        let entry = match entry {
            Entry::Change(change) => self.accept(change).await.map(Entry::Change),
            Entry::Halt(Halt { change, reason, .. }) => Ok(Entry::Halt(self.halt(change, reason).await)),
            Entry::Stage(_) | Entry::Voter(_) | Entry::Holders(_) => {
                Err("only the leader writes such entries".to_owned())
            }
        };
        let now = self.parts.world.clock.now();
        let proposed = entry.and_then(|entry| {
            let proposed = self.parts.replica.propose(entry.encode().into(), now);
            proposed.map_err(|error| error.to_string())
        });
        match proposed {
            Ok(position) => self.pending.add(position, now, answer),
            Err(problem) => drop(answer.send(rejected(&problem))),
        }
    }

    /// Checks a change before it becomes part of the log.
    async fn accept(&self, change: Change) -> Result<Change, String> {
        let change = Change { accepted_ms: self.wall_ms(), ..change };
        let (catalogue, keys) = (Arc::clone(&self.parts.catalogue), Arc::clone(&self.parts.keys));
        let checking = self
            .parts
            .background
            .run(move || check_change(&catalogue, (&keys.mesh, &keys.root), &change).map(|()| change));
        match checking.await {
            Some(Ok(change)) => Ok(change),
            Some(Err(refusal)) => {
                if matches!(refusal, ChangeRefusal::Signature(_)) {
                    self.count_rejected(1);
                    tracing::error!(%refusal, "rejected a change because of its signature");
                }
                Err(refusal.to_string())
            }
            None => Err("the check of the documents has panicked".to_owned()),
        }
    }

    /// Asks a node for the number by which it can become a voter.
    fn identify(&self, node: NodeName, answer: Answer) {
        let (mesh, calls) = (self.mesh.clone(), self.calls.clone());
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
    Response::Refused(SubmitError::NotLeader { leader: None })
}

/// The response if there is nothing to change.
const NO_HISTORY: &str = "the fleet has no history yet; begin one with `graticule history found DIR`";
/// The maximum number of nodes that are asked for the leader.
const FORWARDED_CALLS_MAX: usize = 8;
