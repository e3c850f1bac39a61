//! Encodes and decodes a [`Notice::Vote`] without copying its entries, which would hold up the probes of a node.

use bytes::Bytes;
use minicbor::{Decoder, Encoder};

use super::messages::Notice;
use crate::CodecError;

impl Notice {
    /// Returns the encoding of a vote whose message consists of `parts`, as parts that share their memory.
    pub(crate) fn encode_vote(from: u64, to: u64, mut parts: Vec<Bytes>) -> Vec<Bytes> {
        let length: usize = parts.iter().map(Bytes::len).sum();
        let mut head = Vec::new();
        // Writing to memory cannot fail.
        let _ = Encoder::new(&mut head)
            .array(2)
            .and_then(|head| head.u8(VOTE)?.array(3)?.u64(from)?.u64(to).map(drop));
        head.push(BYTES_WITH_U32_LENGTH);
        head.extend((length as u32).to_be_bytes());
        parts.insert(0, head.into());
        parts
    }

    /// Like [`decode`](Self::decode). The message of a vote shares the memory of `bytes`.
    pub fn decode_shared(bytes: &Bytes) -> Result<Self, CodecError> {
        vote_in(bytes).map_or_else(|| Self::decode(bytes), Ok)
    }
}

fn vote_in(bytes: &Bytes) -> Option<Notice> {
    let mut decoder = Decoder::new(bytes);
    if decoder.array().ok()? != Some(2) || decoder.u8().ok()? != VOTE || decoder.array().ok()? != Some(3) {
        return None;
    }
    let from = decoder.u64().ok()?;
    let to = decoder.u64().ok()?;
    let message = bytes.slice_ref(decoder.bytes().ok()?);
    (decoder.position() == bytes.len()).then_some(Notice::Vote { from, to, message })
}

/// The number of the variant.
const VOTE: u8 = 0;
/// The first byte of a byte string whose length has four bytes (RFC 8949, section 3).
const BYTES_WITH_U32_LENGTH: u8 = 0x5a;

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::raft::{AppendCall, LogEntry, Position, VoterMessage};

    #[test]
    fn long_entry_has_the_usual_wire_form_and_is_never_copied() {
        let payload = Bytes::from(vec![7; 2 << 20]);
        let entries =
            vec![LogEntry::Term(3), LogEntry::Command("a".into()), LogEntry::Command(payload.clone())];
        let call = AppendCall { term: 3, round: 1, commit_index: 2, previous: Position::default(), entries };
        let message = VoterMessage::AppendCall(call);
        let mut whole = BytesMut::new();
        message.encode(&mut whole);
        let notice = Notice::Vote { from: u64::MAX, to: 5, message: whole.freeze() };

        let parts = Notice::encode_vote(u64::MAX, 5, message.encode_long().unwrap());
        assert!(parts.iter().any(|part| part.as_ptr() == payload.as_ptr()));
        let sent = Bytes::from(parts.concat());
        assert!(sent == notice.encode());

        let Ok(Notice::Vote { message: received, .. }) = Notice::decode_shared(&sent) else { panic!() };
        let Ok(VoterMessage::AppendCall(call)) = VoterMessage::decode(received) else { panic!() };
        let Some(LogEntry::Command(last)) = call.entries.last() else { panic!() };
        assert!(*last == payload && sent.as_ptr_range().contains(&last.as_ptr()));
    }
}
