//! Discards the rest of uploads that their responses do not need.
//!
//! A server may ask the client to stop instead (RFC 9114, section 4.1). But Chromium reads no response before it has sent
//! its whole request, and after `STOP_SENDING` it waits until the connection is closed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use graticule_node_http::http3::Code;
use quinn_proto::{Connection, ReadError, RecvStream, StreamId, VarInt};

/// The streams whose input is discarded, with the time when that began. They count for the limit of open streams.
#[derive(Debug, Default)]
pub(super) struct Leftovers(BTreeMap<StreamId, Instant>);

impl Leftovers {
    pub(super) fn add(&mut self, id: StreamId, now: Instant) {
        self.0.insert(id, now);
    }

    pub(super) fn contains(&self, id: StreamId) -> bool {
        self.0.contains_key(&id)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Discards what has arrived, and stops the streams that have had `time_max`. Returns when the next one has.
    pub(super) fn discard(
        &mut self,
        state: &mut Connection,
        now: Instant,
        time_max: Duration,
    ) -> Option<Instant> {
        self.0.retain(|id, since| {
            let mut stream = state.recv_stream(*id);
            let goes_on = discard_input(&mut stream) && now < *since + time_max;
            if !goes_on {
                stop(&mut stream);
            }
            goes_on
        });
        self.0.values().min().map(|since| *since + time_max)
    }
}

/// Asks the client to send no more. With another code, it may drop the response, and Firefox does.
pub(super) fn stop(stream: &mut RecvStream<'_>) {
    // This fails if the stream has ended.
    let _ = stream.stop(VarInt::from_u32(Code::NO_ERROR.0));
}

/// Returns whether more can follow. Frames are not checked, because a client that has its response may end anywhere.
fn discard_input(stream: &mut RecvStream<'_>) -> bool {
    let Ok(mut chunks) = stream.read(true) else { return false };
    loop {
        match chunks.next(usize::MAX) {
            Ok(Some(_)) => {}
            Err(ReadError::Blocked) => return true,
            Ok(None) | Err(ReadError::Reset(_)) => return false,
        }
    }
}
