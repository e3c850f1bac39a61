//! Holds back the start of a relayed model event until its end arrives, so that an error event can follow at any time.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use http_body::{Body, Frame};

use super::NextFrame;
use crate::response_body::{DynBody, ResponseBody};

/// Expects events as a serving node writes them: each ends with two line feeds, and no trailers follow.
pub(super) struct WholeEvents<B> {
    source: B,
    held: Vec<u8>,
}

impl<B> WholeEvents<B> {
    pub(super) fn new(source: B) -> Self {
        Self { source, held: Vec::new() }
    }

    /// Returns the events that `data` completes, and holds the rest.
    fn complete(&mut self, mut data: Bytes) -> Option<Bytes> {
        let is_end_split = self.held.ends_with(b"\n") && data.starts_with(b"\n");
        let end = data.windows(2).rposition(|pair| pair == b"\n\n").map(|at| at + 2);
        let mut end = end.unwrap_or(usize::from(is_end_split));
        let still_held = if end == 0 { self.held.len() } else { 0 };
        if still_held + data.len() - end > HELD_BYTES_MAX {
            end = data.len();
        }
        if end == 0 {
            self.held.extend_from_slice(&data);
            return None;
        }
        let mut start = std::mem::replace(&mut self.held, data[end..].to_vec());
        data.truncate(end);
        if start.is_empty() {
            return Some(data);
        }
        start.extend_from_slice(&data);
        Some(start.into())
    }
}

impl<B: Body<Data = Bytes, Error = BodyError> + Unpin> Body for WholeEvents<B> {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let stream = self.get_mut();
        loop {
            let events = match ready!(Pin::new(&mut stream.source).poll_frame(cx)) {
                Some(Ok(frame)) if frame.is_data() => stream.complete(frame.into_data().unwrap_or_default()),
                None if !stream.held.is_empty() => Some(std::mem::take(&mut stream.held).into()),
                other => return Poll::Ready(other),
            };
            if let Some(events) = events {
                return Poll::Ready(Some(Ok(Frame::data(events))));
            }
        }
    }

    fn is_end_stream(&self) -> bool {
        self.held.is_empty() && self.source.is_end_stream()
    }
}

impl DynBody for WholeEvents<ResponseBody> {
    fn accepted(&self) -> Option<Moment> {
        self.source.accepted()
    }
}

/// A longer event passes in parts. If the tunnel is lost between them, the response is aborted.
const HELD_BYTES_MAX: usize = 64 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_events_pass_wherever_the_stream_is_cut() {
        let events: [&[u8]; 3] = [b"event: a\ndata: 1\n\n", b":\n\n", b"data: 2\n\n"];
        let all = events.concat();
        for cut in 0..=all.len() {
            let whole = (0..=3).rev().map(|count| events[..count].concat()).find(|whole| whole.len() <= cut);
            for piece_bytes in [1, 2, 7, usize::MAX] {
                let mut stream = WholeEvents::new(());
                let pieces = all[..cut].chunks(piece_bytes).map(Bytes::copy_from_slice);
                let passed: Vec<_> = pieces.filter_map(|piece| stream.complete(piece)).flatten().collect();
                assert_eq!(Some(&passed), whole.as_ref(), "at {cut}");
                assert_eq!([passed, stream.held].concat(), all[..cut]);
            }
        }
    }

    #[test]
    fn long_event_passes_in_parts() {
        let mut stream = WholeEvents::new(());
        assert_eq!(stream.complete(vec![b'x'; HELD_BYTES_MAX].into()), None);
        assert_eq!(stream.complete("x".into()).unwrap().len(), HELD_BYTES_MAX + 1);
        assert_eq!(stream.complete("x\n\ndata".into()).unwrap(), "x\n\n");
    }
}
