//! Runs a connection as a series of stages, so that it holds only the memory of the current one.
//!
//! A future is as large as its largest state. That of a request has kilobytes, so a connection that waits for its client
//! leaves it for a parked stage.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use graticule_node_runtime::pinned_in_place;
use graticule_node_runtime::ticker::Alarm;
use graticule_node_runtime::world::Stream;
use tokio::io::{AsyncRead, ReadBuf};

use super::reset_watch::ResetWatch;
use crate::shutdown_notice::{ShutdownSignal, ShutdownStarted};

/// A part of a connection's life. It results in the next one, unless the connection has ended.
pub(super) struct Stage {
    future: Pin<Box<dyn Future<Output = Option<Stage>>>>,
    is_parked: bool,
}

/// Why a connection is no longer parked.
pub(super) enum Wakeup {
    /// There is probably something to read, or the connection has to prepare for a shutdown.
    Ready,
    Timeout,
    Failure(io::Error),
}

/// Completes when the last stage has ended. If the client resets the connection, its requests are cancelled at once,
/// even if nothing is reading from it.
pub(super) struct Stages {
    current: Stage,
    reset: ResetWatch,
}

impl Stage {
    /// Creates a stage from the future that `make` returns.
    #[inline]
    pub(super) fn active<F: Future<Output = Option<Self>> + 'static>(make: impl FnOnce() -> F) -> Self {
        Self { future: pinned_in_place(make), is_parked: false }
    }

    /// Creates a stage that waits for `stream`, `alarm` or `shutdown` without reading anything, and then calls `resume`.
    pub(super) fn parked(
        stream: Stream,
        alarm: Alarm,
        shutdown: &ShutdownSignal,
        resume: impl FnOnce(Stream, Wakeup) -> Option<Self> + 'static,
    ) -> Self {
        let mut shutdown = shutdown.started();
        let mut held = Some((stream, resume));
        let future = std::future::poll_fn(move |cx| {
            let Some((stream, _)) = &mut held else { return Poll::Ready(None) };
            let wakeup = ready!(poll_wakeup(stream, &alarm, &mut shutdown, cx));
            Poll::Ready(held.take().and_then(|(stream, resume)| resume(stream, wakeup)))
        });
        Self { future: Box::pin(future), is_parked: true }
    }
}

fn poll_wakeup(
    stream: &mut Stream,
    alarm: &Alarm,
    shutdown: &mut ShutdownStarted,
    cx: &mut Context<'_>,
) -> Poll<Wakeup> {
    if let Poll::Ready(read) = Pin::new(stream).poll_read(cx, &mut ReadBuf::new(&mut [])) {
        return Poll::Ready(read.map_or_else(Wakeup::Failure, |()| Wakeup::Ready));
    }
    if Pin::new(shutdown).poll(cx).is_ready() {
        return Poll::Ready(Wakeup::Ready);
    }
    alarm.poll_due(cx).map(|()| Wakeup::Timeout)
}

impl Stages {
    pub(super) fn new(first: Stage, reset: ResetWatch) -> Self {
        Self { current: first, reset }
    }

    #[cfg(test)]
    pub(super) fn stage_bytes(&self) -> usize {
        size_of_val(&*self.current.future)
    }
}

impl Future for Stages {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Self { current, reset } = &mut *self;
        while let Poll::Ready(next) = current.future.as_mut().poll(cx) {
            let Some(next) = next else { return Poll::Ready(()) };
            *current = next;
        }
        // A parked stage notices a reset by itself.
        if current.is_parked && reset.release() { Poll::Pending } else { reset.poll(cx) }
    }
}
