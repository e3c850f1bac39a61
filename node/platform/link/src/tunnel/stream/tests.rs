//! Tests frames over QUIC streams, with regular ends and resets from both sides.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use graticule_node_base::client_key::ClientKey;
use graticule_node_mesh::framing::{ResponseDecoder, ResponseFrame, StreamKind};
use http::StatusCode;
use quinn::RecvStream;

use super::*;
use crate::testing::{LOOPBACK, Pair, backlog, eventually, fields, pair, run};
use crate::tunnel::WatchedBody;

/// Opens a stream. Returns a writer at the node, a reader of its response at the edge, and the other
/// direction.
async fn stream(pair: &Pair) -> (FrameWriter, FrameReader<framing::ResponseProtocol>, RecvStream) {
    stream_of(pair, Session::start(pair.node.connection.clone())).await
}

/// Like [`stream`], in this session of the node.
async fn stream_of(
    pair: &Pair,
    session: Rc<Session>,
) -> (FrameWriter, FrameReader<framing::ResponseProtocol>, RecvStream) {
    let (mut sender, receiver) = pair.edge.connection.open_bi().await.unwrap();
    sender.write_all(b"x").await.unwrap();
    let (back, incoming) = pair.node.connection.accept_bi().await.unwrap();
    let reader = FrameReader::new(receiver, ResponseDecoder::new(false));
    (FrameWriter::new(session, back, BytesMut::new()), reader, incoming)
}

fn tenant() -> TenantId {
    "acme".parse().unwrap()
}

fn head(body: BodyLength) -> (StatusCode, Headers, BodyLength) {
    (StatusCode::OK, Headers::new(), body)
}

fn begin(writer: &mut FrameWriter, body: BodyLength) {
    let (status, headers, body) = head(body);
    writer.head(ResponseHeadRef { status, headers: &headers, body }).unwrap();
}

/// Reads all frames. Returns them with the error, if the stream does not end regularly.
async fn read(
    mut reader: FrameReader<framing::ResponseProtocol>,
) -> (Vec<ResponseFrame>, Result<(), ReadError>) {
    let mut frames = Vec::new();
    loop {
        match reader.next().await {
            Ok(Some(frame)) => frames.push(frame),
            Ok(None) => return (frames, Ok(())),
            Err(error) => return (frames, Err(error)),
        }
    }
}

fn bytes(frames: &[ResponseFrame]) -> usize {
    let data = |frame: &ResponseFrame| if let ResponseFrame::Data(chunk) = frame { chunk.len() } else { 0 };
    frames.iter().map(data).sum()
}

#[test]
fn finished_response_is_complete() {
    run(async {
        let pair = pair().await;
        let [at_edge, at_node] = [&pair.edge, &pair.node].map(|end| Session::start(end.connection.clone()));
        for (body, size) in [
            (BodyLength::None, 0),
            (BodyLength::Known(3), 3),
            (BodyLength::Unknown, 3),
            (BodyLength::Known(100_000), 100_000),
            (BodyLength::Unknown, 1_000_000),
        ] {
            let (mut writer, mut reader, _incoming) = stream_of(&pair, Rc::clone(&at_node)).await;
            let writing = async {
                writer.accepted().await.unwrap();
                begin(&mut writer, body);
                writer.data(&tenant(), Bytes::from(vec![1; size])).await.unwrap();
                writer.finish().await.unwrap();
            };
            let reading = async {
                assert_eq!(reader.next().await.unwrap(), Some(ResponseFrame::Accepted));
                assert!(matches!(reader.next().await.unwrap(), Some(ResponseFrame::Head(_))));
                let client = ClientKey::of(LOOPBACK.ip());
                read(reader.watched_by(
                    &backlog(),
                    &at_edge,
                    WatchedBody { client, length: body, is_response: true },
                ))
                .await
            };
            let ((frames, end), ()) = tokio::join!(reading, writing);
            assert!(end.is_ok(), "{end:?}");
            assert_eq!(bytes(&frames), size);
        }
    });
}

#[test]
fn dropped_writer_resets_stream() {
    run(async {
        let pair = pair().await;
        for body in [BodyLength::Known(3), BodyLength::Known(6), BodyLength::Unknown] {
            let (mut writer, reader, _incoming) = stream(&pair).await;
            writer.accepted().await.unwrap();
            begin(&mut writer, body);
            writer.data(&tenant(), Bytes::from_static(b"abc")).await.unwrap();
            drop(writer);
            let (_, end) = read(reader).await;
            let error = end.expect_err("it is no end");
            assert!(matches!(error, ReadError::Stream(quinn::ReadError::Reset(_))), "{body:?}: {error:?}");
            assert!(error.is_after_accepted());
        }
        let (writer, reader, _incoming) = stream(&pair).await;
        drop(writer);
        assert!(!read(reader).await.1.unwrap_err().is_after_accepted());
    });
}

#[test]
fn wrong_body_length_is_an_error() {
    run(async {
        let pair = pair().await;
        for length in [2, 4] {
            let (mut writer, reader, _incoming) = stream(&pair).await;
            writer.accepted().await.unwrap();
            begin(&mut writer, BodyLength::Known(length));
            writer.data(&tenant(), Bytes::from_static(b"abc")).await.unwrap();
            writer.finish().await.unwrap();
            let (_, end) = read(reader).await;
            assert!(matches!(end, Err(ReadError::Frame(_))), "{length}: {end:?}");
        }
    });
}

#[test]
fn reset_code_contains_reason() {
    run(async {
        let pair = pair().await;
        for (reset, expected) in [
            (Reset::Cancelled, framing::reset::CANCELLED),
            (Reset::UpstreamFailed, framing::reset::UPSTREAM_FAILED),
        ] {
            let (writer, reader, _incoming) = stream(&pair).await;
            writer.reset(reset);
            let (_, end) = read(reader).await;
            let Err(ReadError::Stream(quinn::ReadError::Reset(code))) = end else { panic!("{end:?}") };
            assert_eq!(code, VarInt::from_u32(expected));
        }
    });
}

#[test]
fn trailers_end_body_and_invalid_ones_are_dropped() {
    run(async {
        let pair = pair().await;
        for (trailers, crosses) in
            [(fields(&[("x-t", "1")]), true), (fields(&[("content-length", "1")]), false)]
        {
            let (mut writer, reader, _incoming) = stream(&pair).await;
            writer.accepted().await.unwrap();
            begin(&mut writer, BodyLength::Unknown);
            writer.data(&tenant(), Bytes::from_static(b"abc")).await.unwrap();
            writer.trailers(&trailers);
            writer.finish().await.unwrap();
            let (frames, end) = read(reader).await;
            assert!(end.is_ok(), "{end:?}");
            assert_eq!(frames.contains(&ResponseFrame::Trailers(Headers::from(&trailers))), crosses);
        }
    });
}

#[test]
fn writer_detects_stopped_reader_and_closed_connection() {
    run(async {
        let pair = pair().await;
        let (writer, reader, _incoming) = stream(&pair).await;
        let stopped = writer.stopped();
        drop(reader);
        stopped.await;
        let (writer, _reader, _incoming) = stream(&pair).await;
        let stopped = writer.stopped();
        pair.edge.connection.close(VarInt::from_u32(0), b"");
        stopped.await;
        drop(writer);
    });
}

#[test]
fn kind_is_read_from_preface() {
    run(async {
        let pair = pair().await;
        for (opening, expected) in [
            (&StreamKind::Gossip.preface()[..], Some(StreamKind::Gossip)),
            (b"\xff\xff\xff", None),
            (b"", None),
        ] {
            let mut sender = pair.edge.connection.open_uni().await.unwrap();
            sender.write_all(opening).await.unwrap();
            sender.finish().unwrap();
            let mut receiver = pair.node.connection.accept_uni().await.unwrap();
            assert_eq!(kind(&mut receiver).await.ok(), expected);
        }
    });
}

#[test]
fn fragmented_preface_and_first_frame_are_read() {
    run(async {
        let pair = pair().await;
        let mut whole = BytesMut::from(&StreamKind::Request.preface()[..]);
        framing::encode_accepted(&mut whole);
        for cut in 0..=whole.len() {
            let mut sender = pair.edge.connection.open_uni().await.unwrap();
            let (first, second) = whole.split_at(cut);
            let writing = async {
                sender.write_all(first).await.unwrap();
                // Long enough for the first part to be read separately.
                tokio::time::sleep(std::time::Duration::from_millis(2)).await;
                sender.write_all(second).await.unwrap();
                sender.finish().unwrap();
            };
            let reading = async {
                let receiver = pair.node.connection.accept_uni().await.unwrap();
                let (kind, mut reader) =
                    FrameReader::begin(receiver, ResponseDecoder::new(false)).await.unwrap();
                (kind, reader.next().await.unwrap())
            };
            let ((kind, frame), ()) = tokio::join!(reading, writing);
            assert_eq!((kind, frame), (StreamKind::Request, Some(ResponseFrame::Accepted)), "cut at {cut}");
        }
        for wrong in [&b""[..], b"\x01", b"\xff\x01"] {
            let mut sender = pair.edge.connection.open_uni().await.unwrap();
            sender.write_all(wrong).await.unwrap();
            sender.finish().unwrap();
            let receiver = pair.node.connection.accept_uni().await.unwrap();
            assert!(FrameReader::begin(receiver, ResponseDecoder::new(false)).await.is_err(), "{wrong:?}");
        }
    });
}

#[test]
fn stop_is_sent_only_if_reader_is_dropped_before_end() {
    run(async {
        let pair = pair().await;
        let stops = || pair.node.connection.stats().frame_rx.stop_sending;
        for body in [BodyLength::None, BodyLength::Known(3)] {
            let (mut writer, mut reader, _incoming) = stream(&pair).await;
            writer.accepted().await.unwrap();
            begin(&mut writer, body);
            writer
                .data(&tenant(), Bytes::from(vec![1; usize::from(body != BodyLength::None) * 3]))
                .await
                .unwrap();
            writer.finish().await.unwrap();
            while !reader.decoder.is_complete() {
                reader.next().await.unwrap();
            }
        }
        let (mut writer, reader, _incoming) = stream(&pair).await;
        writer.accepted().await.unwrap();
        drop(reader);
        // The frame for the last stream is received last.
        eventually("the writer is told to stop", || stops() > 0).await;
        assert_eq!(stops(), 1);
    });
}

/// Polls `future` once. No other task runs in between, so no data is acknowledged.
fn at_once<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn urgent_data_is_sent_while_long_bodies_are_blocked() {
    run(async {
        let pair = pair().await;
        let session = Session::start(pair.node.connection.clone());
        let mut streams = Vec::new();
        for _ in 0..40 {
            streams.push(stream_of(&pair, Rc::clone(&session)).await);
        }
        let mut urgent = streams.split_off(20);
        let long = Bytes::from(vec![1; 512 * 1024]);
        let blocked = |(writer, ..): &mut (FrameWriter, _, _)| {
            begin(writer, BodyLength::Unknown);
            at_once(writer.data(&tenant(), long.clone())).is_pending()
        };
        assert!(streams.iter_mut().all(blocked));
        for (writer, ..) in &mut streams {
            assert!(at_once(writer.data(&tenant(), long.clone())).is_pending(), "there is no room left");
        }
        for (writer, ..) in &mut urgent {
            assert!(matches!(at_once(writer.accepted()), Poll::Ready(Ok(()))));
            begin(writer, BodyLength::Known(1_000));
            assert!(matches!(
                at_once(writer.data(&tenant(), Bytes::from(vec![1; 1_000]))),
                Poll::Ready(Ok(()))
            ));
        }
    });
}

#[test]
fn long_bodies_have_lower_priority() {
    run(async {
        let pair = pair().await;
        for (size, priority) in [(10, 0), (63 * 1024, 0), (64 * 1024, BULK)] {
            let (mut writer, ..) = stream(&pair).await;
            begin(&mut writer, BodyLength::Unknown);
            writer.data(&tenant(), Bytes::from(vec![1; size])).await.unwrap();
            assert_eq!(writer.stream.priority().unwrap(), priority, "{size}");
        }
    });
}

#[test]
fn tiny_parts_are_joined() {
    run(async {
        let pair = pair().await;
        let (mut writer, reader, _incoming) = stream(&pair).await;
        writer.accepted().await.unwrap();
        begin(&mut writer, BodyLength::Unknown);
        let mut flushes = 0;
        for _ in 0..10_000 {
            writer.data(&tenant(), Bytes::from_static(b"x")).await.unwrap();
            flushes += usize::from(writer.buffer.is_empty());
        }
        assert!(flushes < 100, "{flushes}");
        writer.finish().await.unwrap();
        assert_eq!(bytes(&read(reader).await.0), 10_000);
    });
}
