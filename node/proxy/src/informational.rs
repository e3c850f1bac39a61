//! Informational responses (1xx), on the way from a backend's connection to the task that forwards them.

use std::future::Future;
use std::pin::pin;

use graticule_node_http::headers::{self, Headers};
use graticule_node_mesh::framing::INFORMATIONAL_MAX;
use http::StatusCode;
use tokio::sync::mpsc;

/// One informational response.
#[derive(Debug)]
pub struct InformationalResponse {
    /// 1xx, but not 101. 100 is not a backend's: it carries the cookies of an approval through a tunnel.
    pub status: StatusCode,
    /// The headers, without hop-by-hop headers.
    pub headers: Headers,
}

/// A bounded channel for the informational responses to one request.
#[derive(Debug)]
pub struct InformationalChannel {
    listener: InformationalSender,
    heads: InformationalReceiver,
}

/// The sending end of the channel.
#[derive(Debug, Clone)]
pub struct InformationalSender(mpsc::Sender<Box<InformationalResponse>>);

/// The receiving end of the channel.
#[derive(Debug)]
pub struct InformationalReceiver(mpsc::Receiver<Box<InformationalResponse>>);

impl Default for InformationalChannel {
    fn default() -> Self {
        let (sender, receiver) = mpsc::channel(INFORMATIONAL_MAX);
        Self { listener: InformationalSender(sender), heads: InformationalReceiver(receiver) }
    }
}

impl InformationalChannel {
    /// Returns both ends of the channel.
    pub fn split(self) -> (InformationalReceiver, InformationalSender) {
        (self.heads, self.listener)
    }
}

impl InformationalSender {
    /// Removes the hop-by-hop headers from an informational response of a backend and queues it.
    pub fn receive(&self, status: StatusCode, mut headers: Headers) {
        // The edge sends `100 Continue` itself, if the client expects it.
        if status != StatusCode::CONTINUE {
            headers::strip_hop_by_hop(&mut headers, false);
            self.queue_response(InformationalResponse { status, headers });
        }
    }

    /// Queues a response; drops it if the receiver is full.
    pub(crate) fn queue_response(&self, early: InformationalResponse) {
        let _ = self.0.try_send(Box::new(early));
    }
}

impl InformationalReceiver {
    /// Waits for the next response and returns it.
    pub async fn next(&mut self) -> Box<InformationalResponse> {
        match self.0.recv().await {
            Some(early) => early,
            None => std::future::pending().await,
        }
    }

    /// Returns the next response if it has already arrived.
    pub(crate) fn take_next(&mut self) -> Option<Box<InformationalResponse>> {
        self.0.try_recv().ok()
    }

    /// Waits for `answer`, and calls `pass_on` for each informational response that arrives before it.
    pub async fn until<F: Future>(
        &mut self,
        answer: F,
        pass_on: impl Fn(&InformationalResponse),
    ) -> F::Output {
        let mut answer = pin!(answer);
        loop {
            tokio::select! {
                biased;
                early = self.next() => pass_on(&early),
                answered = &mut answer => {
                    // Informational responses can arrive at the same time as the answer.
                    std::iter::from_fn(|| self.take_next()).for_each(|early| pass_on(&early));
                    return answered;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use graticule_node_link::testing::run;

    use super::*;

    #[test]
    fn informational_responses_that_arrive_with_the_final_one_are_forwarded() {
        run(async {
            let (mut heads, listener) = InformationalChannel::default().split();
            let early = |status| InformationalResponse { status, headers: Headers::new() };
            let answer = async {
                listener.queue_response(early(StatusCode::PROCESSING));
                listener.queue_response(early(StatusCode::EARLY_HINTS));
                "answer"
            };
            let passed = RefCell::new(Vec::new());
            let answer = heads.until(answer, |early| passed.borrow_mut().push(early.status.as_u16())).await;
            assert_eq!((answer, passed.take()), ("answer", vec![102, 103]));
        });
    }
}
