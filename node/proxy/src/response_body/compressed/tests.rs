//! Tests of compressed bodies, with the decoders of the libraries.

use std::io::Read;
use std::task::Waker;

use graticule_node_link::testing::{fields, run};
use graticule_node_state::testing::{ChannelBody, collect, frames};
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use super::*;
use crate::response_body::RelayedBody;

const ENCODINGS: [Encoding; 3] = [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip];

fn compressed(mut body: ResponseBody, encoding: Encoding) -> ResponseBody {
    body.compress(encoding, EncoderSlots::new(256).take(&"shop".parse().unwrap()).unwrap());
    body
}

/// Returns as much as can be decoded, and whether the stream is complete.
fn decode(encoding: Encoding, data: &[u8]) -> (Vec<u8>, bool) {
    let mut decoder: Box<dyn Read> = match encoding {
        Encoding::Zstd => Box::new(zstd::Decoder::new(data).unwrap()),
        Encoding::Brotli => Box::new(brotli::Decompressor::new(data, 4_096)),
        Encoding::Gzip => Box::new(flate2::read::GzDecoder::new(data)),
    };
    // A decoder may drop what does not fit into the buffer when it finds that its input is truncated.
    let mut output = vec![0; 2 << 20];
    let mut length = 0;
    loop {
        match decoder.read(&mut output[length..]) {
            Ok(read @ 1..) => length += read,
            end => return (output[..length].to_vec(), end.is_ok()),
        }
    }
}

/// Returns bytes that cannot be compressed.
fn noise(length: usize) -> Bytes {
    let mut state = length as u64;
    let next = |_| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 56) as u8
    };
    (0..length).map(next).collect()
}

#[test]
fn bodies_of_any_length_are_restored() {
    run(async {
        let text = Bytes::from("{\"id\":1,\"name\":\"graticule\"},".repeat(20_000));
        for encoding in ENCODINGS {
            for data in [Bytes::new(), noise(1), noise(TURN_BYTES_MAX), noise(300_000), text.clone()] {
                let mut body = compressed(ResponseBody::own(data.clone()), encoding);
                assert_eq!((body.size_hint().exact(), body.is_end_stream()), (None, false));
                let (output, _) = collect(&mut body).await.unwrap();
                assert!(body.is_end_stream());
                assert!(decode(encoding, &output) == (data.to_vec(), true), "{encoding:?} {}", data.len());
                assert!(data != text || output.len() < text.len() / 100, "{encoding:?}");
            }
        }
    });
}

#[test]
fn all_data_is_decodable_when_the_source_pauses() {
    run(async {
        for encoding in ENCODINGS {
            let (sender, receiver) = mpsc::channel(1);
            let mut body = compressed(ResponseBody::test(ChannelBody(receiver)), encoding);
            let mut written = Vec::new();
            let mut output = Vec::new();
            for length in [1, 10, 16_383, 32_700, 32_768, 40_000, 65_536, 100_000, 131_072, 3] {
                written.extend(noise(length));
                sender.send(Ok(Frame::data(noise(length)))).await.unwrap();
                // A test that waits for data which is held back hangs, and fails for that reason.
                while decode(encoding, &output).0 != written {
                    output.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
                }
            }
        }
    });
}

#[test]
fn trailers_follow_the_data_without_digests() {
    run(async {
        for encoding in ENCODINGS {
            let trailers = Frame::trailers(fields(&[("x-rows", "1"), ("content-digest", "sha-256=:a:")]));
            let source = frames(vec![Ok(Frame::data("row".into())), Ok(trailers)]);
            let (output, trailers) =
                collect(&mut compressed(ResponseBody::test(source), encoding)).await.unwrap();
            assert_eq!(decode(encoding, &output), (b"row".to_vec(), true));
            assert_eq!(trailers, Some(fields(&[("x-rows", "1")])));
        }
    });
}

#[test]
fn error_follows_the_data_and_leaves_the_stream_incomplete() {
    run(async {
        for encoding in ENCODINGS {
            let source = frames(vec![Ok(Frame::data("half".into())), Err(io::Error::other("broken"))]);
            let mut body = compressed(ResponseBody::test(source), encoding);
            let mut output = Vec::new();
            let error = loop {
                assert!(!body.is_end_stream());
                match body.frame().await.unwrap() {
                    Ok(frame) => output.extend(frame.into_data().unwrap()),
                    Err(error) => break error,
                }
            };
            assert_eq!(error.to_string(), "broken");
            assert_eq!(decode(encoding, &output), (b"half".to_vec(), false), "{encoding:?}");
        }
    });
}

#[test]
fn large_frame_is_compressed_in_turns() {
    let mut body = compressed(ResponseBody::own(noise(10 * TURN_BYTES_MAX)), Encoding::Gzip);
    let mut cx = Context::from_waker(Waker::noop());
    let polls = std::iter::repeat_with(|| Pin::new(&mut body).poll_frame(&mut cx));
    let turns = polls.take_while(|poll| !matches!(poll, Poll::Ready(None))).filter(Poll::is_pending).count();
    assert_eq!(turns, 10);
}

#[test]
fn tenant_leaves_slots_to_others_and_gets_one_back_when_its_body_ends() {
    run(async {
        let slots = EncoderSlots::new(256);
        let shop = "shop".parse().unwrap();
        let mut taken: Vec<_> = std::iter::from_fn(|| slots.take(&shop)).collect();
        assert_eq!(taken.len(), 128);
        assert!(slots.take(&"other".parse().unwrap()).is_some());
        let mut body = ResponseBody::own("data".into());
        body.compress(Encoding::Gzip, taken.pop().unwrap());
        assert!(slots.take(&shop).is_none());
        collect(&mut body).await.unwrap();
        assert!(slots.take(&shop).is_some());
    });
}

#[test]
fn relayed_body_still_tells_when_it_was_accepted() {
    struct Relayed;
    impl Body for Relayed {
        type Data = Bytes;
        type Error = BodyError;

        fn poll_frame(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
            Poll::Pending
        }
    }
    impl RelayedBody for Relayed {
        fn accepted(&self) -> Option<Moment> {
            Some(Moment::default())
        }
    }
    let body = compressed(ResponseBody::tunnel(Box::pin(Relayed)), Encoding::Gzip);
    assert_eq!(body.accepted(), Some(Moment::default()));
}
