//! Responses that the cache has handled, and the body of those from its entries.

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::{BodyError, RegionIndex};
use graticule_node_cache_core::{Body, CacheStatus, Entry, Lookup, Profile, Reply};
use graticule_node_policy::policy::{Encoding, TenantId};
use http_body::{Frame, SizeHint};

use super::encoding::copy_of;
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
    pub(super) fn if_fresh(
        gateway: &Rc<Gateway>,
        lookup: &Lookup<'_>,
        head: &UpstreamRequest,
    ) -> Option<Self> {
        let now = gateway.world.clock.now();
        let store = gateway.shared.cache.read();
        let is_ready =
            |entry: &&Arc<Entry>| entry.head.freshness.is_fresh(now) && entry.head.object.is_none();
        let entry = store.find(lookup, now).ok().filter(is_ready)?;
        let status = CacheStatus::Hit { ttl_s: entry.head.freshness.ttl_s(now) };
        Some(Self::from_entry(gateway, entry, lookup.profile, head, status, now))
    }

    pub(super) fn from_entry(
        gateway: &Rc<Gateway>,
        entry: &Entry,
        profile: &Profile,
        head: &UpstreamRequest,
        status: CacheStatus,
        now: Moment,
    ) -> Self {
        let Reply { status: code, headers, content } = entry.reply(&head.method, &head.headers, now);
        let body = ResponseBody::boxed(StoredBody {
            gateway: Rc::clone(gateway),
            profile: *profile,
            body: Arc::clone(&entry.body),
            rest: content,
        });
        Self { response: Response::from_parts(code, headers, body), status, region: Some(entry.head.region) }
    }

    /// Tells the client and the record what the cache has done.
    pub(super) fn finish(mut self, record: &mut RequestRecord) -> Response<ResponseBody> {
        self.status.add_to(self.response.headers_mut());
        record.cached(self.status.outcome(), self.region);
        self.response
    }
}

/// The body of an entry, or a range of it.
struct StoredBody {
    gateway: Rc<Gateway>,
    /// What has selected the entry.
    profile: Profile,
    body: Arc<Body>,
    rest: Range<usize>,
}

impl DynBody for StoredBody {
    fn select_encoding(mut self: Pin<&mut Self>, tenant: &TenantId, encoding: Encoding) -> bool {
        if self.rest.len() < self.body.length() {
            return false;
        }
        let Some(copy) = copy_of(&self.gateway, tenant, &self.profile, &self.body, encoding) else {
            return false;
        };
        self.rest = 0..copy.length();
        self.body = copy;
        true
    }
}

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
        let data = self.body.read(self.rest.clone());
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
