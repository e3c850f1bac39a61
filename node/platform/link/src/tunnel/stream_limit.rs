//! Limits the number of request streams that a peer may have open. The limit is low at first, and is
//! doubled when the peer uses half of it.
//!
//! A connection allocates about 70 bytes for each stream that may be opened. Because the workers of all
//! peers connect to each worker, a high initial limit would account for most of an idle node's memory.

use std::cell::Cell;
use std::rc::Rc;

use quinn::{Connection, VarInt};

use super::transport::{REQUEST_STREAMS_FIRST, REQUEST_STREAMS_MAX};

/// The number and the limit of request streams of one tunnel. Clones share the same state.
#[derive(Debug, Clone, Default)]
pub struct StreamLimit(Rc<Counts>);

#[derive(Debug)]
struct Counts {
    open: Cell<u32>,
    granted: Cell<u32>,
}

impl Default for Counts {
    fn default() -> Self {
        Self { open: Cell::new(0), granted: Cell::new(REQUEST_STREAMS_FIRST) }
    }
}

/// An open stream, which counts until this is dropped.
#[derive(Debug)]
pub struct OpenStream(Rc<Counts>);

impl StreamLimit {
    /// Counts a stream that was opened on `connection`, and raises the limit if the peer uses half of
    /// it.
    pub fn take(&self, connection: &Connection) -> OpenStream {
        if let Some(granted) = self.0.take() {
            connection.set_max_concurrent_bi_streams(VarInt::from_u32(granted));
        }
        OpenStream(Rc::clone(&self.0))
    }
}

impl Counts {
    /// Counts a stream. Returns the new limit if it was raised.
    fn take(&self) -> Option<u32> {
        self.open.set(self.open.get().saturating_add(1));
        let granted = self.granted.get();
        if self.open.get() < granted / 2 || granted >= REQUEST_STREAMS_MAX {
            return None;
        }
        self.granted.set(granted.saturating_mul(2).min(REQUEST_STREAMS_MAX));
        Some(self.granted.get())
    }
}

impl Drop for OpenStream {
    fn drop(&mut self) {
        self.0.open.set(self.0.open.get().saturating_sub(1));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Opens streams and keeps them open. Returns the new limits, each with the number of open streams
    /// when it was set.
    fn grants(streams: u32) -> Vec<(u32, u32)> {
        let counts = Counts::default();
        (1..=streams).filter_map(|open| counts.take().map(|granted| (open, granted))).collect()
    }

    #[test]
    fn limit_is_doubled_when_half_is_used_up_to_maximum() {
        assert_eq!(grants(255), []);
        let all = [(256, 1_024), (512, 2_048), (1_024, 4_096), (2_048, 8_192)];
        assert_eq!(grants(REQUEST_STREAMS_MAX), all);
    }

    #[test]
    fn closed_streams_do_not_raise_limit() {
        let room = StreamLimit::default();
        for _ in 0..10_000 {
            assert_eq!(room.0.take(), None);
            drop(OpenStream(Rc::clone(&room.0)));
        }
    }
}
