//! Begins a history, and continues one whose voters were lost.

use std::sync::Arc;

use graticule_node_consensus::history::{
    Catalogue, Entry, RecoveryProof, SignedDocument, VoterChange, check_founding, check_readable,
};
use graticule_node_consensus::raft::{Ballot, Position, Replica, SavedLog, SnapshotMeta, VoterId};
use graticule_node_consensus::replication::CatchUp;

use super::context::Context;
use super::documents::{Documents, Updated};
use crate::history::HistoryStatus;

/// A catalogue, and a log that begins after it and in which only this node votes.
pub(super) struct NewLog {
    pub(super) updated: Updated,
    pub(super) replica: Replica,
}

/// Prepares a history that begins with the documents `signed`.
pub(super) async fn found(
    context: &Context,
    documents: &Documents,
    catch_up: &CatchUp,
    signed: Vec<SignedDocument>,
) -> Result<NewLog, String> {
    if documents.catalogue().index() > 0 {
        return Err("the fleet has a history; publish changes with `graticule apply`".to_owned());
    }
    if !catch_up.peers().is_empty() {
        return Err("another node has just begun a history, which this one is copying".to_owned());
    }
    let keys = Arc::clone(&context.keys);
    let oldest = context.mesh.oldest_node();
    let history = context.random();
    let accepted_ms = context.wall_ms();
    let voter = new_voter(context);
    let id = VoterId(voter.id);
    let found = move |catalogue: &mut Catalogue| {
        check_founding(&signed, keys.root_signers())?;
        oldest.map_or(Ok(()), |(node, format)| check_readable(&signed, &node, format))?;
        *catalogue = Catalogue::found(history, signed, FIRST_INDEX, accepted_ms);
        catalogue.apply(FIRST_INDEX, &Entry::Voter(voter)).map_err(|rejection| rejection.to_string())
    };
    let (result, updated) = documents.prepare(Arc::default(), found).await;
    result?;
    new_log(context, id, updated)
}

/// Prepares to continue the history without its voters. `proof` has the operator's signatures, with which all other
/// nodes follow, including the former voters.
pub(super) async fn recover(
    context: &Context,
    documents: &Documents,
    catch_up: &CatchUp,
    status: &HistoryStatus,
    proof: RecoveryProof,
) -> Result<NewLog, String> {
    if documents.catalogue().index() == 0 {
        return Err("this node has no history to continue".to_owned());
    }
    if let Some(leader) =
        context.leader(catch_up, context.now()).or_else(|| status.unreachable_leader.clone())
        && status.conflicts.is_empty()
    {
        return Err(format!("the history has a leader, `{leader}`, so its voters are not lost"));
    }
    if status.is_behind {
        return Err("this node is copying newer changes from another one; try again".to_owned());
    }
    let rights = context.keys.rights(documents.in_force());
    let voter = new_voter(context);
    let id = VoterId(voter.id);
    let recover = move |catalogue: &mut Catalogue| catalogue.recover(proof, &voter, &rights);
    let (result, updated) = documents.prepare(Arc::clone(documents.catalogue()), recover).await;
    result?;
    tracing::warn!(
        index = updated.catalogue.index(),
        "continuing the history with this node as its only voter"
    );
    new_log(context, id, updated)
}

fn new_log(context: &Context, id: VoterId, updated: Updated) -> Result<NewLog, String> {
    let index = updated.catalogue.index();
    let term = context.consensus.read(|consensus| consensus.replica().term()) + 1;
    let snapshot = SnapshotMeta { position: Position { term, index }, voters: [id].into_iter().collect() };
    let log = SavedLog { ballot: Ballot { term, vote: None }, snapshot, entries: Vec::new() };
    let mut replica = context.new_replica(id, &log).ok_or("cannot begin a log")?;
    // The only voter needs no other vote.
    replica.tick(replica.deadline());
    Ok(NewLog { updated, replica })
}

fn new_voter(context: &Context) -> VoterChange {
    VoterChange { id: context.random(), node: context.keys.node.clone(), is_voter: true, wanted: None }
}

/// The index of the change with which a history begins.
const FIRST_INDEX: u64 = 1;
