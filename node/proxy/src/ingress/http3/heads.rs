//! Waits for the head of a request on a stream that a client has opened.

use std::task::Poll;
use std::time::{Duration, Instant};

use graticule_node_http::http3::RequestHead;
use http::Method;

use crate::ingress::quic::{InputError, RequestInput};

/// A stream whose request has not been passed to the handler.
pub(super) struct PendingHead {
    pub(super) input: RequestInput,
    /// A head that waits for the end of its stream.
    head: Option<Box<RequestHead>>,
    deadline: Option<Instant>,
}

#[derive(derive_more::From)]
pub(super) enum HeadError {
    #[from]
    Input(InputError),
    Timeout,
}

impl PendingHead {
    pub(super) fn new(input: RequestInput) -> Self {
        Self { input, head: None, deadline: None }
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Starts the timeout, unless it runs. Otherwise, it starts with the first byte.
    pub(super) fn expect_by(&mut self, deadline: Instant) {
        self.deadline.get_or_insert(deadline);
    }

    /// Reads what has arrived. The caller must poll again at the [`deadline`](Self::deadline).
    pub(super) fn poll(&mut self, now: Instant, timeout: Duration) -> Poll<Result<RequestHead, HeadError>> {
        let is_late = self.deadline.is_some_and(|deadline| deadline <= now);
        if !self.input.take_news() && !is_late {
            return Poll::Pending;
        }
        if self.head.is_some() {
            if !self.input.look_ahead()? && !is_late {
                return Poll::Pending;
            }
            return self.head.take().map_or(Poll::Pending, |head| Poll::Ready(Ok(*head)));
        }
        match self.input.read_head()? {
            Some(head) if self.input.look_ahead()? || expects_body(&head) => return Poll::Ready(Ok(head)),
            Some(head) => {
                self.head = Some(Box::new(head));
                self.deadline = Some(now + END_DELAY_MAX);
            }
            None if is_late => return Poll::Ready(Err(HeadError::Timeout)),
            None if self.input.has_begun() => self.expect_by(now + timeout),
            None => {}
        }
        Poll::Pending
    }
}

/// Unlike in HTTP/2, a head does not say whether a body follows, and the end of its stream can be in a later packet.
/// Without waiting for it, a `GET` would reach its backend with an empty body of unknown length.
fn expects_body(head: &RequestHead) -> bool {
    match head.content_length {
        Some(bytes) => bytes > 0,
        None => matches!(head.method, Method::POST | Method::PUT | Method::PATCH | Method::CONNECT),
    }
}

/// How long a request that usually has no body waits for the end of its stream.
const END_DELAY_MAX: Duration = Duration::from_millis(250);
