//! Finds out which events of different nodes certainly occurred in the order of their stated times.
//!
//! Nodes that see each other use the same time. A node that sees no other can have any time, and so can a group of nodes
//! that see only each other. So an event lies anywhere between the contacts before and after it, and a contact counts only
//! if it leads to the node with whose clock the event is compared.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use graticule_node_base::StepLimit;

use super::authenticity::{AuthenticChain, AuthenticRecord};
use crate::period::Period;
use crate::record::{Ending, Sighting};
use crate::stamp::millis;

/// The index of a chain, and a time in milliseconds by the clock of its node.
pub(super) type ChainTime = (usize, u64);

pub(super) struct Contacts {
    /// By the chain whose node was seen.
    by_peer: Vec<Vec<Contact>>,
}

/// A time in which the node of a chain has seen a peer throughout.
#[derive(Clone)]
struct Contact {
    chain: usize,
    since_ms: u64,
    until_ms: u64,
}

/// The chain of each node and run. A machine that is cut off can still be running when another one gets its name.
struct Runs<'r>(BTreeMap<(&'r str, u64), usize>);

impl Contacts {
    pub(super) fn of(chains: &[AuthenticChain<'_>], period: Period, limit: &StepLimit) -> Self {
        let runs = Runs::of(chains);
        // Each has a chain, the chain of a peer that its node saw until it stopped, and the time of the stop.
        let mut stops = BTreeSet::new();
        for (index, chain) in chains.iter().enumerate() {
            for AuthenticRecord { record, seen, .. } in &chain.records {
                if record.ending == Ending::Stop && limit.afford(seen.len() as u64 * SIGHTING_STEPS) {
                    stops.extend(runs.chains_of(seen).into_iter().map(|peer| (index, peer, record.end)));
                }
            }
        }
        let mut contacts = Self { by_peer: vec![Vec::new(); chains.len()] };
        for (index, chain) in chains.iter().enumerate() {
            let records: Vec<_> = chain.records.iter().filter(|own| own.record.start < period.to).collect();
            for stretch in records.chunk_by(|one, next| one.record.is_continued_by(next.record)) {
                contacts.add_stretch(index, stretch, &runs, &stops, limit);
            }
        }
        contacts
    }

    /// Returns for each chain the time until which its events certainly preceded one of the `instants`, or 0.
    pub(super) fn before_any_ms(&self, instants: &[ChainTime], limit: &StepLimit) -> Vec<u64> {
        let mut confirmed_ms = vec![0; self.by_peer.len()];
        // The latest time comes first, so each chain is followed once.
        let mut pending: BinaryHeap<_> = instants.iter().map(|&(chain, time_ms)| (time_ms, chain)).collect();
        while let Some((time_ms, chain)) = pending.pop() {
            let contacts = &self.by_peer[chain];
            if confirmed_ms[chain] < time_ms && limit.afford((contacts.len() + self.by_peer.len()) as u64) {
                confirmed_ms[chain] = time_ms;
                let begun = contacts.iter().filter(|contact| contact.since_ms < time_ms);
                let confirmed = begun.map(|contact| (contact.until_ms.min(time_ms), contact.chain));
                pending.extend(confirmed.filter(|&(until_ms, other)| confirmed_ms[other] < until_ms));
            }
        }
        confirmed_ms
    }

    /// Returns for each chain the time until which its events certainly preceded all of the `instants`.
    pub(super) fn before_all_ms(
        &self,
        instants: impl IntoIterator<Item = ChainTime>,
        limit: &StepLimit,
    ) -> Vec<u64> {
        let mut by_all_ms = vec![u64::MAX; self.by_peer.len()];
        for instant in instants {
            for (all_ms, one_ms) in by_all_ms.iter_mut().zip(self.before_any_ms(&[instant], limit)) {
                *all_ms = one_ms.min(*all_ms);
            }
        }
        by_all_ms
    }

    /// Adds the contacts of records that continue each other.
    fn add_stretch<'r>(
        &mut self,
        chain: usize,
        stretch: &[&AuthenticRecord<'r>],
        runs: &Runs<'r>,
        stops: &BTreeSet<(usize, usize, u64)>,
        limit: &StepLimit,
    ) {
        let mut open_since_s = BTreeMap::<usize, u64>::new();
        let mut ended = Vec::new();
        for alike in stretch.chunk_by(|one, next| one.record.seen == next.record.seen) {
            let (start_s, seen) = (alike[0].record.start, alike[0].seen);
            if !limit.afford(seen.len() as u64 * SIGHTING_STEPS) {
                return;
            }
            let since_s = |peer: usize| open_since_s.get(&peer).copied().unwrap_or(start_s);
            let still_open = runs.chains_of(seen).into_iter().map(|peer| (peer, since_s(peer))).collect();
            for (peer, since_s) in std::mem::replace(&mut open_since_s, still_open) {
                if !open_since_s.contains_key(&peer) {
                    // A node notices a loss only later, but a peer that has stopped says when it last saw the node. It
                    // rounds that time up.
                    let (earliest_s, latest_s) =
                        (start_s.saturating_sub(DETECTION_S_MAX), start_s.saturating_add(1));
                    let stop = stops.range((peer, chain, earliest_s)..=(peer, chain, latest_s)).next_back();
                    ended.push((peer, since_s, stop.map_or(earliest_s, |(_, _, time_s)| *time_s)));
                }
            }
        }
        let end_s = stretch.last().map_or(0, |last| last.record.end);
        ended.extend(open_since_s.into_iter().map(|(peer, since_s)| (peer, since_s, end_s)));
        for (peer, since_s, until_s) in ended.into_iter().filter(|(_, since_s, until_s)| since_s < until_s) {
            self.by_peer[peer].push(Contact { chain, since_ms: millis(since_s), until_ms: millis(until_s) });
        }
    }
}

impl<'r> Runs<'r> {
    fn of(chains: &[AuthenticChain<'r>]) -> Self {
        let mut runs = BTreeMap::new();
        for (index, chain) in chains.iter().enumerate() {
            for own in &chain.records {
                runs.insert((own.record.node.as_str(), own.record.run), index);
            }
        }
        Self(runs)
    }

    /// A run from before the report's records belongs to the chain with the node's next run.
    fn chains_of(&self, seen: &'r [Sighting]) -> Vec<usize> {
        let of_node = |peer: &'r Sighting| (peer.node.as_str(), peer.run)..=(peer.node.as_str(), u64::MAX);
        seen.iter().filter_map(|peer| self.0.range(of_node(peer)).next()).map(|(_, chain)| *chain).collect()
    }
}

/// A node ends its record when it has missed a peer for a minute. Gossip takes some seconds more to notice the loss.
const DETECTION_S_MAX: u64 = 90;
const SIGHTING_STEPS: u64 = 32;
