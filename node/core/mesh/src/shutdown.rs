//! The state machine for the graceful shutdown of a node.

use std::collections::VecDeque;
use std::time::Duration;

use graticule_node_atomics::Moment;

mod restart;

pub use restart::AwaitedRequests;
use restart::Restart;

/// The shutdown state of a node.
///
/// When a drain begins, the node announces it and still accepts connections for `delay`, so that load
/// balancers and peers can react. Then it accepts nothing new and finishes what is in progress. Then it
/// ends. `deadline` also counts from the beginning of the drain, and must be shorter than the time after
/// which a process supervisor kills the node.
#[derive(Debug, Clone)]
pub struct ShutdownMachine {
    settings: ShutdownSettings,
    stage: Stage,
    /// Whether a termination signal has been received. The drain cannot be cancelled then.
    signalled: bool,
    restart: Option<Restart>,
    outputs: VecDeque<ShutdownOutput>,
}

/// The durations of the phases of a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ShutdownSettings {
    /// The time from the beginning of the drain until the node stops accepting connections.
    pub delay: Duration,
    /// The time from the beginning of the drain until the node ends, even if requests are in progress.
    pub deadline: Duration,
}

/// An event that begins or cancels a shutdown.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownInput {
    /// An operator drains the node.
    Drain,
    /// An operator cancels the drain.
    Undrain,
    /// The process has received a termination signal. A second one ends the node immediately.
    Signal,
    /// Like [`Signal`](Self::Signal), but clients queue in the node's listeners from its closing until the next process has
    /// started. The node keeps that time short.
    Restart,
}

/// An action that the node has to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownOutput {
    /// Report the drain through readiness, probes and gossip.
    Announce,
    /// Report that the drain is cancelled.
    Retract,
    /// Stop accepting connections, and close idle ones.
    Close,
    /// End the node. No further action follows.
    End(ShutdownOutcome),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ShutdownOutcome {
    /// All accepted connections and requests were finished.
    Finished,
    /// The deadline expired while these connections and requests were in progress.
    Deadline(Occupancy),
    /// A restart has stopped waiting for these connections and requests.
    Abandoned(Occupancy),
    /// A second signal arrived while these connections and requests were in progress.
    Interrupted(Occupancy),
}

/// How far a node is in shutting down. `into_str` returns the name in the admin API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum ShutdownStage {
    /// The node is not shutting down.
    #[strum(serialize = "serving")]
    Staying,
    /// The node has announced the drain, and still accepts connections.
    #[strum(serialize = "draining")]
    Announced,
    /// The node accepts no new connections.
    Closing,
    /// The node has ended, or is about to.
    Ended,
}

/// The connections and requests in progress at a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Occupancy {
    /// The number of client connections, and of listeners that still accept some.
    pub connections: u64,
    /// The number of requests, including relayed ones.
    pub requests: u64,
}

/// The reason why a drain cannot be cancelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UndrainError {
    /// The node already accepts no new connections.
    #[error("the node is shutting down and accepts no new connections; start it again when it has exited")]
    Closing,
    /// The process has received a termination signal, and the supervisor that sent it expects the
    /// process to exit.
    #[error(
        "a signal told the process to end, and its sender expects that; start it again when it has exited"
    )]
    Signalled,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    Staying,
    Announced { since: Moment },
    Closing { since: Moment, look_at: Moment },
    Ended,
}

impl ShutdownMachine {
    /// Creates the state of a node that is not shutting down. If the delay is not shorter than the
    /// deadline, there is no time to finish requests.
    pub fn new(settings: ShutdownSettings) -> Self {
        Self { settings, stage: Stage::Staying, signalled: false, restart: None, outputs: VecDeque::new() }
    }

    /// Handles an event. `occupancy` is what is in progress at the node. Returns the new stage, or an
    /// error if the drain cannot be cancelled.
    pub fn handle_input(
        &mut self,
        input: ShutdownInput,
        occupancy: Occupancy,
        now: Moment,
    ) -> Result<ShutdownStage, UndrainError> {
        match input {
            ShutdownInput::Drain => self.begin(now),
            ShutdownInput::Undrain => self.cancel_drain()?,
            ShutdownInput::Signal | ShutdownInput::Restart if self.signalled => {
                self.end(ShutdownOutcome::Interrupted(occupancy));
            }
            ShutdownInput::Signal | ShutdownInput::Restart => {
                self.signalled = true;
                self.begin(now);
                if let (ShutdownInput::Restart, Stage::Announced { since }) = (input, self.stage) {
                    self.restart = Some(Restart::new(since, self.settings));
                }
            }
        }
        Ok(self.stage())
    }

    /// Returns the requests that must be counted for [`ShutdownMachine::handle_count`] before each timeout, if the node
    /// restarts.
    pub fn awaited(&mut self, now: Moment) -> Option<AwaitedRequests> {
        Some(self.restart.as_mut()?.awaited(now))
    }

    /// Handles the number of [awaited](ShutdownMachine::awaited) requests in flight.
    pub fn handle_count(&mut self, awaited: u64, now: Moment) {
        if let Some(restart) = &mut self.restart {
            restart.handle_count(awaited, now);
        }
    }

    /// Advances the shutdown to the time `now`. `occupancy` is what is in progress at that time.
    pub fn handle_timeout(&mut self, occupancy: Occupancy, now: Moment) {
        if let Stage::Announced { since } = self.stage
            && now >= since + self.settings.delay
            && self.restart.as_mut().is_none_or(|restart| restart.try_close(now))
        {
            self.stage = Stage::Closing { since, look_at: now + CHECK_INTERVAL };
            self.outputs.push_back(ShutdownOutput::Close);
        }
        if let Stage::Closing { since, look_at } = self.stage {
            // The node ends after the first interval at the earliest, because until then `Close` may not
            // have taken effect.
            if now >= look_at && occupancy == Occupancy::default() {
                self.end(ShutdownOutcome::Finished);
            } else if now >= since + self.settings.deadline {
                self.end(ShutdownOutcome::Deadline(occupancy));
            } else if self.restart.as_ref().is_some_and(|restart| restart.is_over(now)) {
                self.end(ShutdownOutcome::Abandoned(occupancy));
            } else if now >= look_at {
                self.stage = Stage::Closing { since, look_at: now + CHECK_INTERVAL };
            }
        }
    }

    /// Returns when to call [`ShutdownMachine::handle_timeout`], unless another event comes first.
    pub fn poll_timeout(&self) -> Option<Moment> {
        match self.stage {
            Stage::Staying | Stage::Ended => None,
            Stage::Announced { since } => {
                Some(self.restart.as_ref().map_or(since + self.settings.delay, |restart| restart.count_at))
            }
            Stage::Closing { since, look_at } => Some(look_at.min(since + self.settings.deadline)),
        }
    }

    /// Returns the next action. Must be called until it returns `None`.
    pub fn poll_output(&mut self) -> Option<ShutdownOutput> {
        self.outputs.pop_front()
    }

    pub fn stage(&self) -> ShutdownStage {
        match self.stage {
            Stage::Staying => ShutdownStage::Staying,
            Stage::Announced { .. } => ShutdownStage::Announced,
            Stage::Closing { .. } => ShutdownStage::Closing,
            Stage::Ended => ShutdownStage::Ended,
        }
    }

    fn begin(&mut self, now: Moment) {
        if matches!(self.stage, Stage::Staying) {
            self.stage = Stage::Announced { since: now };
            self.queue_output(ShutdownOutput::Announce, ShutdownOutput::Retract);
        }
    }

    fn cancel_drain(&mut self) -> Result<(), UndrainError> {
        match self.stage {
            Stage::Staying => Ok(()),
            Stage::Announced { .. } if self.signalled => Err(UndrainError::Signalled),
            Stage::Announced { .. } => {
                self.stage = Stage::Staying;
                self.queue_output(ShutdownOutput::Retract, ShutdownOutput::Announce);
                Ok(())
            }
            Stage::Closing { .. } | Stage::Ended => Err(UndrainError::Closing),
        }
    }

    /// Queues an output. If the opposite one is still queued, removes that instead, so that the queue
    /// stays short.
    fn queue_output(&mut self, output: ShutdownOutput, opposite: ShutdownOutput) {
        if self.outputs.back() == Some(&opposite) {
            self.outputs.pop_back();
        } else {
            self.outputs.push_back(output);
        }
    }

    fn end(&mut self, ending: ShutdownOutcome) {
        if !matches!(self.stage, Stage::Ended) {
            self.stage = Stage::Ended;
            self.outputs.push_back(ShutdownOutput::End(ending));
        }
    }
}

/// The interval at which a closing node checks whether everything is finished.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

#[cfg(test)]
mod tests;
