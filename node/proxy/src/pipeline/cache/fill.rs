//! Reads a body into the cache at the backend's speed, while the first client reads it at its own.

use std::cell::{RefCell, RefMut};
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_base::cache_outcome::CacheReason;
use graticule_node_cache_core::{Body, Entry, Head, Memory, whole_bytes_max};
use http_body::{Body as _, Frame, SizeHint};
use http_body_util::BodyExt;
use tokio::time::timeout;

use super::claim::Claim;
use super::source::END_TIMEOUT;
use crate::response_body::{DynBody, ResponseBody};

pub(super) struct Fill {
    claim: Claim,
    head: Head,
    source: ResponseBody,
    /// The length that the backend has announced.
    length: Option<usize>,
    reserved_bytes: usize,
    writer: Writer,
}

/// Tells the first client how a fill ends, before it reads the body.
pub(super) struct Progress(Rc<RefCell<Buffer>>);

/// What the fill shares with the first client.
#[derive(Default)]
struct Buffer {
    /// It has no other owner while it grows.
    body: Arc<Body>,
    /// What follows the body; `None` while it grows.
    end: Option<End>,
    reader: Option<Waker>,
}

#[derive(Default)]
struct End {
    frame: Option<Result<Frame<Bytes>, BodyError>>,
    /// The rest of a body that is not stored.
    rest: Option<ResponseBody>,
}

/// Why a body is not stored.
enum Stop {
    /// With the frame that the buffer has not taken.
    Unstorable(CacheReason, Option<Frame<Bytes>>),
    Broken(BodyError),
}

/// Wakes the client when it is dropped, with an error unless the body has an end.
struct Writer {
    buffer: Rc<RefCell<Buffer>>,
    memory: Arc<dyn Memory>,
}

/// The body that the first client gets.
struct Reader {
    buffer: Rc<RefCell<Buffer>>,
    position: usize,
    length: Option<usize>,
    accepted: Option<Moment>,
}

impl Fill {
    /// Takes over `body`, and leaves one in its place that has the same data. On an error, it is unchanged.
    pub(super) fn begin(mut claim: Claim, head: Head, body: &mut ResponseBody) -> Result<Self, CacheReason> {
        let length = if body.is_end_stream() { Some(0) } else { body.size_hint().exact() };
        let length = length.map(|length| usize::try_from(length).unwrap_or(usize::MAX));
        let reserved_bytes = reserve_first(&mut claim, &head, length.unwrap_or_default())
            .inspect_err(|reason| claim.give_up(*reason))?;
        if !head.freshness.is_usable(claim.request.gateway.world.clock.now()) {
            claim.stop_collapsing();
        }
        let buffer = Rc::default();
        let reader = Reader { buffer: Rc::clone(&buffer), position: 0, length, accepted: body.accepted() };
        let source = std::mem::replace(body, ResponseBody::boxed(reader));
        let writer = Writer { buffer, memory: claim.request.gateway.shared.cache.memory() };
        Ok(Self { claim, head, source, length, reserved_bytes, writer })
    }

    pub(super) fn progress(&self) -> Progress {
        Progress(Rc::clone(&self.writer.buffer))
    }

    pub(super) async fn run(mut self) {
        let result = timeout(FILL_TIMEOUT, self.read())
            .await
            .unwrap_or(Err(Stop::Unstorable(CacheReason::Stream, None)));
        let Self { mut claim, head, mut source, writer, .. } = self;
        match result {
            Ok(()) => {
                let entry = writer.complete(head, &claim);
                claim.complete(&entry);
                drop(entry);
                // A stream that is dropped just before its end would be reset.
                if !source.is_end_stream() {
                    drop(timeout(END_TIMEOUT, source.frame()).await);
                }
            }
            Err(Stop::Unstorable(reason, frame)) => {
                claim.give_up(reason);
                claim.abandon(&writer.close(End { frame: frame.map(Ok), rest: Some(source) }));
            }
            Err(Stop::Broken(error)) => {
                claim.release_waiters(true);
                claim.abandon(&writer.close(End { frame: Some(Err(error)), rest: None }));
            }
        }
    }

    /// Returns with the last byte, so that the entry is stored before the client can send its next request.
    async fn read(&mut self) -> Result<(), Stop> {
        let mut received = 0;
        while self.length != Some(received) {
            let Some(frame) = self.source.frame().await else {
                return self.length.map_or(Ok(()), |_| {
                    Err(Stop::Broken("the body does not have its announced length".into()))
                });
            };
            let data = frame.map_err(Stop::Broken)?.into_data();
            let data = data.map_err(|trailers| Stop::Unstorable(CacheReason::Stream, Some(trailers)))?;
            received += data.len();
            if received > self.reserved_bytes {
                self.reserved_bytes = reserve(&mut self.claim, &self.head, received)
                    .map_err(|reason| Stop::Unstorable(reason, Some(Frame::data(data.clone()))))?;
            }
            self.writer.push(&data).map_err(Stop::Broken)?;
        }
        Ok(())
    }
}

/// Reserves memory for the beginning of a body with the announced `length`, if all of it can be stored. Making room for
/// a long one at once could evict many thousands of entries, while all workers wait for the store.
fn reserve_first(claim: &mut Claim, head: &Head, length: usize) -> Result<usize, CacheReason> {
    let is_reserved_gradually = length > RESERVED_AHEAD_BYTES_MAX
        && length <= whole_bytes_max(&claim.request.settings.table)
        && length < claim.request.gateway.shared.cache.read().statistics().bytes_max;
    reserve(claim, head, if is_reserved_gradually { RESERVED_AHEAD_BYTES_MAX } else { length })
}

/// Reserves memory for a body of `length`. Returns the length up to which that is enough and permitted.
fn reserve(claim: &mut Claim, head: &Head, length: usize) -> Result<usize, CacheReason> {
    let length_max = whole_bytes_max(&claim.request.settings.table);
    if length > length_max {
        return Err(CacheReason::TooLarge);
    }
    let capacity = Body::capacity_for(length);
    claim.reserve(head, capacity).map(|()| capacity.min(length_max))
}

impl Progress {
    /// Waits for the end of the fill. Returns the length of the body if that is complete.
    pub(super) async fn length(&self) -> Option<usize> {
        poll_fn(|cx| {
            let mut buffer = self.0.borrow_mut();
            let Some(end) = &buffer.end else {
                buffer.reader = Some(cx.waker().clone());
                return Poll::Pending;
            };
            Poll::Ready((end.frame.is_none() && end.rest.is_none()).then(|| buffer.body.length()))
        })
        .await
    }
}

impl Writer {
    fn push(&self, data: &[u8]) -> Result<(), BodyError> {
        let mut buffer = self.buffer.borrow_mut();
        Arc::get_mut(&mut buffer.body).ok_or("the body is already stored")?.push(data, &self.memory);
        if let Some(reader) = buffer.reader.take() {
            reader.wake();
        }
        Ok(())
    }

    fn complete(self, head: Head, claim: &Claim) -> Arc<Entry> {
        let mut buffer = self.seal(End::default());
        claim.request.gateway.shared.cache.write().new_entry(head, &mut buffer.body)
    }

    fn close(self, end: End) -> Arc<Body> {
        Arc::clone(&self.seal(end).body)
    }

    fn seal(&self, end: End) -> RefMut<'_, Buffer> {
        let mut buffer = self.buffer.borrow_mut();
        if let Some(body) = Arc::get_mut(&mut buffer.body) {
            body.seal(&self.memory);
        }
        buffer.end = Some(end);
        buffer
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let mut buffer = self.buffer.borrow_mut();
        buffer
            .end
            .get_or_insert_with(|| End { frame: Some(Err("the fetch was aborted".into())), rest: None });
        if let Some(reader) = buffer.reader.take() {
            reader.wake();
        }
    }
}

impl Buffer {
    fn poll_at(
        &mut self,
        position: usize,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if position < self.body.length() {
            return Poll::Ready(Some(Ok(Frame::data(self.body.read(position..self.body.length())))));
        }
        let Some(end) = &mut self.end else {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        };
        // The rest may be endless.
        if self.body.length() > 0 {
            self.body = Arc::default();
        }
        match (end.frame.take(), &mut end.rest) {
            (None, Some(rest)) => Pin::new(rest).poll_frame(cx),
            (frame, _) => Poll::Ready(frame),
        }
    }
}

impl DynBody for Reader {
    fn accepted(&self) -> Option<Moment> {
        self.accepted
    }
}

impl http_body::Body for Reader {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let frame = ready!(self.buffer.borrow_mut().poll_at(self.position, cx));
        if let Some(Ok(frame)) = &frame {
            self.position += frame.data_ref().map_or(0, Bytes::len);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.length == Some(self.position)
    }

    fn size_hint(&self) -> SizeHint {
        self.length.map_or_else(SizeHint::new, |length| {
            SizeHint::with_exact(length.saturating_sub(self.position) as u64)
        })
    }
}

/// A body that takes longer is a stream, which continues for its client alone.
const FILL_TIMEOUT: Duration = Duration::from_mins(1);
const RESERVED_AHEAD_BYTES_MAX: usize = 1 << 20;
