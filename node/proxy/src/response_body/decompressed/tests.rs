//! Tests of bodies that are restored or passed on, with the output of this node's encoders.

use std::io;
use std::task::Waker;

use graticule_node_cache_core::Effort;
use graticule_node_link::testing::{fields, run};
use graticule_node_state::testing::{ChannelBody, collect, frames};
use http_body_util::BodyExt;
use tokio::sync::mpsc;

use super::*;
use crate::response_body::Encoder;

const ENCODINGS: [Encoding; 3] = [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip];

fn rows(count: usize) -> Vec<u8> {
    (0..count).flat_map(|id| format!("{{\"id\":{id}}},").into_bytes()).collect()
}

fn compress(encoding: Encoding, effort: Effort, content: &[u8]) -> Bytes {
    let mut encoder = Encoder::new(encoding, effort, None).unwrap();
    encoder.write(content).unwrap();
    encoder.finish().unwrap()
}

fn restored(data: &[u8], piece_bytes: usize, encoding: Encoding, length: Option<usize>) -> ResponseBody {
    let pieces = data.chunks(piece_bytes).map(|piece| Ok(Frame::data(Bytes::copy_from_slice(piece))));
    let source = ResponseBody::test(frames(pieces.collect()));
    ResponseBody::boxed(DecompressedBody::new(source, encoding, length.map(|length| length as u64)))
}

#[test]
fn content_is_restored_from_pieces_of_any_length() {
    run(async {
        for encoding in ENCODINGS {
            for content in [Vec::new(), rows(1), vec![b'a'; PIECE_BYTES_MAX], rows(10_000)] {
                for (effort, piece_bytes) in
                    [(Effort::Quick, 1), (Effort::Quick, 1_200), (Effort::Thorough, 1 << 20)]
                {
                    let data = compress(encoding, effort, &content);
                    let mut body = restored(&data, piece_bytes, encoding, Some(content.len()));
                    assert_eq!(body.size_hint().exact(), Some(content.len() as u64));
                    assert!(collect(&mut body).await.unwrap().0 == content, "{encoding:?} {piece_bytes}");
                }
            }
        }
    });
}

#[test]
fn damaged_stream_and_wrong_length_are_errors() {
    run(async {
        let content = rows(100);
        for encoding in ENCODINGS {
            let data = &compress(encoding, Effort::Quick, &content)[..];
            for (case, data, length) in [
                ("empty", &[][..], None),
                ("truncated", &data[..data.len() - 1], None),
                ("continued", &[data, b"more"].concat()[..], None),
                ("not compressed", &content[..], None),
                ("longer", data, Some(content.len() - 1)),
                ("shorter", data, Some(content.len() + 1)),
            ] {
                assert!(
                    collect(&mut restored(data, 64, encoding, length)).await.is_err(),
                    "{encoding:?} {case}"
                );
            }
        }
    });
}

#[test]
fn only_an_unread_body_is_passed_on_and_only_in_its_encoding() {
    run(async {
        let tenant = "shop".parse().unwrap();
        let content = rows(10_000);
        let data = compress(Encoding::Gzip, Effort::Quick, &content);
        let body = || restored(&data, 1_200, Encoding::Gzip, Some(content.len()));

        let mut same = ResponseBody::boxed(body());
        assert!(same.select_encoding(&tenant, Encoding::Gzip));
        assert_eq!(same.size_hint().exact(), None);
        assert!(collect(&mut same).await.unwrap().0 == data);

        let mut other = body();
        assert!(!other.select_encoding(&tenant, Encoding::Zstd));
        let first = other.frame().await.unwrap().unwrap().into_data().unwrap();
        assert!(!other.select_encoding(&tenant, Encoding::Gzip));
        assert!([first.to_vec(), collect(&mut other).await.unwrap().0].concat() == content);
    });
}

#[test]
fn flushed_data_arrives_before_the_trailers_or_the_error() {
    run(async {
        for (encoding, is_broken) in
            ENCODINGS.into_iter().flat_map(|encoding| [(encoding, false), (encoding, true)])
        {
            let (sender, receiver) = mpsc::channel(2);
            let mut body = DecompressedBody::new(ResponseBody::test(ChannelBody(receiver)), encoding, None);
            let mut encoder = Encoder::new(encoding, Effort::Quick, None).unwrap();
            for content in [rows(1), vec![0; 3 * PIECE_BYTES_MAX + 1], rows(5_000)] {
                encoder.write(&content).unwrap();
                encoder.flush().unwrap();
                sender.send(Ok(Frame::data(encoder.take_output()))).await.unwrap();
                let mut output = Vec::new();
                // A test that waits for data which is held back hangs, and fails for that reason.
                while output != content {
                    output.extend(body.frame().await.unwrap().unwrap().into_data().unwrap());
                }
                // After a lost packet, each later one wakes the reader in vain.
                for _ in 0..40 {
                    let mut cx = Context::from_waker(Waker::noop());
                    assert!(Pin::new(&mut body).poll_frame(&mut cx).is_pending(), "{encoding:?}");
                    tokio::task::yield_now().await;
                }
            }
            if is_broken {
                sender.send(Err(io::Error::other("broken"))).await.unwrap();
                assert_eq!(body.frame().await.unwrap().unwrap_err().to_string(), "broken");
            } else {
                let trailers = fields(&[("x-rows", "1")]);
                sender.send(Ok(Frame::data(encoder.finish().unwrap()))).await.unwrap();
                sender.send(Ok(Frame::trailers(trailers.clone()))).await.unwrap();
                assert_eq!(body.frame().await.unwrap().unwrap().into_trailers().unwrap(), trailers);
            }
        }
    });
}

#[test]
fn short_stream_with_long_content_is_restored_in_turns() {
    run(async {
        let data = compress(Encoding::Zstd, Effort::Quick, &vec![0; 8 * TURN_BYTES_MAX]);
        let mut body = DecompressedBody::new(ResponseBody::own(data), Encoding::Zstd, None);
        let mut cx = Context::from_waker(Waker::noop());
        let mut turn_bytes = 0;
        while let Poll::Ready(frame) = Pin::new(&mut body).poll_frame(&mut cx) {
            turn_bytes += frame.unwrap().unwrap().into_data().unwrap().len();
        }
        assert!((1..=TURN_BYTES_MAX).contains(&turn_bytes), "{turn_bytes}");
    });
}
