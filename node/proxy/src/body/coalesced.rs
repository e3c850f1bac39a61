//! Adjusts the chunk size of a body: joins tiny chunks, and splits large ones on request.

use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use graticule_node_runtime::task::poll_slice;
use http::HeaderMap;
use http_body::{Frame, SizeHint};

use super::source::{NextFrame, Source};
use super::{BodyError, Traffic};

/// A body that joins its tiny chunks as long as the next one is available without waiting.
#[derive(Debug)]
pub(super) struct Coalesced {
    pub(super) source: Source,
    /// Counts what is read of `source`.
    traffic: Traffic,
    joined: Joined,
    /// The result of the poll after `joined`.
    next: Option<NextFrame>,
}

/// Tiny chunks, joined into one.
#[derive(Debug, Default)]
struct Joined {
    /// The first chunk while it is the only one, so that it need not be copied.
    single: Bytes,
    several: BytesMut,
}

impl Joined {
    fn push(&mut self, chunk: Bytes) {
        if self.is_empty() {
            self.single = chunk;
            return;
        }
        self.several.extend_from_slice(&std::mem::take(&mut self.single));
        self.several.extend_from_slice(&chunk);
    }

    fn len(&self) -> usize {
        self.single.len() + self.several.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn take(&mut self) -> Bytes {
        if self.single.is_empty() { self.several.split().freeze() } else { std::mem::take(&mut self.single) }
    }
}

impl Coalesced {
    pub(super) fn new(source: Source, traffic: Traffic) -> Self {
        Self { source, traffic, joined: Joined::default(), next: None }
    }

    /// Returns the next frame. Chunks longer than `split_bytes` are split.
    pub(super) fn poll_frame(&mut self, split_bytes: usize, cx: &mut Context<'_>) -> Poll<NextFrame> {
        while self.joined.len() < JOINED_BYTES_MIN {
            let next = match self.next.take() {
                Some(next) => next,
                None => match self.poll_source(cx) {
                    Poll::Ready(next) => next,
                    Poll::Pending if self.joined.is_empty() => return Poll::Pending,
                    Poll::Pending => break,
                },
            };
            match data(next) {
                Ok(chunk) if chunk.len() <= TINY_BYTES_MAX => {
                    self.joined.push(chunk);
                    if self.source.is_end_stream() {
                        break;
                    }
                }
                Ok(mut chunk) if self.joined.is_empty() => {
                    let first = chunk.split_to(chunk.len().min(split_bytes));
                    self.next = (!chunk.is_empty()).then(|| Some(Ok(Frame::data(chunk))));
                    return Poll::Ready(Some(Ok(Frame::data(first))));
                }
                Err(next) if self.joined.is_empty() => return Poll::Ready(next),
                other => {
                    self.next = Some(other.map_or_else(|next| next, |chunk| Some(Ok(Frame::data(chunk)))));
                    break;
                }
            }
        }
        Poll::Ready(Some(Ok(Frame::data(self.joined.take()))))
    }

    fn poll_source(&mut self, cx: &mut Context<'_>) -> Poll<NextFrame> {
        let next = self.source.poll_frame(cx);
        self.traffic.count_up(match &next {
            Poll::Ready(Some(Ok(frame))) => Some(frame.data_ref().map_or(0, Bytes::len)),
            Poll::Ready(_) => Some(0),
            Poll::Pending => None,
        });
        next
    }

    /// Reads the first frame ahead. Only then is it known whether a body of unknown length is empty.
    pub(super) fn poll_first(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if self.joined.is_empty() && self.next.is_none() {
            self.next = Some(ready!(self.poll_source(cx)));
        }
        Poll::Ready(())
    }

    /// Reads ahead until the body ends or more than `bytes_max` bytes wait. Returns the error that has ended it, if any.
    pub(super) fn poll_ahead(&mut self, bytes_max: usize, cx: &mut Context<'_>) -> Poll<Option<&BodyError>> {
        let mut copied_bytes = 0;
        while self.joined.len() <= bytes_max {
            // A body that has arrived would otherwise be copied at once, however long it is and however tiny its chunks are.
            ready!(poll_slice(cx, std::mem::take(&mut copied_bytes), COPIED_BYTES_PER_POLL));
            let next = match self.next.take() {
                Some(next) => next,
                None => ready!(self.poll_source(cx)),
            };
            match data(next) {
                Ok(chunk) => {
                    copied_bytes = chunk.len();
                    self.joined.push(chunk);
                }
                // Trailers that were all removed need no chunked body.
                Err(Some(Ok(frame))) if frame.trailers_ref().is_some_and(HeaderMap::is_empty) => {}
                Err(next) => {
                    return Poll::Ready(self.next.insert(next).as_ref().and_then(|next| next.as_ref().err()));
                }
            }
        }
        Poll::Ready(None)
    }

    pub(super) fn bytes_ahead(&self) -> usize {
        self.joined.len()
    }

    /// Takes the data that was [read ahead](Self::poll_ahead), and keeps no reference to its memory.
    pub(super) fn take_ahead(&mut self) -> Bytes {
        std::mem::take(&mut self.joined).take()
    }

    /// Takes the whole body if it was [read ahead](Self::poll_ahead) to its end.
    pub(super) fn take_whole(&mut self) -> Option<Bytes> {
        matches!(self.next, Some(None)).then(|| self.joined.take())
    }

    pub(super) fn is_end_stream(&self) -> bool {
        let has_ended = || self.next.as_ref().map_or_else(|| self.source.is_end_stream(), Option::is_none);
        self.joined.is_empty() && has_ended()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        let rest = match &self.next {
            Some(None) => SizeHint::with_exact(0),
            // A message with a declared length has no trailers.
            Some(Some(Ok(frame))) if frame.is_trailers() => SizeHint::new(),
            _ => self.source.size_hint(),
        };
        let next = match &self.next {
            Some(Some(Ok(frame))) => frame.data_ref().map_or(0, Bytes::len),
            _ => 0,
        };
        hint_with((self.joined.len() + next) as u64, &rest)
    }
}

/// Returns the chunk of a data frame, or any other result unchanged.
fn data(next: NextFrame) -> Result<Bytes, NextFrame> {
    match next {
        Some(Ok(frame)) => frame.into_data().map_err(|frame| Some(Ok(frame))),
        other => Err(other),
    }
}

/// Returns the size hint of a body with `ahead` bytes in front of `rest`.
pub(super) fn hint_with(ahead: u64, rest: &SizeHint) -> SizeHint {
    let mut hint = SizeHint::new();
    hint.set_lower(ahead + rest.lower());
    if let Some(upper) = rest.upper() {
        hint.set_upper(ahead + upper);
    }
    hint
}

/// Up to this length, copying a chunk is cheaper than sending a separate one.
const TINY_BYTES_MAX: usize = 2 * 1024;
const COPIED_BYTES_PER_POLL: usize = 1 << 20;
/// Tiny chunks are joined until they reach this length.
const JOINED_BYTES_MIN: usize = 16 * 1024;

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io;

    use graticule_node_link::testing::run;
    use graticule_node_state::testing::{channel, frames};
    use http_body::Body;

    use super::*;

    type Read = Result<Frame<Bytes>, io::Error>;

    fn coalesced(body: impl Body<Data = Bytes, Error = io::Error> + Send + 'static) -> Coalesced {
        Coalesced::new(Source::tunnel(crate::body::boxed(body)), Traffic::default())
    }

    fn chunks(lengths: &[usize]) -> Vec<Read> {
        lengths.iter().map(|bytes| Ok(Frame::data(Bytes::from(vec![7; *bytes])))).collect()
    }

    /// Returns the lengths of the chunks of a body, and whether it ended without an error.
    async fn lengths(mut body: Coalesced, split_bytes: usize) -> (Vec<usize>, bool) {
        let mut lengths = Vec::new();
        while let Some(frame) = poll_fn(|cx| body.poll_frame(split_bytes, cx)).await {
            let Ok(frame) = frame else { return (lengths, false) };
            lengths.extend(frame.data_ref().map(Bytes::len));
        }
        (lengths, true)
    }

    #[test]
    fn tiny_chunks_are_joined_and_large_ones_are_unchanged() {
        run(async {
            let tiny = TINY_BYTES_MAX;
            for (chunks, expected) in [
                (vec![1; 100], vec![100]),
                (vec![tiny; 10], vec![8 * tiny, 2 * tiny]),
                (vec![1, 1, tiny + 1, 1, 1], vec![2, tiny + 1, 2]),
                (vec![0, 0], vec![]),
                (vec![40_000], vec![40_000]),
            ] {
                let body = coalesced(frames(self::chunks(&chunks)));
                assert_eq!(lengths(body, usize::MAX).await, (expected, true), "{chunks:?}");
            }
        });
    }

    #[test]
    fn large_chunks_are_split_and_error_follows_data_read_before() {
        run(async {
            let body = coalesced(frames(chunks(&[40_000])));
            assert_eq!(lengths(body, 16_384).await, (vec![16_384, 16_384, 7_232], true));
            let broken = chunks(&[1]).into_iter().chain([Err(io::ErrorKind::Other.into())]).collect();
            assert_eq!(lengths(coalesced(frames(broken)), 100).await, (vec![1], false));
        });
    }

    #[test]
    fn tiny_chunk_is_not_delayed_while_client_pauses() {
        run(async {
            let (sender, body) = channel();
            sender.send(chunks(&[1]).remove(0)).await.unwrap();
            let mut body = coalesced(body);
            let frame = poll_fn(|cx| body.poll_frame(100, cx)).await.unwrap().unwrap();
            assert_eq!(frame.into_data().unwrap().len(), 1);
            drop(sender);
        });
    }

    #[test]
    fn frame_that_was_read_ahead_is_returned_first() {
        run(async {
            let mut body = coalesced(frames(chunks(&[10_000, 5])));
            poll_fn(|cx| body.poll_first(cx)).await;
            assert!(!body.is_end_stream());
            assert_eq!(lengths(body, 6_000).await, (vec![6_000, 4_000, 5], true));
        });
    }
}
