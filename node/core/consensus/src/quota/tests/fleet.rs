//! A fleet in which the real state machines exchange messages. Elections and the log are modelled.

use std::collections::BTreeMap;
use std::sync::Arc;

use graticule_gossip_core::{Generation, NodeName};
use graticule_node_atomics::Moment;
use graticule_node_base::calendar::Period;
use graticule_node_routing::quota::{CountName, Shortage, Tally, Wish};

use super::checker::{Failure, Response, Status};
use crate::count::{Checkpoint, CountKey};
use crate::history::{Catalogue, Entry};
use crate::quota::{Allocator, Answer, Bookkeeper, Report, Surroundings};

pub(super) struct Fleet {
    /// Milliseconds since 1970.
    pub(super) time: u64,
    nodes: Vec<Node>,
    leader: Option<(usize, Allocator)>,
    election_at: u64,
    log: Vec<(u64, Checkpoint)>,
    messages: Vec<(u64, Message)>,
    random: u64,
    limit: u64,
    period: Period,
    /// Applies from the next `set_limit` on.
    pub(super) top_up: u64,
    pub(super) has_history: bool,
    /// How many of a hundred messages are repeated much later.
    pub(super) repeated: u64,
    pub(super) listings: usize,
    pub(super) responses: Vec<Response>,
    pub(super) failures: Vec<Failure>,
}

struct Node {
    name: NodeName,
    process: Option<Process>,
    disk: BTreeMap<Vec<u8>, Vec<u8>>,
    catalogue: Catalogue,
    is_isolated: bool,
    cut_off_since: Option<u64>,
}

struct Process {
    bookkeeper: Bookkeeper,
    tally: Arc<Tally>,
    is_queued: bool,
    /// When the report in flight was sent.
    sent_at: Option<u64>,
    /// The amounts of waiting requests, and when they have arrived.
    waiting: Vec<(u64, u64, Wish)>,
    leaving_since: Option<u64>,
}

#[derive(Clone)]
enum Message {
    Report { from: usize, to: usize, sent_at: u64, report: Report },
    Answer { to: usize, sent_at: u64, answer: Answer },
}

/// A minute begins at this time.
pub(super) const START: u64 = 1_800_000_000_000;
const STEP: u64 = 10;
/// The longest time of a message from one node to another.
pub(super) const LATENCY_MAX: u64 = 60;

impl Fleet {
    /// Returns a fleet that has a leader at [`START`].
    pub(super) fn new(nodes: usize, limit: u64, period: Period, seed: u64) -> Self {
        let node = |at| Node {
            name: format!("n{at}").parse().unwrap(),
            process: None,
            disk: BTreeMap::new(),
            catalogue: Catalogue::default(),
            is_isolated: false,
            cut_off_since: None,
        };
        let mut fleet = Self {
            time: START - 2_000,
            nodes: (0..nodes).map(node).collect(),
            leader: None,
            election_at: 0,
            log: Vec::new(),
            messages: Vec::new(),
            random: seed,
            limit,
            period,
            top_up: 0,
            has_history: true,
            repeated: 0,
            listings: 0,
            responses: Vec::new(),
            failures: Vec::new(),
        };
        (0..nodes).for_each(|node| fleet.start(node));
        fleet.run(2_000);
        fleet
    }

    /// Returns a number below `end` (`SplitMix64`).
    pub(super) fn draw(&mut self, end: u64) -> u64 {
        self.random = self.random.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.random ^ (self.random >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }

    pub(super) fn leader(&self) -> Option<usize> {
        self.leader.as_ref().map(|(leader, _)| *leader)
    }

    pub(super) fn checkpoints(&self) -> usize {
        self.log.len()
    }

    pub(super) fn admitted(&self) -> u64 {
        let admitted = self.responses.iter().filter(|response| response.status == Status::Admitted);
        admitted.map(|response| response.amount).sum()
    }

    pub(super) fn start(&mut self, at: usize) {
        let tally = self.tally();
        let node = &mut self.nodes[at];
        let saved: Vec<_> = node.disk.clone().into_iter().collect();
        let bookkeeper =
            Bookkeeper::new(node.name.clone(), Generation(self.time), &saved, Moment::from_millis(self.time));
        node.process.get_or_insert(Process {
            bookkeeper,
            tally,
            is_queued: false,
            sent_at: None,
            waiting: Vec::new(),
            leaving_since: None,
        });
    }

    pub(super) fn crash(&mut self, node: usize) {
        self.nodes[node].process = None;
        self.leader.take_if(|(leader, _)| *leader == node);
        self.failures.push(Failure::Crash { node, time: self.time });
    }

    /// Stops a node in an orderly way, and waits for that.
    pub(super) fn stop(&mut self, node: usize) {
        let Some(process) = &mut self.nodes[node].process else { return };
        process.bookkeeper.leave();
        process.sent_at = None;
        process.leaving_since = Some(self.time);
        while self.nodes[node].process.is_some() {
            self.run(STEP);
        }
    }

    pub(super) fn lose_disk(&mut self, node: usize) {
        self.nodes[node].disk.clear();
    }

    pub(super) fn isolate(&mut self, node: usize, is_isolated: bool) {
        self.nodes[node].is_isolated = is_isolated;
    }

    pub(super) fn set_limit(&mut self, limit: u64) {
        self.limit = limit;
        for at in 0..self.nodes.len() {
            let tally = self.tally();
            if let Some(process) = &mut self.nodes[at].process {
                process.tally = tally;
            }
        }
    }

    pub(super) fn reset(&mut self) {
        let key = CountKey::of(&self.tally(), self.time / 1_000);
        let (leader, allocator) = self.leader.as_mut().unwrap();
        let now = Moment::from_millis(self.time);
        self.log.push((
            self.time,
            allocator.reset(&[key], &self.nodes[*leader].catalogue, self.time / 1_000, now),
        ));
    }

    fn tally(&self) -> Arc<Tally> {
        let mut tally = Tally::new(CountName::new("acme", "all", None), self.limit, self.period);
        tally.top_ups = [(tally.window(self.time / 1_000).end_s, self.top_up)].into();
        Arc::new(tally)
    }

    pub(super) fn request(&mut self, node: usize, amount: u64) {
        if let Some(process) =
            self.nodes[node].process.as_mut().filter(|process| process.leaving_since.is_none())
        {
            process.waiting.push((amount, self.time, process.tally.wish(amount)));
            process.serve(node, self.time, &mut self.responses);
        }
    }

    /// Gives back one request that a node has admitted in this period.
    pub(super) fn refund(&mut self, node: usize) {
        self.with_process(node, |process, surroundings| {
            process.tally.refund(surroundings.now_s);
            process.bookkeeper.attend(&process.tally, surroundings);
        });
    }

    pub(super) fn run(&mut self, millis: u64) {
        for _ in 0..millis / STEP {
            self.time += STEP;
            self.elect();
            self.deliver();
            (0..self.nodes.len()).for_each(|node| self.step(node));
            if let Some((leader, allocator)) = &mut self.leader {
                let now = Moment::from_millis(self.time);
                let checkpoint =
                    allocator.poll_checkpoint(&self.nodes[*leader].catalogue, self.time / 1_000, now);
                self.log.extend(checkpoint.map(|checkpoint| (self.time, checkpoint)));
            }
        }
    }

    fn is_reachable(&self, node: usize) -> bool {
        self.nodes[node].process.is_some() && !self.nodes[node].is_isolated
    }

    fn elect(&mut self) {
        let reachable: Vec<_> = (0..self.nodes.len()).filter(|node| self.is_reachable(*node)).collect();
        let has_quorum = reachable.len() * 2 > self.nodes.len();
        self.leader.take_if(|(leader, _)| !has_quorum || !reachable.contains(leader));
        if self.leader.is_none() && self.election_at == u64::MAX {
            // What a majority has not got yet is lost.
            self.log.retain(|(proposed_at, _)| proposed_at + LATENCY_MAX < self.time);
            self.election_at = self.time + 500 + self.draw(700);
        }
        if self.leader.is_none() && has_quorum && self.time >= self.election_at {
            let leader = reachable[self.draw(reachable.len() as u64) as usize];
            self.election_at = u64::MAX;
            self.nodes[leader].copy(&self.log, u64::MAX);
            let names = reachable.iter().map(|node| self.nodes[*node].name.clone()).collect();
            self.leader =
                Some((leader, Allocator::new(names, self.draw(u64::MAX), Moment::from_millis(self.time))));
        }
        for (at, node) in self.nodes.iter_mut().enumerate() {
            if node.process.is_some() && (node.is_isolated || !has_quorum) {
                node.cut_off_since.get_or_insert(self.time);
            } else if let Some(from) = node.cut_off_since.take() {
                self.failures.push(Failure::CutOff { node: at, from, until: self.time });
            }
        }
    }

    fn send(&mut self, message: Message) {
        if self.draw(100) < self.repeated {
            let delay = self.draw(3_000);
            self.messages.push((self.time + delay, message.clone()));
        }
        let delay = self.draw(LATENCY_MAX);
        self.messages.push((self.time + delay, message));
    }

    fn deliver(&mut self) {
        let time = self.time;
        for (_, message) in self.messages.extract_if(.., |(due, _)| *due <= time).collect::<Vec<_>>() {
            match message {
                Message::Report { from, to, sent_at, report } if self.is_reachable(to) => {
                    let answer = match &mut self.leader {
                        Some((leader, allocator)) if *leader == to => {
                            let now = Moment::from_millis(time);
                            allocator.handle_report(
                                &self.nodes[from].name,
                                &report,
                                &self.nodes[to].catalogue,
                                now,
                            )
                        }
                        _ => Answer::Unavailable,
                    };
                    self.send(Message::Answer { to: from, sent_at, answer });
                }
                Message::Answer { to, sent_at, answer } if self.is_reachable(to) => {
                    self.with_process(to, |process, surroundings| {
                        if process.sent_at.take_if(|sent| *sent == sent_at).is_some() {
                            process.bookkeeper.handle_answer(answer, surroundings);
                        }
                    });
                }
                Message::Report { .. } | Message::Answer { .. } => {}
            }
        }
    }

    fn with_process<T>(
        &mut self,
        at: usize,
        act: impl FnOnce(&mut Process, &Surroundings<'_>) -> T,
    ) -> Option<T> {
        let nodes = self.nodes.len() as u32;
        let node = &mut self.nodes[at];
        let surroundings = Surroundings {
            catalogue: self.has_history.then_some(&node.catalogue),
            has_quotas: true,
            nodes,
            position: at as u32,
            census: None,
            now: Moment::from_millis(self.time),
            now_s: self.time / 1_000,
            passed_s: self.time / 1_000,
        };
        Some(act(node.process.as_mut()?, &surroundings))
    }

    fn step(&mut self, at: usize) {
        let time = self.time;
        let leader = self.leader().filter(|_| self.is_reachable(at));
        if leader.is_some() {
            self.nodes[at].copy(&self.log, time - 3 * LATENCY_MAX);
        }
        let stepped = self.with_process(at, |process, surroundings| {
            if std::mem::take(&mut process.is_queued) {
                process.bookkeeper.attend(&process.tally, surroundings);
            }
            if time.is_multiple_of(50) {
                process.bookkeeper.handle_timeout(surroundings);
            }
            if process.sent_at.take_if(|sent_at| leader.is_none() || time - *sent_at >= 1_000).is_some() {
                process.bookkeeper.handle_answer(Answer::Unavailable, surroundings);
            }
            let report = process.bookkeeper.poll_report(surroundings.now);
            if report.is_some() {
                process.sent_at = Some(time);
            }
            let has_left = |since: u64| time - since >= 2_000 || process.bookkeeper.has_left(surroundings);
            (report, process.leaving_since.is_some_and(has_left))
        });
        let Some((report, has_left)) = stepped else { return };
        if let Some((to, report)) = leader.zip(report) {
            self.listings += report.listings.len();
            self.send(Message::Report { from: at, to, sent_at: time, report });
        }
        let node = &mut self.nodes[at];
        let process = node.process.as_mut().unwrap();
        if process.bookkeeper.take_news() || time.is_multiple_of(250) {
            process.serve(at, time, &mut self.responses);
        }
        if has_left || time.is_multiple_of(500) {
            for (key, value) in process.bookkeeper.take_unsaved(usize::MAX) {
                match value {
                    Some(value) => node.disk.insert(key, value),
                    None => node.disk.remove(&key),
                };
            }
        }
        node.process.take_if(|_| has_left);
    }
}

impl Node {
    /// Applies the entries that were proposed until a time.
    fn copy(&mut self, log: &[(u64, Checkpoint)], until: u64) {
        while let Some((_, checkpoint)) =
            log.get(self.catalogue.index() as usize).filter(|(time, _)| *time <= until)
        {
            self.catalogue.apply(self.catalogue.index() + 1, &Entry::Counts(checkpoint.clone())).unwrap();
        }
    }
}

impl Process {
    /// Responds to the requests that need not wait any longer.
    fn serve(&mut self, node: usize, time: u64, responses: &mut Vec<Response>) {
        self.is_queued |= !self.waiting.is_empty();
        self.waiting.retain(|&(amount, arrived, _)| {
            let status = match self.tally.take(amount, time / 1_000) {
                Ok(()) => Status::Admitted,
                Err(Shortage::Exhausted) => Status::Exceeded,
                Err(Shortage::Pending) if time - arrived < 5_000 => return true,
                Err(Shortage::Pending | Shortage::Unavailable) => Status::Unavailable,
            };
            responses.push(Response { node, time, waited: time - arrived, amount, status });
            false
        });
        for (amount, _, wish) in &mut self.waiting {
            *wish = self.tally.wish(*amount);
        }
    }
}
