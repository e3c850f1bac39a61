//! Records the traffic of a connection like the bodies of an upgraded request.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::task::Poll;

use bytes::Bytes;
use http::StatusCode;

use crate::body::Traffic;
use crate::gateway::RequestRecord;
use crate::response_body::BodyObserver;
use crate::splice::Side;

/// The client's side of an established connection. Its record is written when this is dropped.
pub(super) struct Recorded<S> {
    client: S,
    traffic: Traffic,
    record: RefCell<Box<RequestRecord>>,
}

impl<S: Side> Recorded<S> {
    pub(super) async fn begin(client: S, mut record: Box<RequestRecord>) -> Self {
        let traffic = Traffic::default();
        record.set_traffic(Some(&traffic));
        record.begin_response(StatusCode::SWITCHING_PROTOCOLS);
        let recorded = Self { client, traffic, record: RefCell::new(record) };
        recorded.await_more().await;
        recorded
    }

    /// Records that the client has taken everything so far.
    async fn await_more(&self) {
        poll_fn(|cx| {
            self.record.borrow_mut().polled(cx);
            Poll::Ready(())
        })
        .await;
    }
}

impl<S: Side> Side for Recorded<S> {
    async fn read(&self) -> io::Result<Option<Bytes>> {
        self.traffic.count_up(None);
        let read = self.client.read().await?;
        self.traffic.count_up(Some(read.as_ref().map_or(0, Bytes::len)));
        Ok(read)
    }

    async fn write(&self, bytes: Bytes) -> io::Result<()> {
        self.record.borrow_mut().passed(bytes.len());
        self.client.write(bytes).await?;
        self.await_more().await;
        Ok(())
    }

    async fn finish(&self) -> io::Result<()> {
        self.client.finish().await
    }

    async fn closed(&self) {
        self.client.closed().await;
    }

    fn complete(&self) {
        self.record.borrow_mut().ended();
        self.client.complete();
    }
}
