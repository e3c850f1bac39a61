//! Passes a provider's events on to the client. A stream that fails ends with an error event.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_runtime::world::Clock;
use http_body::{Body, Frame};
use tokio::time::{Instant, Sleep, sleep};

use super::bill::Bill;
use super::call::Answer;
use crate::response_body::DynBody;

/// Dropping it closes the connection to the provider, which then stops generating.
pub(super) struct EventStream {
    answer: Answer,
    bill: Bill,
    clock: Arc<dyn Clock>,
    has_first_token: bool,
    pause: Pin<Box<Sleep>>,
    /// Whether `pause` runs. Time in which the client does not read is no pause of the provider.
    is_waiting: bool,
}

impl EventStream {
    pub(super) fn new(answer: Answer, bill: Bill, clock: Arc<dyn Clock>) -> Self {
        let pause = Box::pin(sleep(answer.pause_max));
        let mut stream = Self { answer, bill, clock, has_first_token: false, pause, is_waiting: false };
        stream.observe();
        stream
    }

    /// Handles the provider's next frame, or its end.
    fn poll_provider(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let Answer { output, remainder, pause_max, memory, .. } = &mut self.answer;
        let Some(body) = remainder else { return Poll::Ready(()) };
        let frame = Pin::new(body).poll_frame(cx);
        if frame.is_pending() {
            if !std::mem::replace(&mut self.is_waiting, true) {
                self.pause.as_mut().reset(Instant::now() + *pause_max);
            }
            ready!(self.pause.as_mut().poll(cx));
        }
        self.is_waiting = false;
        let continues = self.bill.attempt.as_mut().is_some_and(|attempt| match frame {
            Poll::Ready(Some(Ok(frame))) => {
                let continues = attempt.reader.push(&frame.into_data().unwrap_or_default(), output).is_ok()
                    && memory.try_grow_to(attempt.reader.buffered_bytes());
                if !continues {
                    attempt.reader.fail(output);
                }
                continues
            }
            Poll::Ready(None) => {
                // The output has the error, if there is one.
                let _ = attempt.reader.finish(output);
                false
            }
            Poll::Ready(Some(Err(_))) | Poll::Pending => {
                attempt.reader.fail(output);
                false
            }
        });
        if !continues {
            *remainder = None;
        }
        self.observe();
        Poll::Ready(())
    }

    /// Settles before the client gets the last event, so that its next request finds the budget charged.
    fn observe(&mut self) {
        let Some(attempt) = &self.bill.attempt else { return };
        if !self.has_first_token && attempt.reader.has_first_token() {
            self.has_first_token = true;
            attempt.meter.count_first_token(self.answer.requested_at.elapsed());
        }
        if attempt.reader.is_complete() {
            self.answer.pause_max = END_TIMEOUT;
            self.bill.settle();
        } else if self.answer.remainder.is_none() {
            attempt.meter.count_failure("a stream has broken off", self.clock.now());
            self.bill.settle();
        }
    }
}

impl Body for EventStream {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let stream = self.get_mut();
        while stream.answer.remainder.is_some()
            && stream.answer.output.len() < BATCH_BYTES
            && stream.poll_provider(cx).is_ready()
        {}
        match std::mem::take(&mut stream.answer.output) {
            output if !output.is_empty() => Poll::Ready(Some(Ok(Frame::data(output.into())))),
            _ if stream.answer.remainder.is_some() => Poll::Pending,
            _ => Poll::Ready(None),
        }
    }
}

impl DynBody for EventStream {}

/// Events that have arrived together leave together, up to about this size.
const BATCH_BYTES: usize = 16 << 10;
/// How long the end of the body is awaited after the last event, so that the connection can be reused.
const END_TIMEOUT: Duration = Duration::from_millis(250);
