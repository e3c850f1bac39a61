//! The leader's state machine: adds up the reports of nodes, answers them, and decides what the log gets.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_atomics::Moment;

use super::messages::{Answer, Call, Grant, Grants, Listing, Recall, Report, ReportNumber};
use super::{IDLE_TIME, SILENCE_MAX, slack, sweep_length, take_turn};
use crate::count::{Checkpoint, Count, CountKey};
use crate::history::Catalogue;

mod counter;

use counter::{Counter, Session};

/// Hands out allowances while one node leads. It has the counts that are in use; all others are only in the catalogue.
///
/// Every `catalogue` must include the entries that were committed before the allocator was created.
#[derive(Debug)]
pub struct Allocator {
    counters: BTreeMap<CountKey, Counter>,
    sessions: BTreeMap<NodeName, Session>,
    /// The last report of each node with a session, and when it has arrived.
    last_reports: BTreeMap<NodeName, (ReportNumber, Moment)>,
    last_session: u64,
    /// The nodes that have not listed all their accounts yet. Nothing is granted while there are any.
    awaited: BTreeSet<NodeName>,
    begun_at: Moment,
    backlog: Backlog,
    /// Where the search for idle counters continues.
    swept: Bound<CountKey>,
}

/// The counts that the log lacks.
#[derive(Debug)]
struct Backlog {
    /// The counts whose loss would matter, and the others.
    urgent: BTreeSet<CountKey>,
    changed: BTreeSet<CountKey>,
    /// Where each of the two continues, so that all counts get their turn.
    turns: [Bound<CountKey>; 2],
    /// The largest number of nodes in a count.
    nodes_max: usize,
    /// Until when a node that leaves waits for all counts.
    awaited_until: Moment,
    last_checkpoint_at: Moment,
    /// The time of the last checkpoint that has not passed over `changed`.
    last_regular_at: Moment,
}

impl Allocator {
    /// How often [`poll_checkpoint`](Self::poll_checkpoint) must be called.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(50);

    /// Creates the allocator of a new leader, which waits for the reports of `nodes`. `random` distinguishes its
    /// sessions from those of other leaders.
    pub fn new(nodes: BTreeSet<NodeName>, random: u64, now: Moment) -> Self {
        Self {
            counters: BTreeMap::new(),
            sessions: BTreeMap::new(),
            last_reports: BTreeMap::new(),
            last_session: random,
            awaited: nodes,
            begun_at: now,
            backlog: Backlog::new(now),
            swept: Bound::Unbounded,
        }
    }

    /// Answers the report of a node.
    pub fn handle_report(
        &mut self,
        node: &NodeName,
        report: &Report,
        catalogue: &Catalogue,
        now: Moment,
    ) -> Answer {
        self.expire(now);
        if self.last_reports.get(node).is_some_and(|(last, _)| report.number <= *last) {
            return Answer::Unavailable;
        }
        self.last_reports.insert(node.clone(), (report.number, now));
        let known = self.sessions.get(node).map(|session| session.id);
        let Some(session) = known.filter(|_| known == report.session) else {
            self.last_session = self.last_session.wrapping_add(1);
            self.sessions.insert(node.clone(), Session { id: self.last_session, recalls: BTreeSet::new() });
            return Answer::Begin(self.last_session);
        };
        if report.is_complete {
            self.awaited.remove(node);
        }
        let listings = report.listings.iter();
        let grants =
            listings.map(|listing| self.handle_listing(node, session, listing, catalogue, now)).collect();
        let recalls = self.recalls(node);
        if report.is_leaving && report.is_complete {
            self.sessions.remove(node);
            self.backlog.awaited_until = now + LEAVING_TIME;
        }
        if self.is_frozen() {
            return Answer::Frozen;
        }
        Answer::Grants(Grants { grants, recalls, nodes: self.sessions.len() as u32 })
    }

    fn handle_listing(
        &mut self,
        node: &NodeName,
        session: u64,
        listing: &Listing,
        catalogue: &Catalogue,
        now: Moment,
    ) -> Grant {
        let demand = listing.demand.filter(|_| !self.is_frozen());
        let counter = counter(&mut self.counters, &listing.key, catalogue, now);
        let tight_limit = counter.count.tight_limit;
        let new = counter.record(node, session, listing);
        let (refunds, is_reopened) = counter.record_refunds(node, listing, &mut self.sessions);
        let covers_more = listing.size.is_some_and(|size| counter.count.cover(size, new));
        let new = new.saturating_add(refunds);
        counter.count.tight_limit = tight_limit.max(listing.tight_limit);
        if let Some(session) = self.sessions.get_mut(node) {
            // If the node still holds too much, the next one that is short recalls it again.
            session.recalls.remove(&listing.key);
        }
        let is_idle = new == 0 && demand.is_none_or(|demand| demand.wanted == 0);
        let grant = counter.grant(node, demand, is_idle, &mut self.sessions);
        let is_tighter = counter.count.tight_limit > tight_limit;
        if new > 0 || is_tighter || covers_more {
            let unlogged = self.backlog.add(counter, new);
            if is_tighter || is_reopened || unlogged > listing.demand.map_or(0, |demand| slack(demand.limit))
            {
                self.backlog.hurry(&listing.key);
            }
        }
        grant
    }

    fn recalls(&self, node: &NodeName) -> Vec<Recall> {
        let keys = self.sessions.get(node).into_iter().flat_map(|session| &session.recalls);
        let recall = |key: &CountKey| Recall {
            key: key.clone(),
            tight_limit: self.counters.get(key).map_or(0, |counter| counter.count.tight_limit),
        };
        keys.take(Call::KEYS_MAX / 2).map(recall).collect()
    }

    /// Returns whether the allocator may lack what nodes have spent or hold.
    pub fn is_frozen(&self) -> bool {
        !self.awaited.is_empty()
    }

    /// Returns how much is used of a count.
    pub fn used(&self, key: &CountKey, catalogue: &Catalogue) -> u64 {
        let count = self.counters.get(key).map(|counter| &counter.count);
        count.or_else(|| catalogue.count(key)).map_or(0, Count::used)
    }

    /// Forgives everything that was reported for these counts. Returns the entry that makes this durable.
    pub fn reset(&mut self, keys: &[CountKey], catalogue: &Catalogue, now_s: u64, now: Moment) -> Checkpoint {
        let mut counts = Vec::new();
        for key in keys {
            let counter = counter(&mut self.counters, key, catalogue, now);
            counter.count.forgiven = counter.count.total();
            self.backlog.add(counter, 0);
            counts.push(counter.count.clone());
            for session in self.sessions.values_mut() {
                session.recalls.insert(key.clone());
            }
        }
        Checkpoint { now_s, counts }
    }

    /// Returns the next entry for the log, if one is due. If it is not committed, the caller passes it to
    /// [`handle_rejected`](Self::handle_rejected).
    pub fn poll_checkpoint(&mut self, catalogue: &Catalogue, now_s: u64, now: Moment) -> Option<Checkpoint> {
        self.expire(now);
        self.sweep(catalogue, now_s, now);
        let mut keys = self.backlog.take_due(now)?;
        keys.retain(|key| !catalogue.erasures().covers_count(&key.name));
        let take = |key: CountKey| {
            let counter = self.counters.get_mut(&key)?;
            counter.unlogged = None;
            Some(counter.count.clone())
        };
        Some(Checkpoint { now_s, counts: keys.into_iter().filter_map(take).collect() })
    }

    /// Takes back a checkpoint that may not be in the log.
    pub fn handle_rejected(&mut self, checkpoint: &Checkpoint) {
        for count in &checkpoint.counts {
            if let Some(counter) = self.counters.get_mut(&count.key) {
                self.backlog.add(counter, 0);
                self.backlog.hurry(&count.key);
            }
        }
    }

    /// Ends the sessions of silent nodes, and the wait for them.
    fn expire(&mut self, now: Moment) {
        for (node, _) in self.last_reports.extract_if(.., |_, (_, at)| now.since(*at) >= SILENCE_MAX) {
            self.sessions.remove(&node);
        }
        // A node that is listing its accounts is worth waiting for.
        let waited = now.since(self.begun_at);
        self.awaited.retain(|node| {
            waited < if self.sessions.contains_key(node) { LISTING_TIME_MAX } else { FREEZE_MAX }
        });
    }

    /// Forgets some counters that are past or erased, or that are idle and in the catalogue.
    fn sweep(&mut self, catalogue: &Catalogue, now_s: u64, now: Moment) {
        let length = sweep_length(self.counters.len());
        let next = self.counters.range((self.swept.clone(), Bound::Unbounded)).take(length);
        self.swept = next.clone().last().map_or(Bound::Unbounded, |(key, _)| Bound::Excluded(key.clone()));
        let is_obsolete = |(key, counter): &(&CountKey, &Counter)| {
            let is_logged =
                || catalogue.count(key).map_or(counter.count.nodes() == 0, |count| *count == counter.count);
            key.is_past(now_s)
                || catalogue.erasures().covers_count(&key.name)
                || now.since(counter.listed_at) >= IDLE_TIME
                    && is_logged()
                    && !counter.is_held(&self.sessions)
        };
        for key in next.filter(is_obsolete).map(|(key, _)| key.clone()).collect::<Vec<_>>() {
            self.counters.remove(&key);
        }
    }
}

/// Returns a counter, with whatever the catalogue has of it.
fn counter<'c>(
    counters: &'c mut BTreeMap<CountKey, Counter>,
    key: &CountKey,
    catalogue: &Catalogue,
    now: Moment,
) -> &'c mut Counter {
    let counter = counters.entry(key.clone()).or_insert_with(|| Counter::new(Count::new(key.clone()), now));
    counter.listed_at = now;
    if let Some(logged) = catalogue.count(key) {
        counter.count.merge(logged);
    }
    counter
}

impl Backlog {
    fn new(now: Moment) -> Self {
        Self {
            urgent: BTreeSet::new(),
            changed: BTreeSet::new(),
            turns: [Bound::Unbounded, Bound::Unbounded],
            nodes_max: 1,
            awaited_until: now,
            last_checkpoint_at: now,
            last_regular_at: now,
        }
    }

    /// Notes that a counter has changed, and returns how much of it the log lacks.
    fn add(&mut self, counter: &mut Counter, spent: u64) -> u64 {
        if counter.unlogged.is_none() {
            self.changed.insert(counter.count.key.clone());
        }
        self.nodes_max = self.nodes_max.max(counter.count.nodes());
        *counter.unlogged.insert(counter.unlogged.unwrap_or(0).saturating_add(spent))
    }

    /// Lets a count that was added overtake those whose loss would not matter.
    fn hurry(&mut self, key: &CountKey) {
        self.urgent.extend(self.changed.take(key));
    }

    /// Removes the keys for the next checkpoint, if one is due.
    fn take_due(&mut self, now: Moment) -> Option<Vec<CountKey>> {
        let length = (CHECKPOINT_PARTS_MAX / self.nodes_max).clamp(2, CHECKPOINT_COUNTS_MAX);
        let interval =
            if self.changed.len() >= length { FULL_CHECKPOINT_INTERVAL } else { CHECKPOINT_INTERVAL_MAX };
        let is_regular = !self.changed.is_empty()
            && (now < self.awaited_until || now.since(self.last_regular_at) >= interval);
        if now.since(self.last_checkpoint_at) < CHECKPOINT_INTERVAL_MIN
            || !is_regular && self.urgent.is_empty()
        {
            return None;
        }
        self.last_checkpoint_at = now;
        if is_regular || self.changed.is_empty() {
            self.last_regular_at = now;
        }
        let [urgent_turn, changed_turn] = &mut self.turns;
        let mut keys = take_turn(&mut self.urgent, urgent_turn, if is_regular { length / 2 } else { length });
        if is_regular {
            let room = length - keys.len();
            keys.extend(take_turn(&mut self.changed, changed_turn, room));
        }
        Some(keys)
    }
}

/// How long a new leader waits for a node that does not report, and for one that does.
const FREEZE_MAX: Duration = Duration::from_millis(1_500);
const LISTING_TIME_MAX: Duration = Duration::from_secs(10);
/// The time between two checkpoints if the log lacks more than the slack of a count, and otherwise.
const CHECKPOINT_INTERVAL_MIN: Duration = Duration::from_millis(400);
const CHECKPOINT_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// The time between two checkpoints while counts that are not urgent fill them.
const FULL_CHECKPOINT_INTERVAL: Duration = Duration::from_secs(2);
/// How long all counts are urgent after a node has left.
const LEAVING_TIME: Duration = Duration::from_secs(2);
/// With these numbers of counts and of their nodes' parts, a checkpoint fits into an entry of the log.
const CHECKPOINT_COUNTS_MAX: usize = 2_048;
const CHECKPOINT_PARTS_MAX: usize = 32_768;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Entry;

    fn key(number: usize) -> CountKey {
        CountKey { name: format!("{number:0191}").parse().unwrap(), start_s: 0, end_s: 60 }
    }

    /// Returns an allocator with so many counts that the log lacks, each with the parts of so many nodes.
    fn allocator(counts: usize, nodes: usize) -> Allocator {
        let now = Moment::from_millis(0);
        let nodes: Vec<NodeName> = (0..nodes).map(|node| format!("n{node:062}").parse().unwrap()).collect();
        let mut allocator = Allocator::new(BTreeSet::new(), 0, now);
        for key in (0..counts).map(key) {
            let counter = counter(&mut allocator.counters, &key, &Catalogue::default(), now);
            for node in &nodes {
                counter.count.record(node, 1 << 40);
            }
            allocator.backlog.add(counter, 1);
        }
        allocator
    }

    fn poll(allocator: &mut Allocator, millis: u64) -> Option<Checkpoint> {
        allocator.poll_checkpoint(&Catalogue::default(), 0, Moment::from_millis(millis))
    }

    #[test]
    fn urgent_count_overtakes_a_long_backlog_which_is_written_slowly() {
        let mut allocator = allocator(5_000, 1);
        allocator.backlog.hurry(&key(4_999));
        let counts = poll(&mut allocator, 400).unwrap().counts;
        assert_eq!(counts.into_iter().map(|count| count.key).collect::<Vec<_>>(), [key(4_999)]);
        let lengths = [800, 2_000, 2_400, 4_000, 6_000, 14_000, 30_000]
            .map(|millis| poll(&mut allocator, millis).map_or(0, |checkpoint| checkpoint.counts.len()));
        assert_eq!(lengths, [0, 2_048, 0, 2_048, 0, 903, 0]);
    }

    #[test]
    fn checkpoint_of_a_large_fleet_fits_into_an_entry() {
        for nodes in [16, 40] {
            let checkpoint = poll(&mut allocator(2_048, nodes), 2_000).unwrap();
            assert!(Entry::Counts(checkpoint).encode().len() <= Entry::BYTES_MAX);
        }
    }
}
