//! A network of voters with a constant latency, in virtual time.

use std::collections::BTreeMap;

use super::*;

/// Voters with the identities 1 to N, of which the first one has founded the history.
pub(super) struct Network {
    pub(super) now: Moment,
    pub(super) replicas: BTreeMap<VoterId, Replica>,
    pub(super) disks: BTreeMap<VoterId, SavedLog>,
    /// The commands that each replica has returned as committed.
    pub(super) committed: BTreeMap<VoterId, Vec<Bytes>>,
    /// Voters that neither send nor receive.
    pub(super) cut_off: BTreeSet<VoterId>,
    pub(super) needs_snapshot: BTreeSet<VoterId>,
    /// How many bytes of payloads were sent.
    pub(super) payload_bytes: usize,
    /// How long each voter takes to save.
    pub(super) save_times: BTreeMap<VoterId, Duration>,
    /// The saves in progress, with the times at which they end.
    saving: BTreeMap<VoterId, (Moment, Save)>,
    pub(super) latency: Duration,
    messages: BTreeMap<(Moment, usize), (VoterId, VoterId, VoterMessage)>,
    sent: usize,
}

impl Network {
    /// Starts `count` voters and waits until all of them vote.
    pub(super) fn new(count: u64, round_trip: Duration) -> Self {
        let replicas = (1..=count).map(|id| (VoterId(id), empty(id))).collect();
        let mut network = Self {
            now: START,
            replicas,
            disks: BTreeMap::new(),
            committed: BTreeMap::new(),
            cut_off: BTreeSet::new(),
            needs_snapshot: BTreeSet::new(),
            payload_bytes: 0,
            save_times: BTreeMap::new(),
            saving: BTreeMap::new(),
            latency: round_trip / 2,
            messages: BTreeMap::new(),
            sent: 0,
        };
        network.call(1, Replica::found).unwrap();
        for id in 2..=count {
            network.call(1, |replica, _| replica.add_voter(VoterId(id))).unwrap();
            network.run(Duration::from_secs(3));
        }
        assert_eq!(network.replicas[&VoterId(1)].voters().voters().count() as u64, count);
        network
    }

    /// Calls a replica and executes its output.
    pub(super) fn call<T>(&mut self, id: u64, call: impl FnOnce(&mut Replica, Moment) -> T) -> T {
        let id = VoterId(id);
        let replica = self.replicas.get_mut(&id).unwrap();
        let result = call(replica, self.now);
        let save_time = self.save_times.get(&id).copied().unwrap_or_default();
        loop {
            if !self.saving.contains_key(&id) && replica.has_unsaved() {
                self.saving.insert(id, (self.now + save_time, replica.begin_save(self.now)));
            }
            let ended = self.saving.extract_if(id..=id, |_, (end, _)| *end <= self.now).next();
            let Some((_, (_, saved))) = ended else { break };
            save(self.disks.entry(id).or_default(), saved);
            replica.finish_save(self.now);
        }
        let output = replica.ready();
        for (to, message) in output.send {
            if let VoterMessage::AppendCall(call) = &message {
                self.payload_bytes += call.entries.iter().map(LogEntry::payload_len).sum::<usize>();
            }
            self.sent += 1;
            self.messages.insert((self.now + self.latency, self.sent), (id, to, message));
        }
        self.committed.entry(id).or_default().extend(output.committed.into_iter().map(|(_, bytes)| bytes));
        self.needs_snapshot.extend(output.snapshots);
        result
    }

    /// Restarts a voter from its disk.
    pub(super) fn restart(&mut self, id: u64) {
        let replica = Replica::new(VoterId(id), &self.disks[&VoterId(id)], id, self.now).unwrap();
        self.replicas.insert(VoterId(id), replica);
        self.committed.remove(&VoterId(id));
    }

    /// Lets `time` pass.
    pub(super) fn run(&mut self, time: Duration) {
        let end = self.now + time;
        self.run_until(end, |_| false);
        self.now = end;
    }

    /// Lets time pass until `is_done` holds after an event, and returns how long this took.
    pub(super) fn time_until(&mut self, is_done: impl Fn(&Self) -> bool) -> Duration {
        let start = self.now;
        assert!(self.run_until(start + Duration::from_mins(1), is_done), "not done after a minute");
        self.now.since(start)
    }

    fn run_until(&mut self, end: Moment, is_done: impl Fn(&Self) -> bool) -> bool {
        loop {
            let timers = self.replicas.iter().map(|(id, replica)| (replica.deadline().max(self.now), *id));
            let (due, id) = timers.chain(self.saving.iter().map(|(id, (end, _))| (*end, *id))).min().unwrap();
            let arrival = self.messages.first_key_value().map(|((arrival, _), _)| *arrival);
            if arrival.unwrap_or(due).min(due) > end {
                return false;
            }
            if arrival.is_some_and(|arrival| arrival <= due) {
                let ((arrival, _), (from, to, message)) = self.messages.pop_first().unwrap();
                self.now = arrival;
                if !self.cut_off.contains(&from) && !self.cut_off.contains(&to) {
                    self.call(to.0, |replica, now| replica.receive(from, message, now));
                }
            } else {
                self.now = due;
                self.call(id.0, Replica::tick);
            }
            if is_done(self) {
                return true;
            }
        }
    }

    /// Returns the leader with the highest term that is not cut off.
    pub(super) fn leader(&self) -> Option<VoterId> {
        let connected = self.replicas.values().filter(|replica| !self.cut_off.contains(&replica.id()));
        let leaders = connected.filter(|replica| replica.role().is_leader());
        leaders.max_by_key(|replica| replica.term()).map(Replica::id)
    }
}
