//! Begins a history, and continues one whose voters were lost.

use std::sync::Arc;

use graticule_node_consensus::history::replica::{
    Ballot, Position, Replica, SavedLog, SnapshotMeta, VoterId,
};
use graticule_node_consensus::history::{
    Catalogue, Entry, RecoveryProof, Response, SignedDocument, VoterChange, check_founding, check_readable,
};
use rand::RngCore;

use super::applying::Updated;
use super::{Driver, rejected, unavailable};

impl Driver {
    /// Begins a history with this node as its only voter.
    pub(super) async fn found(&mut self, documents: Vec<SignedDocument>) -> Response {
        if self.catalogue.index() > 0 {
            return rejected("the fleet has a history; publish changes with `graticule apply`");
        }
        if !self.fetching.peers.is_empty() {
            return rejected("another node has just begun a history, which this one is copying");
        }
        let keys = Arc::clone(&self.keys);
        let oldest = self.mesh.oldest_node();
        let history = self.random();
        let accepted_ms = self.wall_ms();
        let voter = self.new_voter();
        let id = VoterId(voter.id);
        let found = move |catalogue: &mut Catalogue| {
            check_founding(&documents, (&keys.mesh, &keys.root))?;
            oldest.map_or(Ok(()), |(node, format)| check_readable(&documents, &node, format))?;
            *catalogue = Catalogue::found(history, documents, FIRST_INDEX, accepted_ms);
            catalogue.apply(FIRST_INDEX, &Entry::Voter(voter)).map_err(|rejection| rejection.to_string())
        };
        match self.prepare(Arc::default(), found).await {
            (Ok(()), updated) => self.begin_log(id, updated).await,
            (Err(problem), _) => rejected(&problem),
        }
    }

    /// Continues the history with this node as its only voter. `proof` has the operator's signatures, with which
    /// all other nodes follow, including the former voters.
    pub(super) async fn recover(&mut self, proof: RecoveryProof) -> Response {
        if let Err(problem) = self.check_recovery_is_needed() {
            return rejected(&problem);
        }
        let rights = self.keys.rights(&self.in_force);
        let voter = self.new_voter();
        let id = VoterId(voter.id);
        let recover = move |catalogue: &mut Catalogue| catalogue.recover(proof, &voter, &rights);
        match self.prepare(Arc::clone(&self.catalogue), recover).await {
            (Ok(()), updated) => {
                tracing::warn!(
                    index = updated.catalogue.index(),
                    "continuing the history with this node as its only voter"
                );
                self.begin_log(id, updated).await
            }
            (Err(problem), _) => rejected(&problem),
        }
    }

    fn check_recovery_is_needed(&self) -> Result<(), String> {
        if self.catalogue.index() == 0 {
            return Err("this node has no history to continue".to_owned());
        }
        let status = &self.state.borrow().status;
        match self.leader(self.now()) {
            Some(leader) if status.conflicts.is_empty() => {
                Err(format!("the history has a leader, `{leader}`, so its voters are not lost"))
            }
            _ if status.is_behind => {
                Err("this node is copying newer changes from another one; try again".to_owned())
            }
            _ => Ok(()),
        }
    }

    /// Replaces the log by one that begins after the catalogue, and in which only `id` votes. Responds when both
    /// are on disk, and this node leads.
    async fn begin_log(&mut self, id: VoterId, updated: Updated) -> Response {
        let index = updated.catalogue.index();
        let term = self.consensus.read(|consensus| consensus.replica.term()) + 1;
        let snapshot =
            SnapshotMeta { position: Position { term, index }, voters: [id].into_iter().collect() };
        let log = SavedLog { ballot: Ballot { term, vote: None }, snapshot, entries: Vec::new() };
        let Some(mut replica) = self.new_replica(id, &log) else { return rejected("cannot begin a log") };
        // The only voter needs no other vote.
        replica.tick(replica.deadline());
        let saved = self.consensus.change(|consensus| {
            consensus.gives_way = false;
            consensus.saves.rewrite();
            consensus.saves.next_result()
        });
        self.activate(updated, Some(replica)).await;
        if saved.await == Ok(true) {
            return Response::Submitted(index);
        }
        unavailable("this node cannot save the history, and has it only in memory; see its log")
    }

    pub(super) fn new_replica(&self, id: VoterId, log: &SavedLog) -> Option<Replica> {
        let replica = Replica::new(id, log, self.random(), self.now());
        replica.inspect_err(|error| tracing::error!(%error, "cannot replace the log of the history")).ok()
    }

    fn new_voter(&self) -> VoterChange {
        VoterChange { id: self.random(), node: self.keys.node.clone(), is_voter: true }
    }

    pub(super) fn random(&self) -> u64 {
        self.world.random.generator().next_u64()
    }
}

/// The index of the change with which a history begins.
const FIRST_INDEX: u64 = 1;
