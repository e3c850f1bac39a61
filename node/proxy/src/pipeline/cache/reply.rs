//! Responses that the cache has handled, and the body of those from its entries.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::{BodyError, RegionIndex};
use graticule_node_cache_core::{Body, CacheStatus, Entry, Lookup, Reply};
use http_body::{Frame, SizeHint};

use crate::gateway::{Gateway, RequestRecord};
use crate::message::{Response, UpstreamRequest};
use crate::response_body::{DynBody, ResponseBody};

pub(super) struct Served {
    pub(super) response: Response<ResponseBody>,
    pub(super) status: CacheStatus,
    /// The region that has produced the response, unless the gateway has.
    pub(super) region: Option<RegionIndex>,
}

impl Served {
    /// Responds from a fresh entry that has its body, if there is one. This is the whole work of the cache for a hit.
    pub(super) fn if_fresh(gateway: &Gateway, lookup: &Lookup<'_>, head: &UpstreamRequest) -> Option<Self> {
        let now = gateway.world.clock.now();
        let store = gateway.shared.cache.read();
        let is_ready =
            |entry: &&Arc<Entry>| entry.head.freshness.is_fresh(now) && entry.head.object.is_none();
        let entry = store.find(lookup, now).ok().filter(is_ready)?;
        Some(Self::from_entry(entry, head, CacheStatus::Hit { ttl_s: entry.head.freshness.ttl_s(now) }, now))
    }

    pub(super) fn from_entry(
        entry: &Entry,
        head: &UpstreamRequest,
        status: CacheStatus,
        now: Moment,
    ) -> Self {
        let Reply { status: code, headers, content } = entry.reply(&head.method, &head.headers, now);
        let first = entry.body.read(content.clone());
        let body = if first.len() == content.len() {
            ResponseBody::own(first)
        } else {
            ResponseBody::boxed(StoredBody {
                body: Arc::clone(&entry.body),
                first: Some(first),
                rest: content,
            })
        };
        Self { response: Response::from_parts(code, headers, body), status, region: Some(entry.head.region) }
    }

    /// Tells the client and the record what the cache has done.
    pub(super) fn finish(mut self, record: &mut RequestRecord) -> Response<ResponseBody> {
        self.status.add_to(self.response.headers_mut());
        record.cached(self.status.outcome(), self.region);
        self.response
    }
}

/// A stored body of several chunks.
struct StoredBody {
    body: Arc<Body>,
    /// The beginning of `rest`, if it has been read already.
    first: Option<Bytes>,
    rest: Range<usize>,
}

impl DynBody for StoredBody {}

impl http_body::Body for StoredBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        if self.rest.is_empty() {
            return Poll::Ready(None);
        }
        let data = self.first.take().unwrap_or_else(|| self.body.read(self.rest.clone()));
        self.rest.start += data.len();
        Poll::Ready(Some(Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.rest.len() as u64)
    }
}
