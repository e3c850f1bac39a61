//! Begins a history on the disks of nodes that have never run, for fleets that start on one machine.

use std::path::{Path, PathBuf};
use std::thread::{self, ScopedJoinHandle};
use std::time::UNIX_EPOCH;

use crate::storage::history::{Store, Transaction};
use graticule_gossip_core::NodeName;
use graticule_node_consensus::history::{Catalogue, Entry, SignedDocument, VoterChange};
use graticule_node_consensus::raft::{Ballot, Position, SavedLog, SnapshotMeta, VoterId};
use graticule_node_runtime::world::{Disk, World};
use rand::Rng;

use super::offline_error::OfflineError;
use super::saved;

/// A node that is to start with a history.
#[derive(Debug)]
pub struct PreparedNode {
    pub name: NodeName,
    /// Its data directory, which is created.
    pub data: PathBuf,
    pub is_voter: bool,
}

/// Writes a history that begins with `documents` to the disks of `nodes`. They have the documents when they
/// start, and do not look for a history at their seeds.
pub fn prepare(
    world: &World,
    nodes: &[PreparedNode],
    documents: Vec<SignedDocument>,
) -> Result<(), OfflineError> {
    let mut random = world.random.generator();
    let nodes: Vec<_> = nodes.iter().map(|node| (node, VoterId(random.next_u64()))).collect();
    let voters = || nodes.iter().filter(|(node, _)| node.is_voter);
    let accepted = world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default();
    let mut catalogue =
        Catalogue::found(random.next_u64(), documents, BEGINNING.index, accepted.as_millis() as u64);
    for (node, id) in voters() {
        let voter = VoterChange { id: id.0, node: node.name.clone(), is_voter: true, wanted: None };
        catalogue.apply(BEGINNING.index, &Entry::Voter(voter))?;
    }
    let voters = SnapshotMeta { position: BEGINNING, voters: voters().map(|(_, id)| *id).collect() };
    let stores = nodes.iter().map(|(node, id)| (&*node.data, contents(node, *id, &catalogue, &voters)));
    create_stores(&*world.disk, stores)
}

/// Returns what the store of a node contains: the catalogue, and for a voter the beginning of its log.
fn contents(
    node: &PreparedNode,
    id: VoterId,
    catalogue: &Catalogue,
    log_start: &SnapshotMeta,
) -> Transaction {
    let ballot = Ballot { term: BEGINNING.term, vote: None };
    let log = node.is_voter.then(|| SavedLog { ballot, snapshot: log_start.clone(), entries: Vec::new() });
    saved::save_whole(&node.name, id, log.unwrap_or_default(), catalogue)
}

/// Creates all stores at once, because each is synced to disk several times.
fn create_stores<'s>(
    disk: &dyn Disk,
    stores: impl Iterator<Item = (&'s Path, Transaction)>,
) -> Result<(), OfflineError> {
    thread::scope(|scope| {
        let threads = stores.map(|(data, contents)| scope.spawn(move || create_store(disk, data, contents)));
        let threads: Vec<_> = threads.collect();
        let mut created = threads.into_iter().map(ScopedJoinHandle::join);
        created.try_for_each(|created| created.unwrap_or(Err(OfflineError::Panicked)))
    })
}

fn create_store(disk: &dyn Disk, data: &Path, contents: Transaction) -> Result<(), OfflineError> {
    disk.create_directory(data).map_err(|error| OfflineError::Directory { path: data.to_owned(), error })?;
    let (mut store, _) = Store::open(disk, &data.join(saved::FILE))?;
    Ok(store.write(contents)?)
}

/// The position in the log at which the history begins.
const BEGINNING: Position = Position { term: 1, index: 1 };

#[cfg(test)]
mod tests {
    use graticule_node_consensus::history::{Contents, DocumentPath};

    use super::*;
    use crate::history::saved::SavedHistory;
    use crate::history::signing_key::SigningKey;

    #[test]
    fn all_nodes_begin_with_the_documents_and_only_voters_with_a_log() {
        let home = tempfile::tempdir().unwrap();
        let key = SigningKey::create(&home.path().join("key")).unwrap();
        let contents = Some(Contents("version = 1".into()));
        let fleet = key.sign(&"atlas".parse().unwrap(), DocumentPath::fleet(), 1, contents).unwrap();
        let nodes = [("a", true), ("b", false)].map(|(name, is_voter)| PreparedNode {
            name: name.parse().unwrap(),
            data: home.path().join(name),
            is_voter,
        });
        let world = World::system();
        prepare(&world, &nodes, vec![fleet.clone()]).unwrap();
        let saved = nodes.map(|node| {
            let (_, contents) = Store::open(&*world.disk, &node.data.join(saved::FILE)).unwrap();
            SavedHistory::read(&contents).unwrap()
        });
        for saved in &saved {
            assert_eq!(saved.catalogue.active(&DocumentPath::fleet()), Some(&fleet));
            assert_eq!(saved.catalogue.voters().map(|voter| voter.node.as_str()).collect::<Vec<_>>(), ["a"]);
        }
        let [voter, other] = &saved;
        assert_eq!(voter.log.snapshot.voters.voters().collect::<Vec<_>>(), Vec::from_iter(voter.id));
        assert!(other.log.snapshot.voters.is_empty() && other.id.is_some());
    }
}
