//! Gives a client the bytes of the slice that its download is filling, before that is stored.

use std::cell::RefCell;
use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use graticule_node_cache_core::{Body, Memory};

use super::source::Source;

/// The reading end, from which the client's response takes bytes as the download receives them.
pub(super) struct Feed {
    /// The bytes of the object that the response contains.
    pub(super) span: Range<usize>,
    shared: Rc<RefCell<Shared>>,
}

/// The writing end, into which the download puts the slice that it is receiving.
pub(super) struct Feeder(Rc<RefCell<Shared>>);

#[derive(Default)]
struct Shared {
    /// The position of `body`. Earlier bytes are in the store, or lost.
    start: usize,
    /// It has no other owner while it grows.
    body: Arc<Body>,
    /// The bytes after `body`, if the download leaves them to the client.
    rest: Option<Source>,
    has_feeder: bool,
    /// The next byte that the client needs; `None` if it has gone.
    position: Option<usize>,
    client: Option<Waker>,
    feeder: Option<Waker>,
}

pub(super) fn feed(span: Range<usize>) -> (Feeder, Feed) {
    let shared =
        Shared { start: span.start, has_feeder: true, position: Some(span.start), ..Shared::default() };
    let shared = Rc::new(RefCell::new(shared));
    (Feeder(Rc::clone(&shared)), Feed { span, shared })
}

impl Feed {
    /// Tells the download that the client needs nothing before `position`.
    pub(super) fn advance(&self, position: usize) {
        let mut shared = self.shared.borrow_mut();
        shared.position = Some(position);
        wake(&mut shared.feeder);
    }

    /// Returns the first bytes of `wanted`; `None` if the download has passed them, or will not get them.
    pub(super) async fn read(&self, wanted: Range<usize>) -> Option<Bytes> {
        if !self.span.contains(&wanted.start) {
            return None;
        }
        let end = wanted.end.min(self.span.end);
        poll_fn(|cx| self.shared.borrow_mut().poll_read(wanted.start..end, cx)).await
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        let mut shared = self.shared.borrow_mut();
        shared.position = None;
        wake(&mut shared.feeder);
    }
}

impl Feeder {
    /// Replaces the body by an empty one at `position`.
    pub(super) fn begin(&self, position: usize) {
        let mut shared = self.0.borrow_mut();
        shared.start = position;
        shared.body = Arc::default();
    }

    pub(super) fn push(&self, data: &[u8], memory: &Arc<dyn Memory>) {
        let mut shared = self.0.borrow_mut();
        if let Some(body) = Arc::get_mut(&mut shared.body) {
            body.push(data, memory);
        }
        wake(&mut shared.client);
    }

    /// Returns the body, to which nothing may be pushed any more.
    pub(super) fn seal(&self, memory: &Arc<dyn Memory>) -> Arc<Body> {
        let mut shared = self.0.borrow_mut();
        if let Some(body) = Arc::get_mut(&mut shared.body) {
            body.seal(memory);
        }
        Arc::clone(&shared.body)
    }

    pub(super) fn has_client(&self) -> bool {
        self.0.borrow().position.is_some()
    }

    /// Waits until the client needs nothing before `position`. Returns `false` if it has gone.
    pub(super) async fn await_client(&self, position: usize) -> bool {
        poll_fn(|cx| {
            let mut shared = self.0.borrow_mut();
            if shared.position.is_some_and(|needed| needed < position) {
                shared.feeder = Some(cx.waker().clone());
                return Poll::Pending;
            }
            Poll::Ready(shared.position.is_some())
        })
        .await
    }

    /// Lets the client read the rest of the response itself.
    pub(super) fn hand_over(self, rest: Source) {
        self.0.borrow_mut().rest = Some(rest);
    }
}

impl Drop for Feeder {
    fn drop(&mut self) {
        let mut shared = self.0.borrow_mut();
        shared.has_feeder = false;
        wake(&mut shared.client);
    }
}

impl Shared {
    fn poll_read(&mut self, wanted: Range<usize>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let Some(offset) = wanted.start.checked_sub(self.start) else { return Poll::Ready(None) };
        if offset < self.body.length() {
            return Poll::Ready(Some(
                self.body.read(offset..self.body.length().min(wanted.end - self.start)),
            ));
        }
        if self.has_feeder {
            self.client = Some(cx.waker().clone());
            return Poll::Pending;
        }
        if self.body.length() > 0 {
            self.body = Arc::default();
        }
        let Some(rest) = self.rest.as_mut().filter(|rest| rest.position() <= wanted.start) else {
            return Poll::Ready(None);
        };
        let data = ready!(rest.poll_read(wanted, cx)).ok();
        if data.is_none() {
            self.rest = None;
        }
        Poll::Ready(data)
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}
