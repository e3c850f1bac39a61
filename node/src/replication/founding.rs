//! Begins a history, and continues one whose voters were lost.

use std::sync::Arc;

use graticule_node_core::history::replica::{
    Ballot, Position, Replica, ReplicaError, Save, SavedLog, SnapshotMeta, VoterId,
};
use graticule_node_core::history::{Catalogue, Entry, Response, SignedDocument, VoterChange, check_founding};
use rand::RngCore;

use super::{Driver, rejected};
use crate::history::saved;
use crate::history::store::Transaction;

impl Driver {
    /// Begins a history with this node as its only voter.
    pub(super) async fn found(&mut self, documents: Vec<SignedDocument>) -> Response {
        if self.parts.catalogue.index() > 0 {
            return rejected("the fleet has a history; publish changes with `graticule apply`");
        }
        if self.fetching.heard > (0, 0) {
            return rejected("another node has just begun a history, which this one is copying");
        }
        let documents = match self.check_founding(documents).await {
            Ok(documents) => documents,
            Err(problem) => return rejected(&problem),
        };
        let now = self.parts.world.clock.now();
        if let Err(error) = self.parts.replica.found(now) {
            return rejected(&error);
        }
        let index = self.parts.replica.committed().index;
        let accepted_ms = self.wall_ms();
        let voter =
            VoterChange { id: self.parts.replica.id().0, node: self.parts.keys.node.clone(), is_voter: true };
        let found = move |catalogue: &mut Catalogue| {
            *catalogue = Catalogue::found(voter.id, documents, index, accepted_ms);
            // The first entry about a voter contradicts nothing.
            let _ = catalogue.apply(index, &Entry::Voter(voter));
        };
        // Saved together with the log, because neither can be continued without the other.
        let mut transaction = Transaction::default();
        saved::save_log(&mut transaction, self.parts.replica.output().save);
        self.update_catalogue(transaction, found).await;
        // The log does not contain the documents, so other nodes have to copy them from the catalogue.
        self.parts.replica.compact(index, usize::MAX);
        self.execute().await;
        Response::Submitted(index)
    }

    async fn check_founding(&self, documents: Vec<SignedDocument>) -> Result<Vec<SignedDocument>, String> {
        let keys = Arc::clone(&self.parts.keys);
        let check = move || check_founding(&documents, (&keys.mesh, &keys.root)).map(|()| documents);
        let checked = self.parts.background.run(check).await;
        checked.ok_or("the check of the documents has panicked")?
    }

    /// Continues the history with this node as its only voter. `proof` is the operator's signature, with which
    /// all other nodes follow, including the former voters.
    pub(super) async fn recover(&mut self, proof: SignedDocument) -> Response {
        let index = self.parts.catalogue.index();
        if index == 0 {
            return rejected("this node has no history to continue");
        }
        if let Some(leader) = self.leader() {
            return rejected(&format!("the history has a leader, `{leader}`, so its voters are not lost"));
        }
        let rights = self.parts.keys.rights(&self.parts.in_force);
        if let Err(problem) = Arc::make_mut(&mut self.parts.catalogue).recover(proof, &rights) {
            return rejected(&problem);
        }
        let id = VoterId(self.random());
        let position = Position { term: self.parts.replica.term() + 1, index };
        let snapshot = SnapshotMeta { position, voters: [id].into_iter().collect() };
        if let Err(problem) = self.begin_log(id, snapshot).await {
            return rejected(&problem);
        }
        // The only voter needs no other vote, so this makes it the leader.
        self.parts.replica.tick(self.parts.replica.deadline());
        self.execute().await;
        if let Err(error) = self.propose_only_voter(id) {
            return rejected(&error);
        }
        self.execute().await;
        tracing::warn!(index, "continued the history with this node as its only voter");
        Response::Submitted(self.parts.catalogue.index())
    }

    /// Proposes the entries that replace all voters by this node.
    fn propose_only_voter(&mut self, id: VoterId) -> Result<(), ReplicaError> {
        let now = self.parts.world.clock.now();
        let voters = self.parts.catalogue.voters().filter(|voter| voter.is_voter);
        let lost =
            voters.map(|voter| VoterChange { id: voter.id, node: voter.node.clone(), is_voter: false });
        let own = VoterChange { id: id.0, node: self.parts.keys.node.clone(), is_voter: true };
        for change in lost.chain([own]) {
            self.parts.replica.propose(Entry::Voter(change).encode().into(), now)?;
        }
        Ok(())
    }

    /// Forgets the log after other voters have continued the history without this one.
    pub(super) async fn leave_replaced_voters(&mut self) {
        tracing::warn!("this node's history was continued by other voters; following them");
        if let Err(error) = self.begin_log(VoterId(self.random()), SnapshotMeta::default()).await {
            tracing::error!(
                error,
                "cannot replace the log of the history; delete its file and restart the node"
            );
        }
    }

    /// Replaces the log by one that begins with `snapshot`, and this node's number as a voter. The entries
    /// after the last one that was applied belong to the former voters.
    async fn begin_log(&mut self, id: VoterId, snapshot: SnapshotMeta) -> Result<(), String> {
        let ballot = Ballot { term: snapshot.position.term, vote: None };
        let log = SavedLog { ballot, snapshot: snapshot.clone(), entries: Vec::new() };
        let replica = Replica::new(id, &log, self.random(), self.parts.world.clock.now());
        self.parts.replica = replica.map_err(|error| error.to_string())?;
        let mut transaction = saved::save_id(id);
        let save = Save { ballot: Some(ballot), snapshot: Some(snapshot), append: None };
        saved::save_log(&mut transaction, save);
        saved::save_catalogue(&mut transaction, Arc::make_mut(&mut self.parts.catalogue));
        transaction.remove_log_from = Some(0);
        self.write(transaction).await;
        Ok(())
    }

    fn random(&self) -> u64 {
        self.parts.world.chance.generator().next_u64()
    }
}
