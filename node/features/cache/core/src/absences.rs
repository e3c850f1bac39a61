//! Notices that this node may have missed purges, and decides for how long its cache is withheld meanwhile.
//!
//! While a peer is silent, the cache serves: nothing tells a peer that is dead from one that is cut off. When the peer is
//! heard again, or this node has been paused, the entries are withheld until the peer has named the purges that this
//! node has missed. The cache is emptied only if the peer may have forgotten some.

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_gossip_core::{NODES_MAX, NodeName};
use graticule_node_atomics::Moment;

use crate::store::Store;

/// Tracks the contact with each peer, and decides whom to ask for missed purges. A *withheld* entry stays stored, but is not
/// served.
#[derive(Debug, Default)]
pub struct Absences {
    peers: BTreeMap<NodeName, Contact>,
    /// When this node was last known to run; `None` while its cache has never been used.
    awake_at: Option<Moment>,
    /// When the cache is emptied, unless some peer has answered since a pause.
    pause_deadline: Option<Moment>,
    /// What the store has yet to be told.
    news: Option<News>,
}

/// A call that asks a peer for the purges that this node has missed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Question {
    pub node: NodeName,
    lapse: u64,
    asked_at: Moment,
}

/// The changes that `Absences::tell` has yet to apply to the store.
#[derive(Debug, Clone, Copy, Default)]
struct News {
    withholds: bool,
    empties: bool,
}

#[derive(Debug, Default)]
struct Contact {
    heard_at: Moment,
    /// The interval of its probes.
    interval: Duration,
    /// Whether it has ended in order while it was heard, or was never heard.
    has_left: bool,
    lapses: u64,
    lapse: Option<Lapse>,
    /// A peer that comes and goes without answering must not keep the cache withheld.
    no_hold_until: Moment,
}

/// A time without contact, whose purges this node has yet to get.
#[derive(Debug)]
struct Lapse {
    /// When the peer was last heard before; `None` if it had nothing that it could have forgotten.
    since: Option<Moment>,
    has_returned: bool,
    /// `None` while a question is under way.
    ask_at: Option<Moment>,
    hold: Option<Hold>,
}

/// A time in which the entries are withheld, because the answer of one peer is awaited.
#[derive(Debug, Clone, Copy)]
struct Hold {
    until: Moment,
    /// Whether it is this node that was away, so that the peer is awaited although it is silent.
    is_expected: bool,
}

impl Absences {
    /// How often [`poll`](Self::poll) must be called once the cache is in use.
    pub const POLL_INTERVAL: Duration = Duration::from_millis(500);
    /// How long the entries are withheld at most for one peer.
    pub const HOLD_MAX: Duration = Duration::from_secs(10);

    /// Handles a probe of a peer that sends one in every `interval`.
    pub fn heard(&mut self, node: &NodeName, interval: Duration, now: Moment) {
        self.notice_pause(now);
        let Some(contact) = self.peers.get_mut(node) else {
            self.meet(node);
            return self.heard(node, interval, now);
        };
        contact.interval = contact.interval.max(interval);
        let has_returned = self.awake_at.is_some() && !contact.is_heard(now);
        let before = (!contact.has_left).then_some(contact.heard_at);
        contact.heard_at = now;
        contact.interval = interval;
        contact.has_left = false;
        if !has_returned {
            if let Some(lapse) = &mut contact.lapse {
                lapse.has_returned = true;
            }
            return;
        }
        let withholds = contact.handle_return(before, now);
        self.news.get_or_insert_default().withholds |= withholds;
    }

    /// Notes that a peer has closed its tunnel after a drain.
    pub fn handle_departure(&mut self, node: &NodeName, now: Moment) {
        self.notice_pause(now);
        if let Some(contact) = self.peers.get_mut(node) {
            contact.has_left |= contact.lapse.is_none() && contact.is_heard(now);
        }
    }

    /// Returns the questions that are due.
    pub fn poll(&mut self, now: Moment) -> Vec<Question> {
        self.notice_pause(now);
        self.awake_at = Some(now);
        let news = self.news.get_or_insert_default();
        let mut questions = Vec::new();
        for (node, contact) in &mut self.peers {
            let is_heard = contact.is_heard(now);
            let Some(lapse) = &mut contact.lapse else { continue };
            let is_back = is_heard && lapse.has_returned;
            if (is_back || lapse.hold.is_some()) && lapse.ask_at.take_if(|at| *at <= now).is_some() {
                questions.push(Question { node: node.clone(), lapse: contact.lapses, asked_at: now });
            }
            if lapse.hold.take_if(|hold| now >= hold.until || !(is_heard || hold.is_expected)).is_some() {
                contact.no_hold_until = now + NO_HOLD_PERIOD;
            }
        }
        news.empties |= self.pause_deadline.take_if(|deadline| now >= *deadline).is_some();
        questions
    }

    /// Notes that the purges of an answer are applied. `memory` is how far back the peer knows them, if not from the
    /// beginning.
    pub fn handle_answer(&mut self, question: &Question, memory: Option<Duration>) {
        let Some(contact) = self.asked(question) else { return };
        let has_forgotten = |since| memory.is_some_and(|memory| memory < question.asked_at.since(since));
        let empties = contact.lapse.as_ref().and_then(|lapse| lapse.since).is_some_and(has_forgotten);
        contact.settle();
        self.pause_deadline = None;
        self.news.get_or_insert_default().empties |= empties;
    }

    pub fn handle_failure(&mut self, question: &Question, now: Moment) {
        if let Some(lapse) = self.asked(question).and_then(|contact| contact.lapse.as_mut()) {
            lapse.ask_at = Some(now + RETRY_INTERVAL);
        }
    }

    /// Returns whether [`tell`](Self::tell) has anything to do.
    pub fn has_news(&self) -> bool {
        self.news.is_some()
    }

    /// Lets the store withhold, serve or drop its entries.
    pub fn tell<W>(&mut self, store: &mut Store<W>) {
        let Some((news, awake_at)) = self.news.take().zip(self.awake_at) else { return };
        if news.empties {
            store.purge_all_tenants();
        }
        let is_held = |contact: &Contact| contact.lapse.as_ref().is_some_and(|lapse| lapse.hold.is_some());
        if self.pause_deadline.is_none() && !self.peers.values().any(is_held) {
            store.release();
        } else if news.withholds {
            store.withhold(awake_at);
        }
        store.trust_until(if self.peers.is_empty() { Moment::MAX } else { awake_at + SILENCE_MIN });
    }

    /// A node that was frozen has been away from all its peers.
    fn notice_pause(&mut self, now: Moment) {
        let Some(awake_at) = self.awake_at.filter(|at| now >= *at + SILENCE_MIN) else { return };
        self.awake_at = Some(now);
        let news = self.news.get_or_insert_default();
        for contact in self.peers.values_mut().filter(|contact| contact.is_heard(awake_at)) {
            contact.expect(now);
            news.withholds = true;
            self.pause_deadline = Some(now + Self::HOLD_MAX);
        }
    }

    fn meet(&mut self, node: &NodeName) {
        if self.peers.len() >= NODES_MAX {
            let oldest = self.peers.iter().min_by_key(|(_, contact)| contact.heard_at);
            if let Some(oldest) = oldest.map(|(node, _)| node.clone()) {
                self.peers.remove(&oldest);
            }
        }
        self.peers.insert(node.clone(), Contact { has_left: true, ..Contact::default() });
    }

    /// Returns `None` if the question is from before the latest lapse.
    fn asked(&mut self, question: &Question) -> Option<&mut Contact> {
        self.peers.get_mut(&question.node).filter(|contact| contact.lapses == question.lapse)
    }
}

impl Contact {
    fn is_heard(&self, now: Moment) -> bool {
        !self.has_left && now < self.heard_at + self.interval + SILENCE_MIN
    }

    /// Returns whether the entries are withheld for it.
    fn handle_return(&mut self, before: Option<Moment>, now: Moment) -> bool {
        let earlier = self.lapse.take();
        let since = earlier.as_ref().and_then(|lapse| lapse.since).or(before);
        let earlier_hold = earlier.and_then(|lapse| lapse.hold);
        let hold = (earlier_hold.is_some() || now >= self.no_hold_until).then_some(Hold {
            until: now + Absences::HOLD_MAX,
            is_expected: earlier_hold.is_some_and(|hold| hold.is_expected),
        });
        self.begin(Lapse { since, has_returned: true, ask_at: Some(now), hold });
        hold.is_some()
    }

    fn expect(&mut self, now: Moment) {
        let since = self.lapse.as_ref().and_then(|lapse| lapse.since).or(Some(self.heard_at));
        let hold = Some(Hold { until: now + Absences::HOLD_MAX, is_expected: true });
        self.begin(Lapse { since, has_returned: false, ask_at: Some(now), hold });
    }

    fn begin(&mut self, lapse: Lapse) {
        self.lapses += 1;
        self.lapse = Some(lapse);
    }

    fn settle(&mut self) {
        self.lapse = None;
        self.no_hold_until = Moment::default();
    }
}

/// A purge waits 3 s for a node, so none is missed in a shorter silence or pause.
const SILENCE_MIN: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
const NO_HOLD_PERIOD: Duration = Duration::from_mins(1);

#[cfg(test)]
mod tests;
