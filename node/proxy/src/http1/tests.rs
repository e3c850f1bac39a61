//! Tests of written messages, with recipients that take little at once.

use std::future::poll_fn;

use graticule_node_http::http1::{BodyDecoder, BodyPart};
use graticule_node_link::testing::{fields, run};
use graticule_node_state::testing::{AnyBody, channel, frames};
use http_body_util::BodyExt;
use tokio::io::AsyncReadExt;

use super::*;

fn writer(
    framing: Framing,
    body: impl Body<Data = Bytes, Error = io::Error> + Send + 'static,
) -> MessageWriter<AnyBody> {
    MessageWriter::new(BytesMut::from("head"), Some(framing), body.map_err(Into::into).boxed_unsync())
}

/// Writes a message through a buffer of `buffer_bytes`. Returns what arrives, and whether all of it
/// was written.
async fn written(mut writer: MessageWriter<AnyBody>, buffer_bytes: usize) -> (BytesMut, bool) {
    let (mut near, mut far) = tokio::io::duplex(buffer_bytes);
    let writing = async move { poll_fn(|cx| writer.poll(&mut near, cx)).await.is_ok() };
    let mut arrived = Vec::new();
    let (is_complete, read) = tokio::join!(writing, far.read_to_end(&mut arrived));
    read.unwrap();
    (BytesMut::from(&arrived[..]), is_complete)
}

#[test]
fn body_is_unchanged_however_little_the_recipient_takes_at_once() {
    run(async {
        for buffer_bytes in [1, 100, 1 << 20] {
            let pieces = [5, 0, COPIED_BYTES_MAX, COPIED_BYTES_MAX + 1, 3 * COPIED_BYTES_MAX];
            let data = pieces.iter().map(|bytes| Ok(Frame::data(vec![7; *bytes].into())));
            let trailers = Ok(Frame::trailers(fields(&[("x-sum", "1")])));
            let writer = writer(Framing::Chunked, frames(data.chain([trailers]).collect()));
            let (mut arrived, is_complete) = written(writer.reading_ahead(), buffer_bytes).await;
            assert_eq!(&arrived.split_to(4)[..], b"head");
            let mut decoder = BodyDecoder::new(Framing::Chunked);
            let mut read = 0;
            let mut trailers = None;
            while let Some(part) = decoder.next(&mut arrived).unwrap() {
                match part {
                    BodyPart::Data(data) => read += data.len(),
                    BodyPart::Trailers(fields) => trailers = Some(fields),
                }
            }
            assert!(is_complete && decoder.has_ended() && arrived.is_empty());
            assert_eq!((read, trailers), (pieces.iter().sum(), Some(Headers::from_iter([("x-sum", "1")]))));
        }
    });
}

/// A stream that takes everything at once, like TLS, and sends it only when it is flushed for the
/// second time.
#[derive(Default)]
struct Buffering {
    buffered: Vec<u8>,
    sent: Vec<u8>,
    has_waited: bool,
}

impl AsyncWrite for Buffering {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        self.buffered.extend_from_slice(data);
        Poll::Ready(Ok(data.len()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.has_waited = !self.has_waited;
        if self.has_waited {
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let buffered = std::mem::take(&mut self.buffered);
        self.sent.extend(buffered);
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[test]
fn message_is_complete_only_after_the_stream_is_flushed() {
    run(async {
        let pieces = [3, 2 * COPIED_BYTES_MAX].map(|bytes| Ok(Frame::data(vec![7; bytes].into())));
        for body in [frames(pieces.into_iter().collect()), frames(vec![Ok(Frame::data("a".into()))])] {
            let mut stream = Buffering::default();
            let mut writer = writer(Framing::Chunked, body);
            poll_fn(|cx| writer.poll(&mut stream, cx)).await.unwrap();
            assert!(stream.sent.ends_with(b"0\r\n\r\n") && stream.buffered.is_empty());
            assert!(!writer.is_pending());
        }
    });
}

#[test]
fn recipient_without_trailers_gets_none() {
    run(async {
        let body = frames(vec![Ok(Frame::data("a".into())), Ok(Frame::trailers(fields(&[("x-sum", "1")])))]);
        let (arrived, _) = written(writer(Framing::Chunked, body).without_trailers(), 100).await;
        assert_eq!(&arrived[..], b"head1\r\na\r\n0\r\n\r\n");
    });
}

#[test]
fn message_with_a_body_declared_as_empty_is_not_sent() {
    run(async {
        let (sender, body) = channel();
        sender.send(Ok(Frame::data(Bytes::from("GET / HTTP/1.1\r\n\r\n")))).await.unwrap();
        assert_eq!(written(writer(Framing::Length(0), body), 100).await, (BytesMut::new(), false));
        let (sender, body) = channel();
        drop(sender);
        assert_eq!(written(writer(Framing::Length(0), body), 100).await, (BytesMut::from("head"), true));
    });
}

#[test]
fn body_of_another_length_than_declared_is_an_error() {
    run(async {
        for (length, is_complete) in [(2, false), (3, true), (4, false)] {
            let body = frames(vec![Ok(Frame::data("abc".into()))]);
            assert_eq!(written(writer(Framing::Length(length), body), 100).await.1, is_complete, "{length}");
        }
    });
}
