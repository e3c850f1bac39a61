//! A long-distance link for tests with paused time.

use std::time::Duration;

use bytes::Bytes;
use graticule_node_runtime::task;
use http_body::Body;
use http_body_util::BodyExt;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

pub(crate) const ROUND_TRIP: Duration = Duration::from_millis(100);
/// What a link of 400 Mbit/s carries in one round trip.
pub(crate) const LINK_BYTES: usize = 5_000_000;

/// Returns a stream that is [`ROUND_TRIP`] away from `stream`, with unlimited bandwidth.
pub(crate) fn distant(stream: DuplexStream) -> DuplexStream {
    let (far, link) = duplex(1 << 16);
    let (near_reader, near_writer) = split(stream);
    let (far_reader, far_writer) = split(link);
    task::spawn_detached("link", delay(near_reader, far_writer));
    task::spawn_detached("link", delay(far_reader, near_writer));
    far
}

async fn delay(mut reader: impl AsyncRead + Unpin, mut writer: impl AsyncWrite + Unpin) {
    let (sender, mut in_flight) = mpsc::channel(1 << 20);
    let sending = async move {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(length @ 1..) = reader.read(&mut buffer).await {
            let _ = sender.send((Instant::now() + ROUND_TRIP / 2, buffer[..length].to_vec())).await;
        }
    };
    let arriving = async {
        while let Some((due, bytes)) = in_flight.recv().await {
            sleep_until(due).await;
            let _ = writer.write_all(&bytes).await;
        }
        let _ = writer.shutdown().await;
    };
    tokio::join!(sending, arriving);
}

/// Reads at least `bytes` of a body, and returns how many round trips that has taken.
pub(crate) async fn round_trips_to_read(body: &mut (impl Body<Data = Bytes> + Unpin), bytes: usize) -> u128 {
    let start = Instant::now();
    let mut read = 0;
    while read < bytes {
        let Some(Ok(frame)) = body.frame().await else { panic!("the body ends after {read} bytes") };
        read += frame.data_ref().map_or(0, Bytes::len);
    }
    start.elapsed().as_millis() / ROUND_TRIP.as_millis()
}
