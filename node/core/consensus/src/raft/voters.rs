//! The voters of a log: their identities, majorities, and changes of who votes.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use noraft::{ClusterConfig, NodeId};

use super::DecodeError;

/// Identifies a voter: a random number that is created with its disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VoterId(pub u64);

impl From<NodeId> for VoterId {
    fn from(id: NodeId) -> Self {
        Self(id.get())
    }
}

impl From<VoterId> for NodeId {
    fn from(id: VoterId) -> Self {
        Self::new(id.0)
    }
}

/// Who votes at a position of the log.
///
/// While voters are added or removed, both the old and the new voters decide, each with a majority. A new
/// voter first learns: it receives the log, but has no vote until it has caught up.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VoterSet(pub(super) ClusterConfig);

impl VoterSet {
    /// Returns everyone who votes, sorted. This includes voters that are being removed.
    pub fn voters(&self) -> impl Iterator<Item = VoterId> {
        self.0.voters.union(&self.0.new_voters).copied().map(VoterId::from)
    }

    /// Returns those that will vote as soon as they have caught up, sorted.
    pub fn learners(&self) -> impl Iterator<Item = VoterId> {
        self.0.non_voters.iter().copied().map(VoterId::from)
    }

    /// Returns whether a voter is being added or removed.
    pub fn is_changing(&self) -> bool {
        self.0.is_joint_consensus() || !self.0.non_voters.is_empty()
    }

    /// Returns whether there are no voters, which is the case only before the first entry of a log.
    pub fn is_empty(&self) -> bool {
        self.0.voters.is_empty()
    }

    /// Appends the identities of all voters and learners.
    pub fn encode(&self, out: &mut BytesMut) {
        for ids in [&self.0.voters, &self.0.new_voters, &self.0.non_voters] {
            out.put_u8(ids.len() as u8);
            for id in ids {
                out.put_u64(id.get());
            }
        }
    }

    /// Decodes what [`encode`](Self::encode) has written. Nothing may follow it.
    pub fn decode(mut bytes: Bytes) -> Result<Self, DecodeError> {
        let voters = decode_ids(&mut bytes)?;
        let new_voters = decode_ids(&mut bytes)?;
        let non_voters = decode_ids(&mut bytes)?;
        let is_consistent = non_voters.is_disjoint(&voters)
            && non_voters.is_disjoint(&new_voters)
            && (!voters.is_empty() || new_voters.is_empty() && non_voters.is_empty());
        if bytes.is_empty() && is_consistent {
            Ok(Self(ClusterConfig { voters, new_voters, non_voters }))
        } else {
            Err(DecodeError::Malformed("voters"))
        }
    }
}

impl FromIterator<VoterId> for VoterSet {
    /// Returns the set in which all of these vote.
    fn from_iter<T: IntoIterator<Item = VoterId>>(voters: T) -> Self {
        let voters = voters.into_iter().map(NodeId::from).collect();
        Self(ClusterConfig { voters, ..ClusterConfig::default() })
    }
}

fn decode_ids(bytes: &mut Bytes) -> Result<BTreeSet<NodeId>, DecodeError> {
    let count = usize::from(bytes.try_get_u8()?);
    if count > VOTERS_MAX {
        return Err(DecodeError::TooLarge("voters"));
    }
    let mut ids = BTreeSet::new();
    for _ in 0..count {
        let id = NodeId::new(bytes.try_get_u64()?);
        if ids.last().is_some_and(|last| *last >= id) {
            return Err(DecodeError::Malformed("order of voters"));
        }
        ids.insert(id);
    }
    Ok(ids)
}

/// Returns whether `agrees` holds for a majority of the voters and, during a change, for a majority of
/// the new voters, too.
pub(super) fn is_majority(config: &ClusterConfig, agrees: impl Fn(NodeId) -> bool) -> bool {
    let majority = |ids: &BTreeSet<NodeId>| 2 * ids.iter().filter(|id| agrees(**id)).count() > ids.len();
    majority(&config.voters) && (config.new_voters.is_empty() || majority(&config.new_voters))
}

/// Returns whether `id` votes.
pub(super) fn is_voter(config: &ClusterConfig, id: NodeId) -> bool {
    config.voters.contains(&id) || config.new_voters.contains(&id)
}

/// The maximum number of voters.
pub const VOTERS_MAX: usize = 7;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn majorities_of_the_old_and_the_new_voters_decide_during_a_change() {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect();
        let config =
            ClusterConfig { voters: ids(&[1, 2, 3]), new_voters: ids(&[3, 4, 5]), non_voters: ids(&[6]) };
        let agree = |agreeing: &[u64]| is_majority(&config, |id| agreeing.contains(&id.get()));
        assert!(agree(&[1, 3, 4]));
        assert!(!agree(&[1, 2, 3]), "only one of the new voters");
        assert!(!agree(&[3, 4, 5, 6]), "only one of the old voters");
    }
}
