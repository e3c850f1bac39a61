//! Stores the body of one response slice by slice.
//!
//! It runs at the backend's speed if its client has asked for a whole object that the cache can keep. Otherwise it begins a
//! slice only when the client has read the one before, and ends with the client.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_atomics::InFlightGuard;
use graticule_node_base::BodyError;
use graticule_node_base::client_key::ClientKey;
use graticule_node_cache_core::{Body, Entry, Head, Memory, Object, ReadAhead};
use tokio::time::timeout;

use super::claim::Claim;
use super::feed::{Feed, Feeder, feed};
use super::request::CacheRequest;
use super::source::Source;
use crate::response_body::ResponseBody;

pub(super) struct Download {
    request: Rc<CacheRequest>,
    /// The head of the object.
    entry: Arc<Entry>,
    object: Arc<Object>,
    source: Source,
    /// The position after the last byte of the response.
    end: usize,
    feeder: Feeder,
    memory: Arc<dyn Memory>,
    read_ahead: Option<ReadAhead>,
    client: ClientKey,
    /// Held in place of a client that has gone, who could otherwise start any number of downloads.
    in_flight: Option<InFlightGuard>,
    /// `None` if no more is stored.
    next: Option<Piece>,
}

/// The bytes of the response within one slice, with their memory.
struct Piece {
    span: Range<usize>,
    claim: Claim,
    head: Head,
    /// Whether it is all of the slice. Otherwise only the client gets it.
    is_slice: bool,
}

impl Download {
    /// Stores the `head` of an object, and announces the first slice of `body`, which has the bytes of `span`.
    pub(super) fn begin(
        claim: Claim,
        mut head: Head,
        object: Arc<Object>,
        body: ResponseBody,
        span: Range<usize>,
        client: ClientKey,
    ) -> (Arc<Entry>, Self, Feed) {
        let request = Rc::clone(&claim.request);
        let cache = &request.gateway.shared.cache;
        head.object = Some(Arc::clone(&object));
        let entry = Arc::new(Entry { head, body: Arc::default() });
        let content = request.content(&entry);
        let read_ahead = if content.len() == object.length {
            cache.write().read_ahead(&request.tenant.id, &object)
        } else {
            None
        };
        let (feeder, feed) = feed(span.clone());
        let mut download = Self {
            memory: cache.memory(),
            request,
            entry: Arc::clone(&entry),
            object,
            source: Source::new(body, span.start),
            end: span.end,
            feeder,
            read_ahead,
            client,
            in_flight: None,
            next: None,
        };
        // Requests that find the head must also find the slice to wait for.
        download.next = download.reserve(span.start);
        claim.complete(&entry);
        (entry, download, feed)
    }

    pub(super) async fn run(mut self) {
        while let Some(Piece { span, claim, head, is_slice }) = self.next.take() {
            self.feeder.begin(span.start);
            let result = timeout(SLICE_TIMEOUT, self.read(span.end)).await;
            let body = self.feeder.seal(&self.memory);
            if !matches!(result, Ok(Ok(()))) {
                claim.abandon(&body);
                // A client can still read a slow body. For a broken one, it starts another fetch.
                if result.is_ok() {
                    return;
                }
                break;
            }
            let is_ahead = is_slice && span.end < self.end && self.may_read_ahead();
            if is_ahead {
                // Those who wait for this slice will wait for the next at once.
                self.next = self.continue_at(span.end);
            }
            if is_slice {
                claim.complete(&Arc::new(Entry { head, body }));
            } else {
                claim.abandon(&body);
            }
            if span.end == self.end {
                drop(self.feeder);
                return self.source.finish().await;
            }
            if !is_ahead && self.feeder.await_client(span.end).await {
                self.next = self.continue_at(span.end);
            }
            tokio::task::yield_now().await;
        }
        self.feeder.hand_over(self.source);
    }

    async fn read(&mut self, end: usize) -> Result<(), BodyError> {
        while self.source.position() < end {
            let start = self.source.position();
            let data = poll_fn(|cx| self.source.poll_read(start..end, cx)).await?;
            self.feeder.push(&data, &self.memory);
        }
        Ok(())
    }

    fn may_read_ahead(&mut self) -> bool {
        if self.read_ahead.is_some() && self.in_flight.is_none() && !self.feeder.has_client() {
            self.in_flight = self.request.gateway.slots.acquire(|| self.client).ok();
            return self.in_flight.is_some();
        }
        self.read_ahead.is_some()
    }

    /// Returns the piece at `position`, unless the object was purged or replaced, or others have stored the rest.
    fn continue_at(&self, position: usize) -> Option<Piece> {
        let gateway = &self.request.gateway;
        let now = gateway.world.clock.now();
        let lookup = self.request.lookup();
        let store = gateway.shared.cache.read();
        let stored = store.find_withheld(&lookup, now).ok()?.head.object.as_ref()?;
        let is_needed = Arc::ptr_eq(stored, &self.object)
            && store.gap(&lookup, &self.object, position..self.end, now).is_some();
        drop(store);
        if is_needed { self.reserve(position) } else { None }
    }

    fn reserve(&self, position: usize) -> Option<Piece> {
        let slice = self.object.slice_at(position);
        let span = position..slice.end.min(self.end);
        let is_slice = span == slice;
        let head = self.entry.head.for_slice();
        let store = &self.request.gateway.shared.cache;
        let mut claim =
            Claim::of_slice(&mut store.write(), &self.request, &self.object, position, head.region, is_slice);
        claim.reserve(&head, Body::capacity_for(span.len())).ok()?;
        Some(Piece { span, claim, head, is_slice })
    }
}

/// A body whose slice takes longer continues for its client alone.
const SLICE_TIMEOUT: Duration = Duration::from_mins(1);
