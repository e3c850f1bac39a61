//! What the readers of a request body share: the part that was read, and the rest.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_base::Reason;
use http::HeaderMap;
use http_body::{Frame, SizeHint};

use super::{REPLAY_BYTES_MAX, ReplayRetention};
use crate::body::Traffic;
use crate::body::client::fault;
use crate::body::coalesced::{Coalesced, hint_with};
use crate::body::source::{NextFrame, Source};

pub(super) struct State {
    pub(super) rest: RefCell<Coalesced>,
    /// What was read; `None` once a part of it was not kept, or the body has failed.
    pub(super) kept: RefCell<Option<ReplayBuffer>>,
    pub(super) rule: Cell<ReplayRetention>,
    is_idempotent: bool,
    /// The number of kept frames that the current reader has received.
    pub(super) passed: Cell<usize>,
    /// The number of the current reader. Earlier readers belong to failed attempts and receive nothing
    /// more.
    pub(super) reader: Cell<u32>,
    /// Why the body has failed.
    pub(super) fault: Cell<Option<Reason>>,
    /// Wakes a reader that waits until the recipient accepts the request.
    pub(super) paused: Cell<Option<Waker>>,
    pub(super) traffic: Traffic,
}

#[derive(Debug, Default)]
pub(super) struct ReplayBuffer {
    chunks: Vec<Bytes>,
    /// Trailers end the body, so no other part of it follows.
    trailers: Option<HeaderMap>,
    pub(super) bytes: usize,
}

impl State {
    pub(super) fn new(source: Source, traffic: Traffic, is_idempotent: bool) -> Self {
        Self {
            rest: RefCell::new(Coalesced::new(source, traffic.clone())),
            kept: RefCell::new(Some(ReplayBuffer::default())),
            rule: Cell::new(ReplayRetention::Repeatable),
            is_idempotent,
            passed: Cell::default(),
            reader: Cell::default(),
            fault: Cell::default(),
            paused: Cell::default(),
            traffic,
        }
    }

    /// Keeps a frame that was read, if the rule says so.
    fn keep(&self, next: &NextFrame) {
        let mut kept = self.kept.borrow_mut();
        let is_kept = match (next, &mut *kept) {
            (Some(Ok(frame)), Some(kept)) => {
                kept.push(frame);
                self.allows(kept.bytes)
            }
            // After an error, a body looks as if it had ended, so what was read must not pass for the
            // whole body.
            (Some(Err(error)), _) => {
                self.fault.set(Some(fault(&**error)));
                false
            }
            (None, _) | (_, None) => return,
        };
        if !is_kept {
            *kept = None;
        }
    }

    fn allows(&self, bytes: usize) -> bool {
        match self.rule.get() {
            ReplayRetention::Repeatable => self.is_idempotent && bytes <= REPLAY_BYTES_MAX,
            ReplayRetention::UntilProcessed => bytes <= UNPROCESSED_BYTES_MAX,
            ReplayRetention::UntilAccepted => true,
            ReplayRetention::Nothing => false,
        }
    }

    pub(super) fn change_rule(&self, rule: ReplayRetention) {
        self.rule.set(rule);
        let mut kept = self.kept.borrow_mut();
        // The current reader still needs the frames that it has not received.
        kept.take_if(|kept| {
            kept.frames() > 0 && self.passed.get() >= kept.frames() && !self.allows(kept.bytes)
        });
    }

    /// Returns the next frame that was read before and that the current reader has not received.
    pub(super) fn next_kept(&self) -> Option<Frame<Bytes>> {
        let kept = self.kept.borrow();
        let passed = self.passed.get();
        let kept = kept.as_ref()?;
        match kept.chunks.get(passed) {
            Some(chunk) => Some(Frame::data(Bytes::clone(chunk))),
            None if passed == kept.chunks.len() => kept.trailers.clone().map(Frame::trailers),
            None => None,
        }
    }

    /// Returns the size of what a reader that has received `passed` frames will still get.
    pub(super) fn size_hint(&self, passed: usize) -> SizeHint {
        let kept = self.kept.borrow();
        if kept.as_ref().is_some_and(|kept| kept.trailers.is_some()) {
            // A message with a declared length has no trailers.
            return SizeHint::new();
        }
        let left = kept.iter().flat_map(|kept| kept.chunks.iter().skip(passed));
        hint_with(left.map(|chunk| chunk.len() as u64).sum(), &self.rest.borrow().size_hint())
    }

    pub(super) fn poll_next(&self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        if let Some(frame) = self.next_kept() {
            self.passed.set(self.passed.get() + 1);
            return Poll::Ready(Some(Ok(frame)));
        }
        let rule = self.rule.get();
        let kept_bytes = self.kept.borrow().as_ref().map_or(0, |kept| kept.bytes);
        if rule == ReplayRetention::UntilAccepted && kept_bytes >= REPLAY_BYTES_MAX {
            self.paused.set(Some(cx.waker().clone()));
            return Poll::Pending;
        }
        let split_bytes =
            if rule == ReplayRetention::UntilProcessed { HTTP2_CHUNK_BYTES_MAX } else { usize::MAX };
        let next = ready!(self.rest.borrow_mut().poll_frame(split_bytes, cx));
        self.keep(&next);
        self.passed.set(self.passed.get() + usize::from(next.is_some()));
        Poll::Ready(next)
    }
}

impl ReplayBuffer {
    fn push(&mut self, frame: &Frame<Bytes>) {
        if let Some(chunk) = frame.data_ref() {
            self.bytes += chunk.len();
            self.chunks.push(Bytes::clone(chunk));
        } else if let Some(trailers) = frame.trailers_ref() {
            self.trailers = Some(HeaderMap::clone(trailers));
        }
    }

    pub(super) fn frames(&self) -> usize {
        self.chunks.len() + usize::from(self.trailers.is_some())
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("State").field("rule", &self.rule).finish_non_exhaustive()
    }
}

/// The length up to which a body is kept for an HTTP/2 backend. Servers accept 64 KiB per stream unless
/// they declare another limit, and accept more once they process the request; the HTTP library holds two
/// more chunks.
const UNPROCESSED_BYTES_MAX: usize = 128 * 1024;
/// The maximum length of an HTTP/2 frame, unless a server allows more.
const HTTP2_CHUNK_BYTES_MAX: usize = 16 * 1024;
