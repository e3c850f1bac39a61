//! What the store contains: the replica's log, and the catalogue with the index up to which it is complete.

use crate::storage::history::{Contents, Transaction};
use bytes::{Bytes, BytesMut};
use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;
use graticule_node_consensus::CodecError;
use graticule_node_consensus::history::{Catalogue, TextArchive};
use graticule_node_consensus::raft::{
    Ballot, DecodeError, LogEntry, Position, Replica, ReplicaError, Save, SavedLog, SnapshotMeta, VoterId,
    VoterSet,
};

/// The history as it was saved.
#[derive(Debug, Default)]
pub(crate) struct SavedHistory {
    /// The random number of this node as a voter; `None` for a new store.
    pub id: Option<VoterId>,
    /// The name of the node that the store belongs to; `None` for a new store and for those of release 0.2.0.
    pub node: Option<String>,
    pub log: SavedLog,
    pub(crate) catalogue: Catalogue,
    pub(crate) archive: TextArchive,
}

/// What is wrong with the contents of a store.
#[derive(Debug, thiserror::Error)]
pub enum Damage {
    #[error("the vote is damaged")]
    Vote,
    #[error("the beginning of the log is damaged")]
    LogStart,
    #[error("an entry of the log is damaged: {0}")]
    Entry(#[from] DecodeError),
    #[error(transparent)]
    Log(#[from] ReplicaError),
    #[error(transparent)]
    Record(#[from] CodecError),
    #[error("it contains only a part of the history")]
    Partial,
}

impl SavedHistory {
    /// Decodes the contents of a store.
    pub(crate) fn read(contents: &Contents) -> Result<Self, Damage> {
        Self::read_with(contents, contents.records.iter().map(|(_, record)| record))
    }

    /// Like [`read`](Self::read), with the values of the records apart from the other contents.
    pub(crate) fn read_with(
        contents: &Contents,
        records: impl Iterator<Item = impl AsRef<[u8]>>,
    ) -> Result<Self, Damage> {
        let number = |key: &str| contents.meta.get(key).and_then(|value| value.as_slice().try_into().ok());
        let number = |key: &str| number(key).map(u64::from_be_bytes);
        let meta = |key: &str| contents.meta.get(key).map(Vec::as_slice);
        let entry = |(_, entry): &(u64, Vec<u8>)| LogEntry::decode(Bytes::copy_from_slice(entry));
        let log = SavedLog {
            ballot: meta(BALLOT).map_or(Ok(Ballot::default()), decode_ballot)?,
            snapshot: meta(SNAPSHOT).map_or(Ok(SnapshotMeta::default()), decode_snapshot)?,
            entries: contents.log.iter().map(entry).collect::<Result<_, _>>()?,
        };
        Replica::new(VoterId(0), &log, 0, Moment::default())?;
        let applied = number(APPLIED).unwrap_or_default();
        let mut archive = TextArchive::default();
        let catalogue = archive.restore(
            number(HISTORY).unwrap_or_default(),
            applied,
            number(COMPLETE).unwrap_or(applied),
            contents.records.iter().map(|(key, _)| key.as_slice()),
            records,
        )?;
        let node = meta(NODE).map(|node| String::from_utf8_lossy(node).into_owned());
        Ok(Self { id: number(ID).map(VoterId), node, log, catalogue, archive })
    }
}

/// Returns the transaction that writes everything to an empty store of `node`.
pub(crate) fn save_whole(node: &NodeName, id: VoterId, log: SavedLog, catalogue: &Catalogue) -> Transaction {
    Transaction { records: catalogue.encode_all(), ..save_without_records(node, id, log, catalogue) }
}

/// Like [`save_whole`], without the records of the catalogue.
pub(crate) fn save_without_records(
    node: &NodeName,
    id: VoterId,
    log: SavedLog,
    catalogue: &Catalogue,
) -> Transaction {
    let meta = vec![(ID, id.0.to_be_bytes().to_vec()), (NODE, node.as_str().into())];
    let mut transaction = Transaction { meta, ..Transaction::default() };
    let append = Some((log.snapshot.position.index + 1, log.entries));
    save_log(&mut transaction, Save { ballot: Some(log.ballot), snapshot: Some(log.snapshot), append });
    save_position(&mut transaction, catalogue);
    transaction
}

/// Adds what the replica has to save.
pub(crate) fn save_log(transaction: &mut Transaction, save: Save) {
    let ballot = save.ballot.map(|ballot| (BALLOT, encode_ballot(ballot)));
    let snapshot = save.snapshot.as_ref().map(|snapshot| (SNAPSHOT, encode_snapshot(snapshot)));
    transaction.meta.extend(ballot.into_iter().chain(snapshot));
    transaction.remove_log_until = save.snapshot.map(|snapshot| snapshot.position.index + 1);
    if let Some((first, entries)) = save.append {
        transaction.remove_log_from = Some(first);
        transaction.log = (first..).zip(entries.iter().map(encode_entry)).collect();
    }
}

/// Adds the records of the catalogue that have changed.
pub(crate) fn save_catalogue(transaction: &mut Transaction, catalogue: &mut Catalogue) {
    save_position(transaction, catalogue);
    transaction.records = catalogue.take_unsaved();
}

fn save_position(transaction: &mut Transaction, catalogue: &Catalogue) {
    transaction.meta.push((HISTORY, catalogue.history().to_be_bytes().to_vec()));
    transaction.meta.push((APPLIED, catalogue.index().to_be_bytes().to_vec()));
    transaction.meta.push((COMPLETE, catalogue.complete_until().to_be_bytes().to_vec()));
}

fn encode_entry(entry: &LogEntry) -> Vec<u8> {
    let mut out = BytesMut::new();
    entry.encode(&mut out);
    out.into()
}

fn encode_ballot(ballot: Ballot) -> Vec<u8> {
    let mut out = ballot.term.to_be_bytes().to_vec();
    out.extend(ballot.vote.into_iter().flat_map(|vote| vote.0.to_be_bytes()));
    out
}

fn decode_ballot(bytes: &[u8]) -> Result<Ballot, Damage> {
    let (numbers, rest) = bytes.as_chunks();
    match (numbers, rest) {
        ([term], []) => Ok(Ballot { term: u64::from_be_bytes(*term), vote: None }),
        ([term, vote], []) => {
            Ok(Ballot { term: u64::from_be_bytes(*term), vote: Some(VoterId(u64::from_be_bytes(*vote))) })
        }
        _ => Err(Damage::Vote),
    }
}

/// Encodes where a log begins.
pub(crate) fn encode_snapshot(snapshot: &SnapshotMeta) -> Vec<u8> {
    let mut out = BytesMut::new();
    out.extend_from_slice(&snapshot.position.term.to_be_bytes());
    out.extend_from_slice(&snapshot.position.index.to_be_bytes());
    snapshot.voters.encode(&mut out);
    out.into()
}

/// Decodes what [`encode_snapshot`] has written.
pub(crate) fn decode_snapshot(bytes: &[u8]) -> Result<SnapshotMeta, Damage> {
    let (term, rest) = bytes.split_first_chunk().ok_or(Damage::LogStart)?;
    let (index, voters) = rest.split_first_chunk().ok_or(Damage::LogStart)?;
    let voters = VoterSet::decode(Bytes::copy_from_slice(voters)).map_err(|_| Damage::LogStart)?;
    let position = Position { term: u64::from_be_bytes(*term), index: u64::from_be_bytes(*index) };
    Ok(SnapshotMeta { position, voters })
}

/// The name of the store in the data directory.
pub(crate) const FILE: &str = "history.redb";
const ID: &str = "id";
const NODE: &str = "node";
const BALLOT: &str = "ballot";
const SNAPSHOT: &str = "snapshot";
const HISTORY: &str = "history";
const APPLIED: &str = "applied";
const COMPLETE: &str = "complete";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_log_is_read_again() {
        let id = VoterId(7);
        let ballot = Ballot { term: 3, vote: Some(id) };
        let entries = vec![LogEntry::Term(3), LogEntry::Command(Bytes::from_static(b"payload"))];
        let log = SavedLog { ballot, entries: entries.clone(), ..SavedLog::default() };
        let transaction = save_whole(&"eu-1".parse().unwrap(), id, log, &Catalogue::default());
        let contents = Contents {
            meta: transaction.meta.into_iter().map(|(key, value)| (key.to_owned(), value)).collect(),
            log: transaction.log,
            records: Vec::new(),
        };
        let saved = SavedHistory::read(&contents).unwrap();
        assert_eq!((saved.id, saved.log.ballot, saved.log.entries), (Some(id), ballot, entries));
        assert_eq!(decode_ballot(&encode_ballot(Ballot { term: 3, vote: None })).unwrap().vote, None);
        assert!(decode_ballot(&[1, 2]).is_err() && decode_snapshot(&[0; 17]).is_err());
    }
}
