//! Decoders of tunnel streams never panic, and their results do not depend on how the stream is split.
#![cfg_attr(not(test), no_main)]

use std::fmt::Debug;

use bytes::{Bytes, BytesMut};
use graticule_node_mesh::framing::{
    AdminAnswerDecoder, AdminCallDecoder, ConnectionDecoder, ConnectionFrame, ExceptionsDecoder,
    FramingError, HeadForm, RequestDecoder, RequestFrame, ResponseDecoder, ResponseFrame, SealDecoder,
    decode_gossip, encode_exceptions,
};
use graticule_node_mesh::mesh::Probe;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

/// The first byte selects the decoder, and the second one the chunk size. The rest is the stream.
pub(crate) fn fuzz(input: &[u8]) {
    let [which, piece, stream @ ..] = input else { return };
    let stream = Bytes::copy_from_slice(stream);
    let piece = usize::from(*piece).max(1);
    match which % 10 {
        0 => requests(&stream, piece),
        1 => responses(&stream, piece, false),
        2 => responses(&stream, piece, true),
        3 => probe(stream),
        4 => {
            exceptions(&stream, piece);
            same(&stream, piece, drain!(SealDecoder::default()));
        }
        5 => same(&stream, piece, drain!(AdminCallDecoder::new())),
        6 => same(&stream, piece, drain!(AdminAnswerDecoder::new())),
        8 => connection(&stream, piece, ConnectionDecoder::of_opener),
        9 => connection(&stream, piece, ConnectionDecoder::of_receiver),
        _ => drop(decode_gossip(stream)),
    }
}

/// Returns a function that decodes a split stream to all its frames and the result of its end.
macro_rules! drain {
    ($decoder:expr) => {
        |pieces: &mut dyn Iterator<Item = Bytes>| {
            let mut decoder = $decoder;
            let mut frames = Vec::new();
            for piece in pieces {
                decoder.push(piece);
                loop {
                    match decoder.next() {
                        Ok(Some(frame)) => frames.push(frame),
                        Ok(None) => break,
                        Err(error) => return (frames, Err(error)),
                    }
                }
            }
            let end = decoder.finish();
            assert!(end.is_err() || decoder.is_complete());
            (frames, end)
        }
    };
}
use drain;

type Drained<F> = (Vec<F>, Result<(), FramingError>);

/// Asserts that the decoded frames do not depend on how the stream is split, and returns them.
fn same_joined<F: Debug + PartialEq>(
    stream: &Bytes,
    piece: usize,
    drain: impl Fn(&mut dyn Iterator<Item = Bytes>) -> Drained<F>,
    join: impl Fn(Vec<F>) -> Vec<F>,
) -> Vec<F> {
    let (whole, end) = drain(&mut std::iter::once(stream.clone()));
    let whole = join(whole);
    let mut rest = stream.clone();
    let mut pieces = std::iter::from_fn(|| (!rest.is_empty()).then(|| rest.split_to(piece.min(rest.len()))));
    let (cut, cut_end) = drain(&mut pieces);
    assert_eq!((&join(cut), cut_end), (&whole, end));
    whole
}

fn same<F: Debug + PartialEq>(
    stream: &Bytes,
    piece: usize,
    drain: impl Fn(&mut dyn Iterator<Item = Bytes>) -> Drained<F>,
) {
    same_joined(stream, piece, drain, |frames| frames);
}

fn connection(stream: &Bytes, piece: usize, decoder: fn() -> ConnectionDecoder) {
    let data = |frame: &ConnectionFrame| {
        if let ConnectionFrame::Data(data) = frame { Some(data.clone()) } else { None }
    };
    same_joined(stream, piece, drain!(decoder()), |frames| join(frames, data, ConnectionFrame::Data));
}

fn requests(stream: &Bytes, piece: usize) {
    let frames = same_joined(stream, piece, drain!(RequestDecoder::new()), |frames| {
        join(
            frames,
            |frame| match frame {
                RequestFrame::Data(data) => Some(data.clone()),
                _ => None,
            },
            RequestFrame::Data,
        )
    });
    if let Some(RequestFrame::Head(head)) = frames.first() {
        let mut out = BytesMut::new();
        assert_eq!(head.as_ref().encode(HeadForm::Lines, &mut out), Ok(()));
        let mut again = RequestDecoder::new();
        again.push(out.freeze());
        assert_eq!(again.next().ok().flatten().as_ref(), frames.first());
    }
}

fn responses(stream: &Bytes, piece: usize, upgrade: bool) {
    let frames = same_joined(stream, piece, drain!(ResponseDecoder::new(upgrade)), |frames| {
        join(
            frames,
            |frame| match frame {
                ResponseFrame::Data(data) => Some(data.clone()),
                _ => None,
            },
            ResponseFrame::Data,
        )
    });
    for frame in &frames {
        if let ResponseFrame::Head(head) = frame {
            assert_eq!(head.as_ref().encode(HeadForm::Lines, &mut BytesMut::new()), Ok(()));
        }
    }
}

/// Checks that a decoded probe can be encoded and decoded again.
fn probe(datagram: Bytes) {
    if let Ok(probe) = Probe::decode(datagram) {
        assert_eq!(probe.encode().and_then(Probe::decode), Ok(probe));
    }
}

fn exceptions(stream: &Bytes, piece: usize) {
    for list in same_joined(stream, piece, drain!(ExceptionsDecoder::new()), |frames| frames) {
        assert_eq!(encode_exceptions(&list, &mut BytesMut::new()), Ok(()));
    }
}

/// Joins adjacent data frames.
fn join<F>(frames: Vec<F>, split: impl Fn(&F) -> Option<Bytes>, data: impl Fn(Bytes) -> F) -> Vec<F> {
    let mut joined = Vec::new();
    let mut pending = Vec::new();
    for frame in frames {
        if let Some(piece) = split(&frame) {
            pending.extend_from_slice(&piece);
        } else {
            flush(&mut pending, &mut joined, &data);
            joined.push(frame);
        }
    }
    flush(&mut pending, &mut joined, &data);
    joined
}

fn flush<F>(pending: &mut Vec<u8>, joined: &mut Vec<F>, data: &impl Fn(Bytes) -> F) {
    if !pending.is_empty() {
        joined.push(data(std::mem::take(pending).into()));
    }
}
