//! What the connected nodes announce about their histories, and which of these conflict with this node's.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::catalogue::{Catalogue, Conflict, ConflictKind, Epoch, Relation};
use super::messages::{Condition, ConflictReport, Progress};

/// The histories of the nodes that have announced theirs lately.
#[derive(Debug, Default)]
pub struct PeerHistories {
    peers: BTreeMap<NodeName, Peer>,
    /// The results of comparisons with `own`. Most nodes have the same records, which are copied only once.
    comparisons: Vec<Comparison>,
    own: Contents,
}

#[derive(Debug)]
struct Peer {
    progress: Progress,
    announced_at: Moment,
    /// Stays until a comparison shows otherwise.
    conflict: Option<Conflict>,
}

#[derive(Debug)]
struct Comparison {
    contents: Contents,
    conflict: Option<Conflict>,
    until: Moment,
}

/// What decides about the result of a comparison, as far as nodes announce it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Contents {
    epoch: Epoch,
    checksum: Option<u64>,
    voters: u32,
}

/// What this node can get from another one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Offer {
    Nothing,
    /// The later entries of the same history, if it has any.
    Continuation,
    /// All records, to compare them.
    Comparison,
}

impl Contents {
    fn of(progress: &Progress) -> Self {
        let lineage = progress.lineage.unwrap_or_default();
        Self { epoch: progress.epoch(), checksum: lineage.checksum, voters: lineage.voters }
    }
}

impl PeerHistories {
    /// Records what a node has announced.
    pub fn record(
        &mut self,
        node: &NodeName,
        progress: Progress,
        catalogue: &Catalogue,
        now: Moment,
    ) -> Offer {
        self.update(catalogue, now);
        let contents = Contents::of(&progress);
        let relation = catalogue.relation(&progress);
        let is_equal = relation == Relation::Same
            && contents.checksum.is_some()
            && contents.checksum == self.own.checksum;
        let compared = self.comparisons.iter().find(|known| known.contents == contents);
        let conflict = match compared {
            _ if is_equal || relation == Relation::Replaced => None,
            Some(compared) => compared.conflict,
            None => self.peers.get(node).and_then(|peer| peer.conflict),
        };
        let offer = match relation {
            Relation::Same if conflict.is_none() => Offer::Continuation,
            Relation::Same | Relation::Unclear if compared.is_none() => Offer::Comparison,
            _ => Offer::Nothing,
        };
        self.peers.insert(node.clone(), Peer { progress, announced_at: now, conflict });
        offer
    }

    /// Returns whether the records of a node with this progress were compared lately.
    pub fn is_compared(&self, progress: &Progress) -> bool {
        self.comparisons.iter().any(|known| known.contents == Contents::of(progress))
    }

    /// Records the result of comparing all records of a node that had announced `progress`.
    pub fn compared(&mut self, progress: &Progress, conflict: Option<Conflict>, now: Moment) {
        let contents = Contents::of(progress);
        let until = now + if conflict.is_some() { CONFLICT_LIFETIME } else { AGREEMENT_LIFETIME };
        self.comparisons.push(Comparison { contents, conflict, until });
        for peer in self.peers.values_mut().filter(|peer| Contents::of(&peer.progress) == contents) {
            peer.conflict = conflict;
        }
    }

    /// Forgets silent nodes, and comparisons that are old or were made with another catalogue.
    pub fn update(&mut self, catalogue: &Catalogue, now: Moment) {
        let own = Contents::of(&Progress::of(catalogue));
        self.peers.retain(|_, peer| now.since(peer.announced_at) < SILENCE_MAX);
        self.comparisons.retain(|comparison| own == self.own && now < comparison.until);
        if own.epoch != self.own.epoch {
            self.peers.values_mut().for_each(|peer| peer.conflict = None);
        }
        self.own = own;
    }

    /// Returns whether no node has announced a history.
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Returns whether a node has announced something that `catalogue` may lack, and that is no known conflict.
    pub fn are_ahead_of(&self, catalogue: &Catalogue) -> bool {
        self.peers.values().filter(|peer| peer.conflict.is_none()).any(|peer| {
            match catalogue.relation(&peer.progress) {
                Relation::Same => peer.progress.index > catalogue.index(),
                Relation::Unclear => !self.is_compared(&peer.progress),
                Relation::Replaced => false,
            }
        })
    }

    /// Returns the nodes that have announced other documents or changes than this node has, whether they conflict or
    /// are only on their way.
    pub fn differing(&self, catalogue: &Catalogue) -> impl Iterator<Item = &NodeName> {
        let own = Contents::of(&Progress::of(catalogue));
        let differs = move |progress: &Progress| {
            let theirs = Contents::of(progress);
            let is_same_epoch = theirs.epoch.compare(&own.epoch).is_some_and(Ordering::is_eq);
            let checksums = theirs.checksum.zip(own.checksum);
            !is_same_epoch || checksums.is_some_and(|(theirs, own)| theirs != own)
        };
        self.peers.iter().filter(move |(_, peer)| differs(&peer.progress)).map(|(node, _)| node)
    }

    /// Returns the leader that a voter of this node's history has named last.
    pub fn leader(&self, now: Moment) -> Option<NodeName> {
        let recent = self.of_own_epoch().filter(|(_, peer)| now.since(peer.announced_at) <= LEADER_LIFETIME);
        let named = recent.filter_map(|(_, peer)| Some((peer.announced_at, peer.progress.leader.as_ref()?)));
        named.max()?.1.parse().ok()
    }

    /// Returns the leader that other nodes follow, or have heard of from a voter. The leader's own announcement does not
    /// count, because it may be its last. Nodes pass on only [`leader`](Self::leader), so no report goes in circles.
    pub fn leader_of_others(&self, now: Moment) -> Option<NodeName> {
        let recent = self.of_own_epoch().filter(|(_, peer)| now.since(peer.announced_at) <= LEADER_LIFETIME);
        let named = recent.filter_map(|(node, Peer { progress, announced_at, .. })| {
            let leader = progress.leader.as_ref().or(progress.reported_leader.as_ref())?;
            (leader != node.as_str()).then_some((announced_at, leader))
        });
        named.max()?.1.parse().ok()
    }

    /// Returns the voters that do not respond, according to the leader.
    pub fn silent_voters(&self) -> &[String] {
        let named = self
            .of_own_epoch()
            .filter_map(|(_, peer)| Some((peer.announced_at, peer.progress.silent_voters.as_ref()?)));
        named.max().map_or(&[], |(_, silent)| silent)
    }

    /// Returns what a node has announced last.
    pub fn progress(&self, node: &NodeName) -> Option<&Progress> {
        self.peers.get(node).map(|peer| &peer.progress)
    }

    /// Returns what is wrong at each node, according to itself.
    pub fn conditions(&self) -> impl Iterator<Item = (&NodeName, &Condition)> {
        self.peers.iter().filter_map(|(node, peer)| Some((node, peer.progress.condition.as_ref()?)))
    }

    /// Returns the conflicts of this node with others.
    pub fn conflicts(&self) -> impl Iterator<Item = ConflictReport> {
        self.peers.iter().filter_map(|(node, peer)| {
            Some(ConflictReport {
                kind: peer.conflict?.kind,
                node: node.clone(),
                history: peer.progress.history,
            })
        })
    }

    /// Returns whether a conflict forbids this node to lead. Another history only matters while it has a leader.
    pub fn forbid_leading(&self) -> bool {
        self.peers.values().any(|Peer { progress, conflict, .. }| {
            conflict.is_some_and(|Conflict { kind, gives_way }| {
                gives_way && (kind != ConflictKind::OtherHistory || progress.leader.is_some())
            })
        })
    }

    fn of_own_epoch(&self) -> impl Iterator<Item = (&NodeName, &Peer)> {
        let is_same =
            |peer: &Peer| peer.progress.epoch().compare(&self.own.epoch).is_some_and(Ordering::is_eq);
        self.peers.iter().filter(move |(_, peer)| peer.conflict.is_none() && is_same(peer))
    }
}

/// Nodes announce their history every 2 s.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// How long a node that is no voter relies on what a voter has said about the leader.
const LEADER_LIFETIME: Duration = Duration::from_secs(5);
/// The time until records that were in conflict are copied again, although neither side has changed.
const CONFLICT_LIFETIME: Duration = Duration::from_secs(30);
/// The same for records without anything new.
const AGREEMENT_LIFETIME: Duration = Duration::from_secs(4);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::testing::{Author, BOTH, GERMANY, append, founded, immediate, node};

    fn at(seconds: u64) -> Moment {
        Moment::from_millis(1_000 * seconds)
    }

    fn changed(catalogue: &Catalogue, id: &str) -> Catalogue {
        let mut catalogue = catalogue.clone();
        let version = if id == "acme" { 2 } else { 1 };
        append(&mut catalogue, [immediate(Author::new(1).revise(id, version, [GERMANY, BOTH]))]);
        catalogue
    }

    fn stranger(leader: Option<&str>) -> Progress {
        Progress { history: 8, leader: leader.map(str::to_owned), ..Progress::of(&founded(&Author::new(1))) }
    }

    #[test]
    fn leader_of_others_is_known_from_its_followers_and_their_peers() {
        let own = founded(&Author::new(1));
        let named = Some("a".to_owned());
        let follows = Progress { leader: named.clone(), ..Progress::of(&own) };
        let has_heard = Progress { reported_leader: named, ..Progress::of(&own) };
        for (from, progress, is_known, is_passed_on) in [
            ("b", follows.clone(), true, true),
            ("b", has_heard, true, false),
            ("a", follows, false, true),
            ("b", stranger(Some("a")), false, false),
        ] {
            let mut peers = PeerHistories::default();
            peers.record(&node(from), progress, &own, at(0));
            assert_eq!(peers.leader_of_others(at(5)), is_known.then(|| node("a")));
            assert_eq!(peers.leader(at(5)).is_some(), is_passed_on);
            assert_eq!(peers.leader_of_others(at(6)), None);
        }
    }

    #[test]
    fn equal_records_of_many_nodes_are_compared_once() {
        let common = founded(&Author::new(1));
        let own = changed(&common, "acme");
        let other = Progress::of(&changed(&common, "beta"));
        let mut peers = PeerHistories::default();
        assert_eq!(peers.record(&node("a"), other.clone(), &own, at(0)), Offer::Comparison);
        assert!(peers.are_ahead_of(&own));
        let fork = Some(Conflict { kind: ConflictKind::Fork, gives_way: true });
        peers.compared(&other, fork, at(0));
        assert_eq!(peers.record(&node("b"), other.clone(), &own, at(1)), Offer::Nothing);
        assert_eq!((peers.conflicts().count(), peers.are_ahead_of(&own)), (2, false));
        assert!(peers.forbid_leading());
    }

    #[test]
    fn node_differs_before_its_records_are_compared() {
        let common = founded(&Author::new(1));
        let own = changed(&common, "acme");
        let announced = [
            ("behind", Progress::of(&common)),
            ("equal", Progress::of(&own)),
            ("forked", Progress::of(&changed(&common, "beta"))),
            ("stranger", stranger(None)),
        ];
        let mut peers = PeerHistories::default();
        for (name, progress) in announced {
            peers.record(&node(name), progress, &own, at(0));
        }
        assert_eq!(peers.conflicts().count(), 0);
        assert_eq!(
            peers.differing(&own).cloned().collect::<Vec<_>>(),
            ["behind", "forked", "stranger"].map(node)
        );
    }

    #[test]
    fn conflict_lasts_until_the_other_node_agrees_or_is_gone() {
        let common = founded(&Author::new(1));
        let own = changed(&common, "acme");
        let other = changed(&common, "beta");
        let mut peers = PeerHistories::default();
        for name in ["a", "b"] {
            peers.record(&node(name), Progress::of(&other), &own, at(0));
        }
        peers.compared(
            &Progress::of(&other),
            Some(Conflict { kind: ConflictKind::Fork, gives_way: true }),
            at(0),
        );
        assert_eq!(
            peers.record(&node("a"), Progress::of(&changed(&other, "gamma")), &own, at(1)),
            Offer::Comparison
        );
        assert_eq!(peers.conflicts().count(), 2);
        assert_eq!(peers.record(&node("a"), Progress::of(&own), &own, at(2)), Offer::Continuation);
        assert_eq!(peers.conflicts().count(), 1);
        peers.update(&own, at(10));
        assert!(!peers.forbid_leading());
    }

    #[test]
    fn senior_history_forbids_leading_only_while_it_has_a_leader_which_is_not_this_nodes() {
        let own = founded(&Author::new(1));
        let mut peers = PeerHistories::default();
        peers.record(&node("a"), stranger(None), &own, at(0));
        peers.compared(
            &stranger(None),
            Some(Conflict { kind: ConflictKind::OtherHistory, gives_way: true }),
            at(0),
        );
        assert!(!peers.forbid_leading());
        peers.record(&node("a"), stranger(Some("a")), &own, at(1));
        assert!(peers.forbid_leading());
        assert_eq!(peers.leader(at(1)), None);
    }
}
