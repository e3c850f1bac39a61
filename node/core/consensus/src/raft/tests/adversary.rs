//! A randomised adversary: it loses, duplicates and reorders messages, crashes voters between any two steps of
//! an output, delays their disks, lets their clocks run ahead, compacts logs and changes the voters.
//!
//! `GRATICULE_HISTORY_RUNS` sets the number of seeds. The suite `raft-sweep` runs many more than the default.

use std::collections::BTreeMap;

use bytes::BytesMut;

use super::*;

/// The state of the application: all commands that it has applied.
#[derive(Clone, Default)]
struct State {
    index: u64,
    commands: BTreeMap<u64, Bytes>,
}

struct Host {
    replica: Replica,
    disk: SavedLog,
    /// The save that has begun and is not on disk yet.
    saving: Option<Save>,
    state: State,
    saved_state: State,
    /// The index up to which the replica has returned committed entries since its start.
    returned: u64,
    /// How far the clock is ahead.
    ahead: Duration,
    /// Unconfirmed rounds, with the step in which they began.
    rounds: Vec<(Round, usize)>,
    proposals: Vec<(Position, Bytes)>,
}

enum Packet {
    Message(Bytes),
    Snapshot(SnapshotMeta, State),
}

#[derive(Debug, Default, Clone, Copy)]
struct Counts {
    leaders: usize,
    commits: usize,
    confirmed: usize,
    changes: usize,
    snapshots: usize,
    crashes: usize,
}

struct World {
    hosts: Vec<Host>,
    packets: Vec<(usize, usize, Packet)>,
    random: Random,
    now: Moment,
    step: usize,
    /// Who has led in a term, and since which step.
    leaders: BTreeMap<u64, (usize, usize)>,
    /// What is committed at an index; `None` for entries that are not commands.
    committed: BTreeMap<u64, Option<Bytes>>,
    /// The maximum time between two steps.
    pace: usize,
    /// Probabilities per thousand.
    loss: usize,
    duplication: usize,
    crash: usize,
    slow_disk: usize,
    impatience: usize,
    counts: Counts,
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed.wrapping_mul(0xd134_2543_de82_ef95));
        let hosts = (0..3 + random.below(4)).map(|id| Host {
            replica: empty(id as u64),
            disk: SavedLog::default(),
            saving: None,
            state: State::default(),
            saved_state: State::default(),
            returned: 0,
            ahead: Duration::ZERO,
            rounds: Vec::new(),
            proposals: Vec::new(),
        });
        let mut world = Self {
            hosts: hosts.collect(),
            packets: Vec::new(),
            now: START,
            step: 0,
            leaders: BTreeMap::new(),
            committed: BTreeMap::new(),
            pace: [1_000, 10_000, 50_000][random.below(3)],
            loss: [0, 100, 300][random.below(3)],
            duplication: [0, 100, 300][random.below(3)],
            crash: 0,
            slow_disk: 0,
            impatience: [0, 200, 1_000][random.below(3)],
            counts: Counts::default(),
            random,
        };
        world.hosts[0].replica.found(START).unwrap();
        world.execute(0);
        world.crash = [0, 1, 10][world.random.below(3)];
        world.slow_disk = [0, 500, 900][world.random.below(3)];
        world
    }

    fn clock(&self, host: usize) -> Moment {
        self.now + self.hosts[host].ahead
    }

    fn step(&mut self) {
        self.step += 1;
        self.now = self.now + Duration::from_micros(self.random.below(self.pace) as u64);
        let host = if !self.packets.is_empty() && self.random.with(700) {
            self.deliver()
        } else {
            let host = self.random.below(self.hosts.len());
            self.act(host);
            host
        };
        self.execute(host);
        self.check(host);
    }

    /// Delivers a packet, mostly one of the oldest, and returns its recipient.
    fn deliver(&mut self) -> usize {
        let among = if self.random.with(700) { self.packets.len().min(5) } else { self.packets.len() };
        let at = self.random.below(among);
        let from = self.packets[at].0;
        let to = self.packets[at].1;
        let now = self.clock(to);
        let host = &mut self.hosts[to];
        if !self.random.with(self.loss) {
            match &self.packets[at].2 {
                Packet::Message(bytes) => {
                    let message = VoterMessage::decode(bytes.clone()).unwrap();
                    host.replica.receive(VoterId(from as u64), message, now);
                }
                Packet::Snapshot(meta, state) => {
                    if host.replica.install_snapshot(meta.clone()) {
                        self.counts.snapshots += 1;
                        host.returned = state.index;
                        host.state = state.clone();
                        host.saved_state = state.clone();
                    }
                }
            }
        }
        if !self.random.with(self.duplication) {
            self.packets.remove(at);
        }
        to
    }

    /// Lets a host do something by itself.
    fn act(&mut self, at: usize) {
        let now = self.clock(at);
        let other = VoterId(self.random.below(self.hosts.len()) as u64);
        let host = &mut self.hosts[at];
        match self.random.below(40) {
            0..8 => {
                let payload = Bytes::from(self.step.to_string());
                if let Ok(position) = host.replica.propose(payload.clone(), now) {
                    host.proposals.push((position, payload));
                }
            }
            8..16 => host.rounds.push((host.replica.begin_round(now), self.step)),
            16 => self.counts.changes += usize::from(host.replica.add_voter(other).is_ok()),
            17 => self.counts.changes += usize::from(host.replica.remove_voter(other).is_ok()),
            18 => host.saved_state = host.state.clone(),
            19 => host
                .replica
                .compact(host.saved_state.index.saturating_sub(self.random.below(5) as u64), usize::MAX),
            20 => host.ahead += Duration::from_millis(self.random.below(3_000) as u64),
            21 if self.random.with(self.impatience) => {
                // Safety must not depend on pre-votes.
                host.replica.node.handle_election_timeout();
                host.replica.execute_actions(0);
            }
            22 => host.replica.set_abstaining(self.random.with(50)),
            23 => {
                if let Some(learner) = host.replica.learner().filter(|learner| *learner != other) {
                    self.counts.changes += usize::from(host.replica.promote(learner, Some(other)).is_ok());
                }
            }
            _ => host.replica.tick(now),
        }
    }

    /// Executes the output of a host, which may crash between any two steps.
    fn execute(&mut self, at: usize) {
        if self.crashes(at) {
            return;
        }
        self.write(at);
        let host = &mut self.hosts[at];
        let output = host.replica.ready();
        let committed = host.replica.committed().index;
        for (to, message) in output.send {
            if self.crashes(at) {
                return;
            }
            let mut bytes = BytesMut::new();
            message.encode(&mut bytes);
            self.packets.push((at, to.0 as usize, Packet::Message(bytes.freeze())));
        }
        if self.crashes(at) {
            return;
        }
        self.apply(at, output.committed, committed);
        for to in output.snapshots {
            let host = &self.hosts[at];
            // After a restart, the state can be ahead of the log.
            if let Some(meta) = host.replica.snapshot_at(host.state.index) {
                let snapshot = Packet::Snapshot(meta, host.state.clone());
                self.packets.push((at, to.0 as usize, snapshot));
            }
        }
        while self.packets.len() > 80 {
            let at = self.random.below(self.packets.len());
            self.packets.remove(at);
        }
    }

    /// Saves what has changed, or leaves a save in progress if the disk is slow.
    fn write(&mut self, at: usize) {
        let now = self.clock(at);
        let host = &mut self.hosts[at];
        while host.saving.is_some() || host.replica.has_unsaved() {
            let saving = host.saving.take().unwrap_or_else(|| host.replica.begin_save(now));
            if self.random.with(self.slow_disk) {
                host.saving = Some(saving);
                return;
            }
            save(&mut host.disk, saving);
            host.replica.finish_save(now);
        }
        if self.random.with(20) {
            assert_eq!(host.disk, host.replica.whole_log(), "the disk differs from the log");
        }
    }

    /// Checks what a replica returns as committed, and applies it.
    fn apply(&mut self, at: usize, commands: Vec<(u64, Bytes)>, committed: u64) {
        let host = &mut self.hosts[at];
        let mut commands = commands.into_iter().peekable();
        for index in host.returned + 1..=committed {
            let command = commands.next_if(|(next, _)| *next == index).map(|(_, payload)| payload);
            let known = self.committed.entry(index).or_insert_with(|| {
                self.counts.commits += 1;
                command.clone()
            });
            assert_eq!(*known, command, "step {}: committed entry {index} has changed", self.step);
            if index > host.state.index {
                host.state.index = index;
                host.state.commands.extend(command.map(|payload| (index, payload)));
            }
        }
        assert_eq!(commands.next(), None, "returned twice or not in order");
        host.returned = committed;
    }

    fn crashes(&mut self, at: usize) -> bool {
        let is_crash = self.random.with(self.crash);
        if is_crash {
            self.counts.crashes += 1;
            let now = self.clock(at);
            let host = &mut self.hosts[at];
            host.replica = Replica::new(VoterId(at as u64), &host.disk, self.random.draw(), now).unwrap();
            host.saving = None;
            host.state = host.saved_state.clone();
            host.returned = host.disk.snapshot.position.index;
            host.rounds.clear();
            host.proposals.clear();
        }
        is_crash
    }

    /// Checks who leads, confirmed rounds and the status of proposals.
    fn check(&mut self, at: usize) {
        let host = &mut self.hosts[at];
        let replica = &host.replica;
        // The only voter leads before its vote is saved, but nothing that it does is visible until then.
        if replica.role().is_leader() && replica.is_ballot_saved() {
            let leader = self.leaders.entry(replica.term()).or_insert_with(|| {
                self.counts.leaders += 1;
                (at, self.step)
            });
            assert_eq!(leader.0, at, "two leaders in term {}", replica.term());
            let last = self.committed.last_key_value().map_or(0, |(index, _)| *index);
            let is_newest = self.leaders.last_key_value().is_some_and(|(term, _)| *term == replica.term());
            assert!(!is_newest || replica.last().index >= last, "the leader lacks a committed entry");
        }
        for (round, began) in host.rounds.extract_if(.., |(round, _)| replica.is_confirmed(*round)) {
            self.counts.confirmed += 1;
            let mut newer = self.leaders.range(round.term + 1..);
            let older = newer.find(|(_, (_, since))| *since <= began);
            assert_eq!(older, None, "step {}: a replaced leader is confirmed for step {began}", self.step);
        }
        host.rounds.truncate(20);
        for (position, payload) in &host.proposals {
            let committed = self.committed.get(&position.index).and_then(Option::as_ref) == Some(payload);
            match replica.status(*position) {
                ProposalStatus::Committed => assert!(committed),
                ProposalStatus::Rejected => assert!(!committed),
                ProposalStatus::InProgress | ProposalStatus::Unknown => {}
            }
        }
        host.proposals.truncate(20);
    }

    /// Ends all faults, and checks that the voters continue with everything that is committed.
    fn settle(&mut self) {
        self.loss = 0;
        self.duplication = 0;
        self.crash = 0;
        self.slow_disk = 0;
        self.hosts.iter_mut().for_each(|host| host.replica.set_abstaining(false));
        for _ in 0..1_000 {
            self.now = self.now + Duration::from_millis(20);
            for host in 0..self.hosts.len() {
                let now = self.clock(host);
                self.hosts[host].replica.tick(now);
                self.execute(host);
                self.check(host);
            }
            for _ in 0..self.packets.len() {
                let to = self.deliver();
                self.execute(to);
                self.check(to);
            }
        }
        let leader = self.leaders.last_key_value().unwrap().1.0;
        let now = self.clock(leader);
        let replica = &mut self.hosts[leader].replica;
        assert!(replica.role().is_leader(), "there is no leader");
        assert!(!replica.voters().is_changing(), "a change of the voters does not end");
        let position = replica.propose(Bytes::from_static(b"end"), now).unwrap();
        self.execute(leader);
        while !self.packets.is_empty() {
            let to = self.deliver();
            self.execute(to);
        }
        let replica = &self.hosts[leader].replica;
        assert_eq!(replica.status(position), ProposalStatus::Committed);
        let state = &self.hosts[leader].state;
        let expected = self.committed.iter().filter_map(|(index, entry)| Some((*index, entry.clone()?)));
        assert_eq!(state.commands, expected.collect::<BTreeMap<_, _>>());
    }
}

#[test]
fn committed_entries_survive_any_faults() {
    let runs = std::env::var("GRATICULE_HISTORY_RUNS").ok().and_then(|runs| runs.parse().ok()).unwrap_or(40);
    for seed in 0..runs {
        let mut world = World::new(seed);
        for _ in 0..5_000 {
            world.step();
        }
        world.settle();
        println!("seed {seed}: {:?}", world.counts);
    }
}
