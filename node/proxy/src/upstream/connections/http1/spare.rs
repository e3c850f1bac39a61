//! An idle HTTP/1.1 connection in a form that can move to another worker.

use std::pin::Pin;
use std::task::{Context, Waker};

use graticule_node_runtime::world::{Stream, moving_here};
use tokio::io::{AsyncRead, ReadBuf};

use super::{Http1, Io};
use crate::upstream::connections::descriptors::{DescriptorPermit, Descriptors};
use crate::upstream::connections::idle_timer::IdleTimer;

/// A connection between two exchanges. Dropping it closes it.
#[derive(derive_more::Debug)]
#[debug("SpareHttp1 {{ idle: {idle:?}, .. }}")]
pub(in crate::upstream::connections) struct SpareHttp1 {
    stream: Stream,
    idle: IdleTimer,
    descriptor: DescriptorPermit,
}

impl Http1 {
    /// Returns `None` unless the last exchange has left the connection open. One whose idle time is over becomes a spare too,
    /// because the sweeper closes those a few at a time.
    pub(in crate::upstream::connections) fn into_spare(mut self) -> Option<SpareHttp1> {
        let is_between_exchanges = self.is_between_exchanges();
        let Self { io: Io::Open(stream), idle, descriptor, .. } = self else { return None };
        is_between_exchanges.then_some(SpareHttp1 { stream, idle, descriptor })
    }
}

impl SpareHttp1 {
    pub(in crate::upstream::connections) fn has_descriptor_of(&self, worker: &Descriptors) -> bool {
        worker.has_issued(&self.descriptor)
    }

    /// Returns whether the connection is still open, and may be used after this many ticks of the sweeper.
    pub(in crate::upstream::connections) fn may_stay_idle(&mut self, ticks: u32) -> bool {
        let mut cx = Context::from_waker(Waker::noop());
        !self.idle.has_expired_after(ticks)
            && Pin::new(&mut self.stream).poll_read(&mut cx, &mut ReadBuf::new(&mut [0])).is_pending()
    }

    /// Makes it a connection of the calling `worker`. Returns `None` if that has no descriptor for it.
    pub(in crate::upstream::connections) fn resume(self, worker: &Descriptors) -> Option<Http1> {
        let is_own = self.has_descriptor_of(worker);
        let descriptor = if is_own { self.descriptor } else { worker.try_take()? };
        let mut connection = Http1::with_timer(self.stream, descriptor, self.idle);
        if !is_own {
            connection.keep_alive = moving_here(|| connection.is_ready());
        }
        Some(connection)
    }
}
