//! The response from an object in slices. Its body holds one slice at a time, and fetches those that the store has lost.

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::{BodyError, RegionIndex};
use graticule_node_cache::FetchSignal;
use graticule_node_cache_core::{Body, ByteRange, CacheStatus, Entry, Object, Reply, Version};
use graticule_node_policy::gate::EdgeCaching;
use http_body::{Frame, SizeHint};
use tokio::time::timeout;

use super::claim::Claim;
use super::feed::{Feed, feed};
use super::fetch::{Answer, Fetch, Origin};
use super::form::{Form, part_of};
use super::reply::Served;
use super::request::{CacheRequest, Signing};
use super::source::Source;
use crate::gateway::{FetchRecords, RequestRecord};
use crate::message::Response;
use crate::response_body::{DynBody, ResponseBody};

struct SlicedBody {
    remaining: usize,
    /// `None` after the end or an error.
    next: Option<Reading>,
}

/// Returns the reader with what it has read.
type Reading = Pin<Box<dyn Future<Output = Result<(Bytes, Box<Reader>), BodyError>>>>;

struct Reader {
    request: Rc<CacheRequest>,
    object: Arc<Object>,
    region: RegionIndex,
    /// What the client has yet to get.
    rest: Range<usize>,
    /// The slice with the next byte, if it was found in the store.
    slice: Option<Arc<Body>>,
    /// The response to this request's last fetch.
    feed: Option<Feed>,
    origin: Box<dyn Origin>,
    records: FetchRecords,
}

/// How a reader gets a slice that its feed does not have.
enum Step {
    Read(Arc<Body>),
    Wait(FetchSignal),
    Fetch(Box<Fetch>),
}

/// Responds from any entry. `feed` belongs to the fetch that has brought it.
pub(super) fn serve(
    request: Rc<CacheRequest>,
    entry: &Entry,
    status: CacheStatus,
    feed: Option<Feed>,
    mut origin: impl Origin,
    record: &RequestRecord,
) -> Served {
    let now = request.gateway.world.clock.now();
    let Some(object) = entry.head.object.clone() else {
        return Served::from_entry(&request.gateway, entry, &request.profile, &request.head, status, now);
    };
    let Reply { status: code, headers, content } =
        entry.reply(&request.head.method, &request.head.headers, now);
    let region = entry.head.region;
    origin.detach();
    let reader = Box::new(Reader {
        request,
        object,
        region,
        rest: content,
        slice: None,
        feed,
        origin: Box::new(origin),
        records: record.fetch_records(),
    });
    let body = ResponseBody::boxed(SlicedBody { remaining: reader.rest.len(), next: reader.into_reading() });
    Served { response: Response::from_parts(code, headers, body), status, region: Some(region) }
}

impl Reader {
    fn into_reading(mut self: Box<Self>) -> Option<Reading> {
        if self.rest.is_empty() {
            return None;
        }
        Some(Box::pin(async move {
            let data = self.read().await?;
            self.rest.start += data.len();
            if self.object.slice_at(self.rest.start).start == self.rest.start {
                self.slice = None;
            }
            Ok((data, self))
        }))
    }

    /// Returns the next bytes, which are all of one slice.
    async fn read(&mut self) -> Result<Bytes, BodyError> {
        let position = self.rest.start;
        let span = self.object.slice_at(position);
        let end = span.end.min(self.rest.end);
        let mut waits = 0;
        let mut fetches = 0;
        loop {
            if let Some(feed) = &self.feed {
                feed.advance(position);
            }
            if self.slice.is_none() {
                let gateway = &self.request.gateway;
                let now = gateway.world.clock.now();
                self.slice = gateway
                    .shared
                    .cache
                    .read()
                    .slice(&self.request.lookup(), &self.object, position, now)
                    .cloned();
            }
            if let Some(slice) = &self.slice {
                return Ok(slice.read(position - span.start..end - span.start));
            }
            if let Some(feed) = &self.feed
                && let Some(data) = feed.read(position..end).await
            {
                return Ok(data);
            }
            match self.next_step(waits < WAITS_MAX) {
                Step::Read(slice) => self.slice = Some(slice),
                Step::Wait(mut signal) => {
                    let has_timed_out = timeout(WAIT_TIMEOUT, signal.changed()).await.is_err();
                    waits = if has_timed_out { WAITS_MAX } else { waits + 1 };
                }
                Step::Fetch(_) if fetches == FETCHES_MAX => {
                    return Err("no backend sends the rest of this version of the object".into());
                }
                Step::Fetch(fetch) => {
                    fetches += 1;
                    self.feed = None;
                    self.feed = self.fetch(*fetch).await;
                }
            }
        }
    }

    /// Looks for the slice and announces its fetch under one lock, so that only one worker does.
    fn next_step(&self, may_wait: bool) -> Step {
        let Self { request, object, region, rest, .. } = self;
        let is_signed = request.signing() != Signing::Free;
        let now = request.gateway.world.clock.now();
        let lookup = request.lookup();
        let mut store = request.gateway.shared.cache.write();
        if let Some(slice) = store.slice(&lookup, object, rest.start, now) {
            return Step::Read(Arc::clone(slice));
        }
        if may_wait && let Some(signal) = store.fetch_for_slice(&lookup, object, rest.start) {
            return Step::Wait(signal.clone());
        }
        let ticket = store.begin(&lookup, &request.gateway.snapshot().policy, *region, None);
        let claim = Claim::new(Rc::clone(request), ticket, None);
        if is_signed {
            return Step::Fetch(Box::new(Fetch::new(claim, Form::Unchanged, None)));
        }
        let first = object.slice_at(rest.start);
        let end = store.gap(&lookup, object, rest.clone(), now).map_or(first.end, |gap| gap.end);
        let form = Form::Slices(ByteRange::From { start: first.start, end: Some(end) });
        let slice = Claim::of_slice(&mut store, request, object, first.start, *region, true);
        Step::Fetch(Box::new(Fetch::new(claim, form, None).announcing(slice)))
    }

    /// Returns `None` unless the response has the version that the client is getting.
    async fn fetch(&mut self, fetch: Fetch) -> Option<Feed> {
        let delivery = fetch.start(&*self.origin, &self.records.record(), EdgeCaching::InBackground);
        match timeout(FETCH_TIMEOUT, delivery).await.ok()?.ok()?.answer.ok()? {
            Answer::Sliced { entry, feed, .. } => {
                // The same version is another object after a purge, or from another region.
                self.object =
                    entry.head.object.clone().filter(|object| object.version == self.object.version)?;
                self.region = entry.head.region;
                Some(feed)
            }
            Answer::Response { mut response, .. } => {
                let part = part_of(&response)?;
                if Version::of(response.headers(), part.length, &self.request.profile)? != self.object.version
                {
                    return None;
                }
                let body = std::mem::replace(response.body_mut(), ResponseBody::own(Bytes::new()));
                let (feeder, feed) = feed(part.span.clone());
                feeder.hand_over(Source::new(body, part.span.start));
                Some(feed)
            }
            Answer::Validated(_) | Answer::Unconfirmed(_) => None,
        }
    }
}

impl DynBody for SlicedBody {}

impl http_body::Body for SlicedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Some(next) = &mut self.next else { return Poll::Ready(None) };
        let result = ready!(next.as_mut().poll(cx));
        self.next = None;
        let (data, reader) = result?;
        self.remaining -= data.len();
        self.next = reader.into_reading();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.remaining == 0
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.remaining as u64)
    }
}

/// A slice is announced when it is requested, and again when its response begins.
const WAITS_MAX: u8 = 4;
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);
/// Another backend of the pool may still have the version.
const FETCHES_MAX: u8 = 2;
const FETCH_TIMEOUT: Duration = Duration::from_mins(1);
