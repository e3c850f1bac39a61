//! Controls draining and shutdown of a node on request of operators, signals and other nodes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use graticule_node_atomics::Moment;
use graticule_node_mesh::shutdown::{
    Occupancy, ShutdownInput, ShutdownMachine, ShutdownOutput, ShutdownSettings, ShutdownStage, UndrainError,
};
use graticule_node_runtime::world::{Clock, World};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;

use super::NodeState;

/// Drives the [`ShutdownMachine`] state machine: accepts inputs from any task, and returns the next
/// steps to a single task.
#[derive(Debug)]
pub struct DrainControl {
    clock: Arc<dyn Clock>,
    shared: Arc<NodeState>,
    leaving: Mutex<ShutdownMachine>,
    commanded: Notify,
    was_signalled: AtomicBool,
    signalled_twice: Notify,
    deadline: Duration,
}

impl DrainControl {
    /// Creates the control of a node that is not draining.
    pub fn new(world: &World, shared: Arc<NodeState>, settings: ShutdownSettings) -> Self {
        let leaving = Mutex::new(ShutdownMachine::new(settings));
        let clock = Arc::clone(&world.clock);
        Self {
            clock,
            shared,
            leaving,
            commanded: Notify::new(),
            was_signalled: AtomicBool::new(false),
            signalled_twice: Notify::new(),
            deadline: settings.deadline,
        }
    }

    /// Handles an input. Returns the resulting stage, or an error if the shutdown can no longer be
    /// changed in this way.
    pub fn tell(&self, input: ShutdownInput) -> Result<ShutdownStage, UndrainError> {
        self.shared.readiness.is_terminating.fetch_or(input == ShutdownInput::Signal, Ordering::Relaxed);
        let stage = self.leaving().handle_input(input, self.occupancy(), self.clock.now());
        self.commanded.notify_one();
        let is_signal = matches!(input, ShutdownInput::Signal | ShutdownInput::Restart);
        if is_signal && self.was_signalled.swap(true, Ordering::Relaxed) {
            self.signalled_twice.notify_one();
        }
        stage
    }

    /// Returns when a drain that begins now ends at the latest.
    pub fn deadline_from_now(&self) -> Moment {
        self.clock.now() + self.deadline
    }

    /// Returns the current stage.
    pub fn stage(&self) -> ShutdownStage {
        self.leaving().stage()
    }

    /// Returns whether an operator has drained the node to its end. A signal may only mean a restart.
    pub fn has_ended_by_order(&self) -> bool {
        self.stage() == ShutdownStage::Ended && !self.was_signalled.load(Ordering::Relaxed)
    }

    /// Waits for the next step and returns it. Must be called by only one task.
    pub async fn next(&self) -> ShutdownOutput {
        loop {
            let (output, timeout) = {
                let mut leaving = self.leaving();
                (leaving.poll_output(), leaving.poll_timeout())
            };
            if let Some(output) = output {
                return output;
            }
            tokio::select! {
                biased;
                () = self.commanded.notified() => {}
                () = self.sleep_until(timeout) => {
                    self.count_awaited().await;
                    self.leaving().handle_timeout(self.occupancy(), self.clock.now());
                }
            }
        }
    }

    /// Asks the workers for how many requests a restart has to wait.
    async fn count_awaited(&self) {
        let Some(awaited) = self.leaving().awaited(self.clock.now()) else { return };
        // A worker that does not answer may have some, and must not keep the node beyond its deadline.
        let counting = tokio::time::timeout(COUNT_TIMEOUT, self.shared.revocations.awaited(awaited));
        let count = counting.await.unwrap_or(1);
        self.leaving().handle_count(count, self.clock.now());
    }

    /// Waits for the deadline of the drain or a second signal, which also end what follows the last step.
    pub async fn out_of_time(&self) {
        let deadline = self.shared.drain_deadline.load_full().map(|deadline| *deadline);
        tokio::select! {
            biased;
            () = self.signalled_twice.notified() => {}
            () = self.sleep_until(deadline) => {}
        }
    }

    /// Waits until `deadline`, or forever if there is none.
    async fn sleep_until(&self, deadline: Option<Moment>) {
        match deadline {
            Some(deadline) => tokio::time::sleep(deadline.since(self.clock.now())).await,
            None => std::future::pending().await,
        }
    }

    fn occupancy(&self) -> Occupancy {
        let super::Capacity { connections, in_flight, .. } = &self.shared.capacity;
        Occupancy { connections: connections.total(), requests: in_flight.total() }
    }

    /// Locks the state machine. The lock is never held across an `await`, nor taken while a request is
    /// processed.
    fn leaving(&self) -> MutexGuard<'_, ShutdownMachine> {
        self.leaving.lock()
    }
}

const COUNT_TIMEOUT: Duration = Duration::from_millis(250);
