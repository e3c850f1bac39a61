//! Tests of the client's unidirectional streams. Codes are written as the numbers of the RFCs.

use proptest::prelude::*;

use super::{frame, hex, integers, seeded};
use crate::http3::Scope::{self, Connection, Stream};
use crate::http3::{PeerStreams, UniReader};

fn error_in_pieces(input: &[u8], piece_bytes: usize) -> Option<(Scope, u32)> {
    let mut streams = PeerStreams::default();
    let mut stream = UniReader::default();
    let result = input.chunks(piece_bytes).try_for_each(|piece| streams.read(&mut stream, piece));
    result.err().map(|error| (error.scope, error.code.0))
}

/// Reads a stream, and checks that reading it byte by byte has the same result.
fn error(input: &str) -> Option<(Scope, u32)> {
    let error = error_in_pieces(&hex(input), usize::MAX);
    assert_eq!(error, error_in_pieces(&hex(input), 1), "{input}");
    error
}

#[test]
fn control_stream_may_have_settings_goaway_and_unknown_frames() {
    let mut streams = PeerStreams::default();
    let mut stream = UniReader::default();
    let settings = frame(4, &integers(&[1, 65_536, 6, 262_144, 7, 100, 0x33, 1, 0x21, 5]));
    let start = [vec![0], settings, frame(0x21, &[7; 10_000])];
    assert_eq!(streams.read(&mut stream, &start.concat()), Ok(()));
    let frames = [frame(0xf_0700, b"\x04u=1, i"), hex("0d0108 0d0108 0d0109 070104 070104 070100")];
    assert_eq!(streams.read(&mut stream, &frames.concat()), Ok(()));
}

#[test]
fn first_control_frame_must_be_valid_settings() {
    for (frames, code) in [
        ("0701 00", 0x10a),
        ("0000", 0x10a),
        ("2100", 0x10a),
        ("0401 06", 0x106),
        ("0402 0640", 0x106),
        ("0402 0000", 0x109),
        ("0402 0200", 0x109),
        ("0402 0500", 0x109),
        ("0402 0802", 0x109),
        ("0406 0601 0100 0601", 0x109),
        ("04 5001", 0x107),
    ] {
        assert_eq!(error(&format!("00 {frames}")), Some((Connection, code)), "{frames}");
    }
}

#[test]
fn invalid_control_frame_ends_the_connection() {
    for kind in ["00", "01", "02", "04", "05", "06", "08", "09"] {
        assert_eq!(error(&format!("00 0400 {kind}00")), Some((Connection, 0x105)), "{kind}");
    }
    for (frames, code) in [
        ("0700", 0x106),
        ("0702 0000", 0x106),
        ("0709", 0x106),
        ("0d01 40", 0x106),
        ("0300", 0x106),
        ("800f0700 00", 0x106),
        ("800f0700 5001", 0x107),
        ("0701 00 0701 01", 0x108),
        ("0d01 02 0d01 01", 0x108),
        ("0d01 05 0301 00", 0x108),
        ("800f0700 01 02", 0x108),
        ("800f0701 01 00", 0x108),
    ] {
        assert_eq!(error(&format!("00 0400 {frames}")), Some((Connection, code)), "{frames}");
    }
}

#[test]
fn encoder_stream_cannot_use_a_table() {
    assert_eq!(error("02 2020"), None);
    // The first two are from RFC 9204, appendix B.2.
    for instruction in ["3fbd01", "c00f", "21", "4161 0162", "00"] {
        assert_eq!(error(&format!("02 20 {instruction}")), Some((Connection, 0x201)), "{instruction}");
    }
}

#[test]
fn decoder_stream_can_only_cancel_streams() {
    assert_eq!(error("03 48 7f01 7f8001 7fff ffff ffff ffff ff3f 40"), None);
    for instruction in ["84", "01", "00", "7fff ffff ffff ffff ffff"] {
        assert_eq!(error(&format!("03 48 {instruction}")), Some((Connection, 0x202)), "{instruction}");
    }
}

#[test]
fn unknown_stream_is_stopped_and_a_push_stream_ends_the_connection() {
    assert_eq!(error("4054 00"), Some((Stream, 0x103)));
    assert_eq!(error("01"), Some((Connection, 0x103)));
}

#[test]
fn critical_streams_are_opened_once_and_never_closed() {
    let mut streams = PeerStreams::default();
    for stream_type in [0, 2, 3] {
        let mut stream = UniReader::default();
        streams.read(&mut stream, &[0x40]).unwrap();
        assert_eq!(stream.finish(), Ok(()), "a stream may end before its type");
        streams.read(&mut stream, &[stream_type]).unwrap();
        let closed = stream.finish().unwrap_err();
        assert_eq!((closed.scope, closed.code.0), (Connection, 0x104));
        let second = streams.read(&mut UniReader::default(), &[stream_type]).unwrap_err();
        assert_eq!((second.scope, second.code.0), (Connection, 0x103));
    }
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn control_stream_has_the_same_result_however_it_is_split(
        frames in prop::collection::vec(
            (prop::sample::select(vec![3, 7, 0x0d, 0x21, 0xf_0700]), prop::collection::vec(any::<u8>(), 1..3)),
            0..6,
        ),
        piece_bytes in 1..8_usize,
    ) {
        let mut input = hex("00 0400");
        input.extend(frames.iter().flat_map(|(kind, payload)| frame(*kind, payload)));
        prop_assert_eq!(error_in_pieces(&input, piece_bytes), error_in_pieces(&input, usize::MAX));
    }
}
