//! Messages that no correct voter sends never cause a panic or change what is committed.

use super::*;

/// Returns a number that is probably near `around`, or extreme.
fn number(random: &mut Random, around: u64) -> u64 {
    match random.below(20) {
        0 => 0,
        1 => u64::MAX,
        2 => u64::MAX / 2,
        _ => around.saturating_add(random.below(6) as u64).saturating_sub(3),
    }
}

fn position(random: &mut Random, replica: &Replica) -> Position {
    let near = if random.with(500) { replica.last() } else { replica.committed() };
    let index = number(random, near.index);
    match replica.snapshot_at(index) {
        Some(known) if !random.with(200) => known.position,
        _ => Position { term: number(random, replica.last().term), index },
    }
}

fn voters(random: &mut Random) -> VoterSet {
    let mut config = noraft::ClusterConfig::new();
    for id in (0..5).map(NodeId::new) {
        match random.below(6) {
            0 | 1 => drop(config.voters.insert(id)),
            2 => drop(config.new_voters.insert(id)),
            3 => drop(config.non_voters.insert(id)),
            4 => config.voters.extend(config.new_voters.clone()),
            _ => {}
        }
    }
    VoterSet(config)
}

fn entries(random: &mut Random, replica: &Replica) -> Vec<LogEntry> {
    let mut entry = || match random.below(5) {
        0 => LogEntry::Term(number(random, replica.term())),
        1 => LogEntry::Voters(Box::new(voters(random))),
        _ => LogEntry::Command(Bytes::from(random.draw().to_string())),
    };
    let count = entry().payload_len() % 5;
    std::iter::repeat_with(entry).take(count).collect()
}

fn message(random: &mut Random, replica: &Replica) -> VoterMessage {
    let term = number(random, replica.term() + 1);
    let last = position(random, replica);
    let round = number(random, replica.rounds.number());
    match random.below(8) {
        0 => VoterMessage::PreVoteCall { attempt: round, last },
        1 => VoterMessage::PreVoteReply { attempt: number(random, 1) },
        2 => VoterMessage::VoteCall { term, last },
        3 => VoterMessage::VoteReply { term, is_granted: random.with(800) },
        4 => VoterMessage::AppendReply { term, round, last },
        _ => VoterMessage::AppendCall(AppendCall {
            term,
            round,
            commit_index: number(random, last.index),
            previous: last,
            entries: entries(random, replica),
        }),
    }
}

/// Returns the entry at `index` after the snapshot.
fn entry(disk: &SavedLog, index: u64) -> Option<&LogEntry> {
    disk.entries.get((index - disk.snapshot.position.index - 1) as usize)
}

#[test]
fn hostile_messages_neither_panic_nor_change_committed_entries() {
    for seed in 0..40 {
        let mut random = Random(seed);
        let mut replica = empty(0);
        let mut now = START;
        let mut disk = SavedLog::default();
        let mut returned = 0;
        if random.with(500) {
            replica.found(now).unwrap();
            save(&mut disk, replica.output().save);
        }
        for _ in 0..3_000 {
            now = now + Duration::from_millis(random.below(400) as u64);
            let committed = replica.committed().index;
            let before = disk.clone();
            match random.below(20) {
                0 => drop(replica.propose(Bytes::from_static(b"own"), now)),
                1 => drop(replica.add_voter(VoterId(random.below(5) as u64))),
                2 => drop(replica.remove_voter(VoterId(random.below(5) as u64))),
                3 => replica
                    .compact(replica.committed().index.saturating_sub(random.below(4) as u64), usize::MAX),
                4 => {
                    let meta = SnapshotMeta {
                        position: position(&mut random, &replica),
                        voters: voters(&mut random),
                    };
                    if replica.install_snapshot(meta.clone()) {
                        returned = meta.position.index;
                    }
                }
                5 => {
                    let restarted = Replica::new(VoterId(0), &disk, seed, now);
                    replica = restarted.unwrap_or_else(|error| panic!("{error}: {disk:?}"));
                    returned = disk.snapshot.position.index;
                }
                6..9 => replica.tick(now),
                _ => {
                    let from = VoterId(random.below(5) as u64);
                    let message = message(&mut random, &replica);
                    replica.receive(from, message, now);
                }
            }
            let output = replica.output();
            save(&mut disk, output.save);
            assert_eq!(disk, replica.whole_log());
            for (index, payload) in output.committed {
                assert!(index > returned, "returned twice or not in order");
                returned = index;
                assert_eq!(entry(&disk, index), Some(&LogEntry::Command(payload)));
            }
            for index in disk.snapshot.position.index + 1..=committed {
                assert_eq!(entry(&disk, index), entry(&before, index), "a committed entry has changed");
            }
        }
    }
}

#[test]
fn message_that_claims_to_come_from_this_voter_is_ignored() {
    let mut replica = empty(1);
    replica.receive(VoterId(1), VoterMessage::VoteCall { term: 5, last: Position::default() }, START);
    assert_eq!((replica.term(), replica.output()), (0, Output::default()));
}

#[test]
fn single_message_cannot_use_up_all_terms() {
    let mut replica = empty(1);
    for term in [0, 1 << 40, u64::MAX] {
        replica.receive(VoterId(2), VoterMessage::VoteReply { term, is_granted: false }, START);
    }
    assert_eq!(replica.term(), 0);
}
