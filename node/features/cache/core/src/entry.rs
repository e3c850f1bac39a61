//! A stored response: how it is built, updated by a backend, and turned into the response to a request.

use std::ops::Range;
use std::sync::{Arc, Weak};

use graticule_node_atomics::Moment;
use graticule_node_base::RegionIndex;
use graticule_node_http::headers::{Headers, KnownName, pin_header, without_port};
use http::{Method, StatusCode};

use crate::arena::Memory;
use crate::block::{Block, allocated};
use crate::body::Body;
use crate::conditions;
use crate::freshness::{Exchange, Freshness};
use crate::purge::Marks;
use crate::range::{Part, unsatisfiable};
use crate::secret::Digest;
use crate::slices::Object;
use crate::vary::Vary;

/// A complete response of a backend, the head of an [`Object`], or one of its slices.
#[derive(Debug)]
pub struct Entry {
    pub head: Head,
    pub body: Arc<Body>,
}

/// What is known about a response before its body.
#[derive(Debug)]
pub struct Head {
    pub status: StatusCode,
    pub freshness: Freshness,
    /// The region that has produced it.
    pub region: RegionIndex,
    /// The body, if it is stored in slices.
    pub object: Option<Arc<Object>>,
    /// Set if this is the head of a slice.
    slice_of: Option<Weak<Object>>,
    packed_headers: Block,
    /// Whether the backend has returned the request's id, so that each client gets its own.
    echoes_request_id: bool,
    pub(crate) vary: Vary,
    pub(crate) variant: Digest,
    pub(crate) marks: Marks,
}

/// The response to one request.
#[derive(Debug)]
pub struct Reply {
    pub status: StatusCode,
    pub headers: Headers,
    /// The part of the entry's body or object that is sent.
    pub content: Range<usize>,
}

impl Head {
    pub fn new(
        exchange: &Exchange<'_>,
        status: StatusCode,
        response: &Headers,
        freshness: Freshness,
        memory: &Arc<dyn Memory>,
    ) -> Self {
        let Exchange { request, profile, consumers, region, wall, .. } = *exchange;
        let echoes_request_id = response
            .get(REQUEST_ID.name())
            .is_some_and(|id| request.headers.get(REQUEST_ID.name()) == Some(id));
        let mut headers = Headers::new();
        for (name, value) in response.iter() {
            let is_for_one_client = echoes_request_id && name == b"x-request-id"
                || freshness.is_stored() && name == b"set-cookie"
                || name == pin_header::PIN.as_bytes();
            if !(matches!(name, b"age" | b"content-length") || is_for_one_client) {
                headers.append_valid(name, value);
            }
        }
        if !headers.contains("date") {
            headers.append("date", httpdate::fmt_http_date(std::time::UNIX_EPOCH + wall));
        }
        headers.set_spellings(response.spellings());
        let mut packed_headers = Block::default();
        packed_headers.append(&headers.pack(), memory);
        let vary = Vary::of(response, consumers);
        let target = request.settings.without_ignored(request.target.as_str());
        Self {
            status,
            freshness,
            region,
            object: None,
            slice_of: None,
            packed_headers,
            echoes_request_id,
            variant: vary.variant(request.headers, profile),
            vary,
            marks: Marks::of(
                without_port(request.authority),
                request.path,
                &target,
                profile.key.url,
                response,
            ),
        }
    }

    /// Returns the head for a slice of this one's object, which the same purges remove.
    pub fn for_slice(&self) -> Self {
        Self {
            status: self.status,
            freshness: self.freshness,
            region: self.region,
            object: None,
            slice_of: self.object.as_ref().map(Arc::downgrade),
            packed_headers: Block::default(),
            echoes_request_id: false,
            vary: Vary::default(),
            variant: Digest::default(),
            marks: self.marks.clone(),
        }
    }

    /// Returns whether it can still be used or revalidated. A slice lasts as long as its object.
    #[inline]
    pub(crate) fn is_kept(&self, now: Moment) -> bool {
        if self.slice_of.is_some() { !self.is_orphan() } else { now < self.freshness.kept_until }
    }

    /// Returns whether it belongs to a slice whose object is gone.
    #[inline]
    pub(crate) fn is_orphan(&self) -> bool {
        self.slice_of.as_ref().is_some_and(|object| object.strong_count() == 0)
    }

    /// Frees all memory that it refers to. It cannot be used afterwards.
    pub(crate) fn clear(&mut self) {
        self.object = None;
        self.slice_of = None;
        self.packed_headers = Block::default();
        self.vary = Vary::default();
        self.marks = Marks::default();
    }

    /// Returns a copy of the headers with room for more.
    fn headers(&self) -> Headers {
        Headers::unpack(&self.packed_headers.contiguous())
    }

    /// Makes a request conditional on this response. Returns `false` if that has no validator.
    pub fn add_validators(&self, request: &mut Headers) -> bool {
        if !self.status.is_success() {
            return false;
        }
        let headers = self.headers();
        let mut has_validator = false;
        for (validator, condition) in [("etag", "if-none-match"), ("last-modified", "if-modified-since")] {
            if let Some(value) = headers.get(validator) {
                request.insert(condition, value);
                has_validator = true;
            }
        }
        has_validator
    }

    /// Returns whether a response with status 304 is about this version. A backend that compares only dates also sends one
    /// for others.
    pub fn is_confirmed_by(&self, not_modified: &Headers) -> bool {
        conditions::is_same_version(&self.headers(), not_modified)
    }

    /// Returns the headers as a response with status 304 has updated them (RFC 9111, section 3.2).
    pub fn updated_by(&self, not_modified: &Headers) -> Headers {
        let mut update = not_modified.copy_with_room();
        // These describe the stored bytes.
        update.retain(|name, _| {
            !matches!(
                name,
                b"content-encoding" | b"content-range" | b"content-md5" | b"content-digest" | b"etag"
            )
        });
        let mut headers = self.headers();
        headers.retain(|name, _| name != b"date" && update.iter().all(|(updated, _)| updated != name));
        headers.append_all(&update);
        headers
    }

    /// Returns the memory of an entry with this head and an empty body.
    pub fn weight(&self) -> usize {
        let parts = [
            ARC_BYTES + size_of::<Entry>(),
            ARC_BYTES + size_of::<Body>(),
            self.vary.names().len(),
            if self.object.is_some() { ARC_BYTES + size_of::<Object>() } else { 0 },
        ];
        self.packed_headers.weight() + self.marks.weight() + parts.into_iter().map(allocated).sum::<usize>()
    }
}

impl Entry {
    /// Responds to `GET` or `HEAD`.
    pub fn reply(&self, method: &Method, request: &Headers, now: Moment) -> Reply {
        let head = &self.head;
        let length = head.object.as_ref().map_or_else(|| self.body.length(), |object| object.length);
        let mut number = itoa::Buffer::new();
        let mut reply = Reply { status: head.status, headers: head.headers(), content: 0..length };
        reply.headers.append_known(AGE, number.format(head.freshness.age(now).as_secs()).as_bytes());
        if head.echoes_request_id
            && let Some(id) = request.get(REQUEST_ID.name())
        {
            reply.headers.append_known(REQUEST_ID, id);
        }
        if conditions::is_not_modified(request, head.status, &reply.headers) {
            conditions::to_not_modified(&mut reply.headers);
            return Reply { status: StatusCode::NOT_MODIFIED, content: 0..0, ..reply };
        }
        if head.status == StatusCode::OK
            && method == Method::GET
            && let Some(range) = conditions::requested_range(request, &reply.headers, length)
        {
            if range.is_empty() {
                let headers = unsatisfiable(length);
                reply = Reply { status: StatusCode::RANGE_NOT_SATISFIABLE, headers, content: 0..0 };
            } else {
                Part { span: range.clone(), length }.describe(&mut reply.headers);
                reply.status = StatusCode::PARTIAL_CONTENT;
                reply.content = range;
            }
        }
        if head.status != StatusCode::NO_CONTENT {
            reply.headers.append_known(CONTENT_LENGTH, number.format(reply.content.len()).as_bytes());
        }
        if method == Method::HEAD {
            reply.content = 0..0;
        }
        reply
    }

    pub(crate) fn weight(&self) -> usize {
        self.head.weight()
            + self.body.weight()
            + self.body.copies().map(|copy| copy_weight(&copy)).sum::<usize>()
    }
}

/// Returns what a compressed copy adds to the weight of an entry.
pub(crate) fn copy_weight(copy: &Body) -> usize {
    allocated(ARC_BYTES + size_of::<Body>()) + copy.weight()
}

const AGE: KnownName = KnownName::new("age: ");
const CONTENT_LENGTH: KnownName = KnownName::new("content-length: ");
const REQUEST_ID: KnownName = KnownName::new("x-request-id: ");
/// The counters before the value of an `Arc`.
const ARC_BYTES: usize = 2 * size_of::<usize>();
