//! Compresses a response body as it passes.

use std::cell::RefCell;
use std::io;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_atomics::Moment;
use graticule_node_base::BodyError;
use graticule_node_base::shares::{Lane, ShareLimits, Shares};
use graticule_node_cache_core::Effort;
use graticule_node_policy::compression::DIGESTS;
use graticule_node_policy::policy::{Encoding, TenantId};
use http_body::{Body, Frame};

use super::{DynBody, ResponseBody};
use crate::response_body::encoder::Encoder;

/// Limits the number of responses that one worker compresses at once, and so the memory of its encoders.
#[derive(Debug)]
pub struct EncoderSlots(Rc<RefCell<Shares<TenantId>>>);

/// The permission to compress one response. It is returned when it is dropped.
#[derive(Debug)]
pub struct EncoderSlot {
    shares: Rc<RefCell<Shares<TenantId>>>,
    lane: Lane<TenantId>,
}

impl EncoderSlots {
    /// Creates `permits` slots, of which one tenant gets half.
    pub fn new(permits: usize) -> Self {
        Self(Rc::new(RefCell::new(Shares::new(ShareLimits { permits, reserved: 0 }))))
    }

    /// Takes a slot, if the tenant's share has room.
    pub fn take(&self, tenant: &TenantId) -> Option<EncoderSlot> {
        let lane = Lane::of(tenant.clone());
        self.0.borrow_mut().try_take(&lane).then(|| EncoderSlot { shares: Rc::clone(&self.0), lane })
    }
}

impl Drop for EncoderSlot {
    fn drop(&mut self) {
        self.shares.borrow_mut().release(&self.lane);
    }
}

/// A body that is compressed. It reads its source only while it has no output for the consumer.
pub(super) struct CompressedBody {
    source: ResponseBody,
    encoding: Encoding,
    /// The length of the source, if it is known.
    source_bytes: Option<u64>,
    /// Created for the first data, so that a response to `HEAD` needs none.
    encoder: Option<Encoder>,
    /// The part of the last frame that the encoder has not got yet.
    input: Bytes,
    is_flushed: bool,
    /// The work since the task has last yielded, in bytes of input.
    turn_bytes: usize,
    state: State,
}

enum State {
    Reading {
        _slot: EncoderSlot,
    },
    /// All data has been returned. The trailers or the error of the source follow, if there are any.
    Ended(Option<Result<Frame<Bytes>, BodyError>>),
}

impl CompressedBody {
    pub(super) fn new(source: ResponseBody, encoding: Encoding, slot: EncoderSlot) -> Self {
        Self {
            source_bytes: source.size_hint().exact(),
            source,
            encoding,
            encoder: None,
            input: Bytes::new(),
            is_flushed: true,
            turn_bytes: 0,
            state: State::Reading { _slot: slot },
        }
    }

    /// Makes one step, and returns its output, which may be empty.
    fn poll_output(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<Bytes>> {
        if !self.input.is_empty() {
            return Poll::Ready(self.compress_input());
        }
        self.turn_bytes += FRAME_COST_BYTES;
        let frame = if self.source.is_end_stream() {
            Poll::Ready(None)
        } else {
            Pin::new(&mut self.source).poll_frame(cx)
        };
        Poll::Ready(match frame {
            Poll::Pending if self.is_flushed => {
                self.turn_bytes = 0;
                return Poll::Pending;
            }
            Poll::Pending => self.flush(),
            Poll::Ready(None) => self.finish(None),
            Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                Ok(data) => {
                    self.input = data;
                    Ok(Bytes::new())
                }
                Err(trailers) => self.finish(Some(trailers)),
            },
            // The stream is not finished, so that a truncated body cannot pass for a complete one.
            Poll::Ready(Some(Err(error))) => {
                let output = self.flush();
                self.state = State::Ended(Some(Err(error)));
                self.encoder = None;
                output
            }
        })
    }

    fn compress_input(&mut self) -> io::Result<Bytes> {
        let piece = self.input.split_to(self.input.len().min(TURN_BYTES_MAX - self.turn_bytes));
        self.turn_bytes += piece.len();
        self.is_flushed = false;
        let encoder = match &mut self.encoder {
            Some(encoder) => encoder,
            absent => absent.insert(Encoder::new(self.encoding, Effort::Quick, self.source_bytes)?),
        };
        encoder.write(&piece)?;
        Ok(encoder.take_output())
    }

    fn flush(&mut self) -> io::Result<Bytes> {
        self.is_flushed = true;
        let Some(encoder) = &mut self.encoder else { return Ok(Bytes::new()) };
        encoder.flush()?;
        Ok(encoder.take_output())
    }

    fn finish(&mut self, mut trailers: Option<Frame<Bytes>>) -> io::Result<Bytes> {
        if let Some(fields) = trailers.as_mut().and_then(Frame::trailers_mut) {
            for name in DIGESTS {
                fields.remove(name);
            }
        }
        self.state = State::Ended(trailers.map(Ok));
        self.encoder.take().map_or_else(|| Encoder::new(self.encoding, Effort::Quick, None), Ok)?.finish()
    }
}

impl DynBody for CompressedBody {
    fn accepted(&self) -> Option<Moment> {
        self.source.accepted()
    }
}

impl Body for CompressedBody {
    type Data = Bytes;
    type Error = BodyError;

    fn is_end_stream(&self) -> bool {
        matches!(self.state, State::Ended(None))
    }

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        loop {
            if let State::Ended(last) = &mut self.state {
                return Poll::Ready(last.take());
            }
            if self.turn_bytes >= TURN_BYTES_MAX {
                self.turn_bytes = 0;
                // Unlike a plain wake-up, this lets the runtime poll its sockets before the task continues.
                if pin!(tokio::task::yield_now()).poll(cx).is_pending() {
                    return Poll::Pending;
                }
            }
            match std::task::ready!(self.poll_output(cx)) {
                Ok(output) if output.is_empty() => {}
                Ok(output) => return Poll::Ready(Some(Ok(Frame::data(output)))),
                Err(error) => self.state = State::Ended(Some(Err(error.into()))),
            }
        }
    }
}

/// Maximum input that is compressed before other tasks may run.
const TURN_BYTES_MAX: usize = 32 << 10;
/// What a frame counts in addition to its bytes, so that many tiny frames also end a turn.
const FRAME_COST_BYTES: usize = 64;

#[cfg(test)]
mod tests;
