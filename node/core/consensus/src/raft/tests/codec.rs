//! The encodings of entries and messages.

use bytes::{Buf, BytesMut};
use proptest::collection::{btree_set, vec};
use proptest::prelude::*;

use super::*;

fn voter_set() -> impl Strategy<Value = VoterSet> {
    btree_set(any::<u64>(), 1..12).prop_map(|ids| {
        let mut config = noraft::ClusterConfig::new();
        for (at, id) in ids.into_iter().map(NodeId::new).enumerate() {
            let set = match at % 3 {
                0 => &mut config.voters,
                1 => &mut config.new_voters,
                _ => &mut config.non_voters,
            };
            set.insert(id);
        }
        VoterSet(config)
    })
}

fn entry() -> impl Strategy<Value = LogEntry> {
    prop_oneof![
        any::<u64>().prop_map(LogEntry::Term),
        voter_set().prop_map(|voters| LogEntry::Voters(Box::new(voters))),
        vec(any::<u8>(), 0..20).prop_map(|payload| LogEntry::Command(payload.into())),
    ]
}

fn message() -> impl Strategy<Value = VoterMessage> {
    let position = || (any::<u64>(), any::<u64>()).prop_map(|(term, index)| Position { term, index });
    let number = any::<u64>;
    prop_oneof![
        (number(), position()).prop_map(|(attempt, last)| VoterMessage::PreVoteCall { attempt, last }),
        number().prop_map(|attempt| VoterMessage::PreVoteReply { attempt }),
        (number(), position()).prop_map(|(term, last)| VoterMessage::VoteCall { term, last }),
        (number(), any::<bool>()).prop_map(|(term, is_granted)| VoterMessage::VoteReply { term, is_granted }),
        (number(), number(), position()).prop_map(|(term, round, last)| VoterMessage::AppendReply {
            term,
            round,
            last
        }),
        (number(), number(), number(), position(), vec(entry(), 0..5)).prop_map(
            |(term, round, commit_index, previous, entries)| {
                VoterMessage::AppendCall(AppendCall { term, round, commit_index, previous, entries })
            }
        ),
    ]
}

fn encoded(message: &VoterMessage) -> Bytes {
    let mut out = BytesMut::new();
    message.encode(&mut out);
    out.freeze()
}

proptest! {
    #[test]
    fn entry_is_decoded_as_encoded(entry in entry()) {
        let mut out = BytesMut::new();
        entry.encode(&mut out);
        prop_assert_eq!(LogEntry::decode(out.freeze()), Ok(entry));
    }

    #[test]
    fn message_is_decoded_as_encoded(message in message(), cut in any::<prop::sample::Index>()) {
        let bytes = encoded(&message);
        prop_assert!(VoterMessage::decode(bytes.slice(..cut.index(bytes.len()))).is_err());
        prop_assert_eq!(VoterMessage::decode(bytes), Ok(message));
    }

    #[test]
    fn decoding_never_fails_otherwise_than_with_an_error(
        valid in message(), at in any::<prop::sample::Index>(), noise in vec(any::<u8>(), 0..40),
    ) {
        let mut bytes = encoded(&valid).to_vec();
        let at = at.index(bytes.len());
        bytes.splice(at..(at + noise.len()).min(bytes.len()), noise);
        let bytes = Bytes::from(bytes);
        if let Ok(message) = VoterMessage::decode(bytes.clone()) {
            prop_assert_eq!(encoded(&message), bytes, "two encodings of one message");
        }
    }
}

#[test]
fn limits_are_checked_before_memory_is_allocated() {
    let entry = |length: usize| {
        let mut out = BytesMut::new();
        LogEntry::Command(vec![0; length].into()).encode(&mut out);
        LogEntry::decode(out.freeze())
    };
    assert!(entry(PAYLOAD_BYTES_MAX).is_ok());
    assert_eq!(entry(PAYLOAD_BYTES_MAX + 1), Err(DecodeError::TooLarge("payload")));
    let too_long = Bytes::from(vec![0; MESSAGE_BYTES_MAX + 1]);
    assert_eq!(VoterMessage::decode(too_long), Err(DecodeError::TooLarge("message")));
    let call = AppendCall {
        term: 1,
        round: 1,
        commit_index: 1,
        previous: Position::default(),
        entries: vec![LogEntry::Term(1); message::MESSAGE_ENTRIES_MAX + 1],
    };
    let call = encoded(&VoterMessage::AppendCall(call));
    assert_eq!(VoterMessage::decode(call), Err(DecodeError::TooLarge("entries")));
}

#[test]
fn contradictory_voters_are_rejected() {
    let decode = |bytes: &'static [u8]| {
        let mut out = BytesMut::new();
        let mut rest = bytes;
        while rest.has_remaining() {
            let count = rest.get_u8();
            out.extend_from_slice(&[count]);
            (0..count).for_each(|_| out.extend_from_slice(&u64::from(rest.get_u8()).to_be_bytes()));
        }
        VoterSet::decode(out.freeze())
    };
    assert!(decode(&[2, 1, 2, 1, 1, 1, 3]).is_ok());
    assert_eq!(decode(&[0, 0, 0]), Ok(VoterSet::default()));
    assert_eq!(decode(&[2, 1, 1, 0, 0]), Err(DecodeError::Malformed("order of voters")));
    assert_eq!(decode(&[1, 1, 0, 1, 1]), Err(DecodeError::Malformed("voters")), "voter and learner");
    assert_eq!(decode(&[0, 1, 1, 0]), Err(DecodeError::Malformed("voters")), "only new voters");
    assert_eq!(decode(&[8, 1, 2, 3, 4, 5, 6, 7, 8, 0, 0]), Err(DecodeError::TooLarge("voters")));
}
