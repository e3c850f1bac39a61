//! The timeouts for the first output of an attempt at a model. Most apply only if the request can move to another target.

use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The settings and circumstances that determine the timeouts of one attempt.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    /// The alias's `first_token_timeout`.
    pub(super) configured: Option<Duration>,
    /// The patience of a probe.
    pub(super) probe: Option<Duration>,
    /// Whether the target did not rest when the attempt began.
    pub(super) seemed_healthy: bool,
    pub(super) is_stream: bool,
    /// Whether it is certain that no other target is worth leaving this one for.
    pub(super) is_last: bool,
}

/// The timeout that has expired before the first output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lapse {
    Probe,
    /// The target has turned out to hang just after the attempt began, as when a client gives up and retries at once.
    Overtaken,
    /// That of streams without `first_token_timeout`.
    Default,
    Configured,
    /// The provider's `response_timeout`.
    Response,
}

/// The running timeouts of one attempt.
pub(super) struct Patience<'a> {
    lapse: Pin<&'a mut (dyn Future<Output = Lapse> + 'a)>,
    /// Whether neither another target nor a limit is left, for which events would have to be held back.
    pub(super) is_last_resort: bool,
}

impl Limits {
    /// Waits until a limit runs out. `may_leave` is asked only then, because it has to translate the request.
    pub(super) async fn run_out<F: Future<Output = bool>>(self, may_leave: impl Fn(Lapse) -> F) -> Lapse {
        let began = Instant::now();
        let usual = match self.configured {
            Some(timeout) => Some((timeout, Lapse::Configured)),
            None => self.is_stream.then_some((FIRST_TOKEN_TIMEOUT, Lapse::Default)),
        };
        let early = match self.probe {
            Some(patience) => [Some((patience, Lapse::Probe)), None],
            None => FURTHER_LOOKS.map(|look| self.seemed_healthy.then_some((look, Lapse::Overtaken))),
        };
        let [first, second] =
            early.map(|limit| limit.filter(|(early, _)| usual.is_none_or(|(timeout, _)| *early < timeout)));
        for (timeout, lapse) in [first, second, usual].into_iter().flatten() {
            // The first token of an answer that is not streamed comes with its last.
            let needs_spare = lapse != Lapse::Configured || !self.is_stream;
            if needs_spare && self.is_last {
                continue;
            }
            sleep_until(began + timeout).await;
            if !needs_spare || may_leave(lapse).await {
                return lapse;
            }
        }
        pending().await
    }
}

impl<'a> Patience<'a> {
    /// `lapse` is the result of [`Limits::run_out`].
    pub(super) fn new(limits: Limits, lapse: Pin<&'a mut (dyn Future<Output = Lapse> + 'a)>) -> Self {
        Self { lapse, is_last_resort: limits.is_last && limits.configured.is_none() }
    }

    /// Can be cancelled and called again until it has returned.
    pub(super) async fn lapse(&mut self) -> Lapse {
        self.lapse.as_mut().await
    }
}

/// The edge needs a second to learn that an HTTP/1 client has left, and the SDKs retry sooner. Later, an answer that is well
/// under way would be thrown away.
const FURTHER_LOOKS: [Duration; 2] = [Duration::from_millis(500), Duration::from_millis(1_500)];
const FIRST_TOKEN_TIMEOUT: Duration = Duration::from_secs(30);
