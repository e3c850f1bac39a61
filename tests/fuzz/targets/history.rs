//! Messages between voters and other messages about the history are decoded without a panic, and never make
//! a replica or a catalogue panic.
#![cfg_attr(not(test), no_main)]

use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use graticule_node_atomics::Moment;
use graticule_node_base::signer_key::SignerKey;
use graticule_node_consensus::history::{
    Catalogue, DocumentsInForce, Entry, Notice, Pages, Request, RootSigners,
};
use graticule_node_consensus::raft::{Replica, SavedLog, VoterId, VoterMessage};

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte is odd if the replica founds a history. Messages follow, each preceded by its sender, the
/// time that passes before it in units of 10 ms, and its length in two bytes.
pub(crate) fn fuzz(input: &[u8]) {
    catalogue(input);
    let mut input = Bytes::copy_from_slice(input);
    let mut now = Moment::from_millis(1_000_000);
    let Ok(mut replica) = Replica::new(VoterId(0), &SavedLog::default(), 0, now) else { return };
    if input.try_get_u8().is_ok_and(|first| first % 2 == 1) {
        assert_eq!(replica.found(now), Ok(()));
    }
    while input.len() >= 4 {
        let sender = VoterId(input.get_u8().into());
        now = now + Duration::from_millis(10) * input.get_u8().into();
        let length = usize::from(input.get_u16()).min(input.len());
        let encoded = input.split_to(length);
        replica.tick(now);
        if let Ok(message) = VoterMessage::decode(encoded.clone()) {
            let mut again = BytesMut::new();
            message.encode(&mut again);
            assert_eq!(again, encoded);
            replica.receive(sender, message, now);
        }
        drop(replica.output());
    }
}

/// Handles the input as every kind of message about the history. Nothing in it has a valid signature, so no
/// document may come into force.
fn catalogue(input: &[u8]) {
    let root = RootSigners { mesh: &"atlas".parse().unwrap(), keys: &[SignerKey::new([7; 32])] };
    let mut catalogue = Catalogue::default();
    if let Ok(entry) = Entry::decode(input) {
        let _ = catalogue.apply(1, &entry);
        assert_eq!(Entry::decode(&entry.encode()), Ok(entry));
    }
    let _ = (Notice::decode(input), Request::decode(input));
    if let Ok((update, _)) = Pages::decode([Bytes::copy_from_slice(input)]) {
        let _ = catalogue.install(update, root, None);
        catalogue.archive_texts();
    }
    let node = "node-1".parse().unwrap();
    let in_force = DocumentsInForce::of(&catalogue, &node, root, &DocumentsInForce::default());
    assert!(in_force.is_empty());
}
