//! Passes a provider's events on to the client. A stream that fails ends with an error event.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use graticule_node_base::BodyError;
use graticule_node_models::RestCause;
use graticule_node_models_core::Onset;
use http_body::{Body, Frame};
use tokio::time::{Instant, Sleep, sleep};

use super::advance::{Advanced, advance_here};
use super::bill::{Attempt, Bill};
use super::call::{Answer, has_reported_output};
use super::health::HealthReport;
use crate::pipeline::json_work::{JsonWork, is_short, poll_turn};
use crate::response_body::{DynBody, FRAME_BYTES_MAX};

/// The body of a streamed answer. Dropping it closes the connection to the provider, which then stops generating.
pub(super) struct EventStream {
    answer: Answer,
    bill: Bill,
    health: HealthReport,
    has_first_token: bool,
    pause: Pin<Box<Sleep>>,
    /// Whether `pause` runs. Time in which the client does not read is no pause of the provider.
    is_waiting: bool,
    work: JsonWork,
    step: Step,
    /// Output that is too long for one frame.
    unsent: Bytes,
    /// Whether audio has broken off, which only an aborted response can tell.
    is_cut_off: bool,
}

/// What happens next with the provider's body.
enum Step {
    Receive,
    /// With a frame, or `None` for the end.
    Parse(Option<Bytes>),
    AwaitThread {
        advancing: Pin<Box<dyn Future<Output = Option<Advanced>>>>,
        is_frame: bool,
    },
    /// The connection has broken or timed out.
    Fail,
}

impl EventStream {
    pub(super) fn new(answer: Answer, bill: Bill, work: JsonWork, health: HealthReport) -> Self {
        let pause = Box::pin(sleep(answer.pause_max));
        let mut stream = Self {
            answer,
            bill,
            health,
            has_first_token: false,
            pause,
            is_waiting: false,
            work,
            step: Step::Receive,
            unsent: Bytes::new(),
            is_cut_off: false,
        };
        stream.observe();
        stream
    }

    /// Handles the provider's next frame, or its end. Is pending while the output has to leave first.
    fn poll_provider(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        if matches!(self.step, Step::Receive) {
            self.step = ready!(self.poll_receive(cx));
        }
        let Answer { output, remainder, memory, .. } = &mut self.answer;
        let Some(Attempt { reader, .. }) = &mut self.bill.attempt else {
            *remainder = None;
            return Poll::Ready(());
        };
        let expects_more = match &mut self.step {
            Step::Parse(next) => {
                let bytes = reader.parsed_bytes(next.as_deref());
                let is_frame = next.is_some();
                if is_short(bytes) {
                    ready!(poll_turn(cx, bytes));
                    advance_here(reader, next.as_deref(), output).is_ok() && is_frame
                } else if output.is_empty() {
                    let advancing = self.work.clone().advance_elsewhere(reader.detach(), next.take());
                    self.step = Step::AwaitThread { advancing: Box::pin(advancing), is_frame };
                    return Poll::Ready(());
                } else {
                    return Poll::Pending;
                }
            }
            Step::AwaitThread { advancing, is_frame } => {
                Advanced::apply(ready!(advancing.as_mut().poll(cx)), reader, output).is_ok() && *is_frame
            }
            Step::Receive | Step::Fail => false,
        };
        self.step = Step::Receive;
        if !(expects_more && memory.try_grow_to(reader.buffered_bytes())) {
            // This adds nothing to output that is complete, or that ends with an error.
            reader.fail(output);
            *remainder = None;
        }
        self.observe();
        Poll::Ready(())
    }

    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<Step> {
        let Some(body) = &mut self.answer.remainder else { return Poll::Ready(Step::Fail) };
        let frame = Pin::new(body).poll_frame(cx);
        if frame.is_pending() {
            if !std::mem::replace(&mut self.is_waiting, true) {
                self.pause.as_mut().reset(Instant::now() + self.answer.pause_max);
            }
            ready!(self.pause.as_mut().poll(cx));
        }
        self.is_waiting = false;
        Poll::Ready(match frame {
            Poll::Ready(Some(Ok(frame))) => Step::Parse(Some(frame.into_data().unwrap_or_default())),
            Poll::Ready(None) => Step::Parse(None),
            Poll::Ready(Some(Err(_))) | Poll::Pending => Step::Fail,
        })
    }

    /// Settles before the client gets the last event, so that its next request finds the budget charged.
    fn observe(&mut self) {
        let Some(attempt) = &self.bill.attempt else { return };
        if !self.has_first_token && attempt.reader.has_first_token() {
            self.has_first_token = true;
            attempt.meter.count_first_token(self.answer.requested_at.elapsed());
        }
        if attempt.reader.is_complete() {
            self.health.answer(true);
            self.answer.pause_max = END_TIMEOUT;
            self.bill.settle();
        } else if self.answer.remainder.is_none() {
            self.is_cut_off = attempt.reader.has_audio();
            self.health.count_failure("a stream has broken off");
            self.health.fail(RestCause::BrokenStreams, None, false);
            if attempt.reader.onset() == Onset::Output {
                self.bill.settle();
            } else {
                let is_charged = has_reported_output(&attempt.reader);
                self.bill.abandon(is_charged);
            }
        } else if self.health.is_awaited() && attempt.reader.onset() != Onset::Opening {
            self.health.answer(false);
        }
    }
}

impl Drop for EventStream {
    /// A client may give up on a stream that stalls long before `response_timeout` ends it.
    fn drop(&mut self) {
        let has_output =
            self.bill.attempt.as_ref().is_some_and(|attempt| attempt.reader.onset() == Onset::Output);
        if has_output
            && self.is_waiting
            && self.pause.deadline() + STALL_MIN <= Instant::now() + self.answer.pause_max
        {
            self.health.fail(RestCause::BrokenStreams, None, false);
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
        if stream.unsent.is_empty() {
            while stream.answer.remainder.is_some()
                && stream.answer.output.len() < BATCH_BYTES
                && stream.poll_provider(cx).is_ready()
            {}
            stream.unsent = std::mem::take(&mut stream.answer.output).into();
        }
        match stream.unsent.len().min(FRAME_BYTES_MAX) {
            0 if stream.answer.remainder.is_some() => Poll::Pending,
            0 if std::mem::take(&mut stream.is_cut_off) => {
                Poll::Ready(Some(Err("the provider's audio has broken off".into())))
            }
            0 => Poll::Ready(None),
            bytes => Poll::Ready(Some(Ok(Frame::data(stream.unsent.split_to(bytes))))),
        }
    }
}

impl DynBody for EventStream {}

/// Events that have arrived together leave together, up to about this size.
const BATCH_BYTES: usize = 16 << 10;
/// A shorter pause before a disconnect is no stall.
const STALL_MIN: Duration = Duration::from_secs(1);
/// How long the end of the body is awaited after the last event, so that the connection can be reused.
const END_TIMEOUT: Duration = Duration::from_millis(250);
