//! Faults of the processes of nodes: crashes, stalls, drains and upgrades.

use std::future::{Future, poll_fn};
use std::io;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use graticule_node_runtime::task;
use tokio::time::sleep;

use super::ActiveFault;
use crate::run::RunContext;
use crate::run::truth::life::ProcessState;
use crate::scenario::{DiskFate, Fault};

impl ActiveFault {
    /// Queries the expected state of a node's process.
    fn process_is(&self, node: &str, what: impl FnOnce(&ProcessState) -> bool) -> bool {
        self.context.truth.borrow().life(node).is_some_and(what)
    }

    pub(super) fn crash(&self, node: &str, disk: DiskFate) -> io::Result<()> {
        if self.update_process(node, |life, now| life.hold(self.number, now)) {
            self.context.driver.crash(node)?;
            self.context.recorder.note("node", node, "dies");
        }
        if disk == DiskFate::Lost { self.lose_disk(node) } else { Ok(()) }
    }

    /// Starts the nodes that no other fault keeps down.
    pub(super) async fn start_all(&self, nodes: &[String]) -> io::Result<()> {
        side_by_side(nodes.iter().map(|node| self.start(node))).await
    }

    /// Starts a node unless another fault keeps it down. Retries until it starts, as a supervisor does.
    async fn start(&self, node: &str) -> io::Result<()> {
        let Some(number) = self.update_process(node, |life, _| life.release(self.number)) else {
            return Ok(());
        };
        let mut last_error = None;
        while self.process_is(node, |life| life.should_run(number)) {
            let Err(error) = self.context.driver.start(node).await else {
                self.update_process(node, |life, _| life.start());
                self.context.truth.borrow_mut().gates.restarted(node, self.context.now());
                self.context.recorder.note("node", node, "starts");
                return Ok(());
            };
            let error = error.to_string();
            if last_error.as_ref() != Some(&error) {
                self.context.recorder.note("node", node, format!("cannot start: {error}"));
            }
            last_error = Some(error);
            sleep(SUPERVISOR_PAUSE).await;
        }
        Ok(())
    }

    pub(super) fn stall(&self, nodes: &[String], stalled: bool) -> io::Result<()> {
        nodes.iter().try_for_each(|node| {
            let turns = if stalled {
                self.update_process(node, |life, now| life.stall(self.number, now))
            } else {
                Some(self.update_process(node, |life, now| life.unstall(self.number, now)))
            };
            let what = match turns {
                Some(true) if stalled => "stalls",
                Some(true) => "goes on",
                Some(false) => return Ok(()),
                None => "is down and cannot stall",
            };
            self.context.recorder.note("node", node, what);
            if turns.is_some() { self.context.driver.stall(node, stalled) } else { Ok(()) }
        })
    }

    /// Drains a node. Returns false if it is down; it is not draining when it is started again.
    async fn drain(&self, node: &str) -> io::Result<bool> {
        if !self.update_process(node, |life, now| life.leave(self.number, now)) {
            self.context.recorder.note("node", node, "is down and cannot drain");
            return Ok(false);
        }
        self.context.recorder.note("node", node, "drains");
        self.context.driver.drain(node).await.map(|()| true)
    }

    /// Drains the nodes that are running. Those that complete their drain are down until the fault ends.
    pub(super) async fn leave(&self, nodes: &[String]) -> io::Result<()> {
        for node in nodes {
            if self.drain(node).await? {
                let waiting = until_left(Rc::clone(&self.context), node.clone(), self.number);
                self.leaving.borrow_mut().insert(node.clone(), task::spawn("leaving", waiting));
            }
        }
        Ok(())
    }

    /// Ends the drain of the nodes that no other fault drains.
    pub(super) async fn cancel_drains(&self, nodes: &[String]) -> io::Result<()> {
        side_by_side(nodes.iter().map(|node| self.stay(node))).await
    }

    /// Cancels the drain of a node, or restarts it if it is too late for that, unless another fault
    /// drains it too.
    async fn stay(&self, node: &str) -> io::Result<()> {
        let Some(waiting) = self.leaving.borrow_mut().remove(node) else { return Ok(()) };
        if self.process_is(node, |life| life.leaves_for_others(self.number)) {
            self.update_process(node, |life, _| life.keep(self.number));
            return Ok(());
        }
        if self.process_is(node, |life| life.leaves_for(self.number)) {
            if self.context.driver.undrain(node).await? {
                self.update_process(node, |life, _| life.keep(self.number));
                self.context.recorder.note("node", node, "cancels its drain");
                return Ok(());
            }
            while !waiting.has_ended() {
                sleep(LOOK_INTERVAL).await;
            }
        }
        self.start(node).await
    }

    pub(super) async fn upgrade(&self, fault: &Fault) -> io::Result<()> {
        let Fault::Upgrade { nodes, drained, stopped, pause } = fault else { return Ok(()) };
        for node in nodes {
            self.drain(node).await?;
            sleep(*drained).await;
            if self.update_process(node, |life, now| life.hold(self.number, now)) {
                self.context.driver.stop(node).await?;
                self.context.recorder.note("node", node, "stops");
            }
            sleep(*stopped).await;
            self.start(node).await?;
            sleep(*pause).await;
        }
        Ok(())
    }
}

/// Waits until a draining node has ended. From then on, the fault that drained it keeps it down, unless
/// the node was killed or another fault has observed its end.
async fn until_left(context: Rc<RunContext>, node: String, fault: u64) {
    context.driver.left(&node).await;
    let now = context.now();
    if !context.truth.borrow_mut().update_process(&node, now, |life| life.leave_for_good(fault, now)) {
        return;
    }
    context.recorder.note("node", &node, "has drained and stopped");
    // Clean up the rest of the process, so that it does not appear to be running.
    if let Err(error) = context.driver.crash(&node) {
        context.recorder.note("log", "-", format!("cannot clean up {node}: {error}"));
    }
}

/// Runs operations on several nodes concurrently, so that none waits for another that hangs. Returns the
/// first error after all have completed.
async fn side_by_side<F: Future<Output = io::Result<()>>>(doing: impl Iterator<Item = F>) -> io::Result<()> {
    let mut doing: Vec<_> = doing.map(Box::pin).collect();
    let mut result = Ok(());
    poll_fn(|cx| {
        doing.retain_mut(|done| match done.as_mut().poll(cx) {
            Poll::Ready(done) => {
                result = std::mem::replace(&mut result, Ok(())).and(done);
                false
            }
            Poll::Pending => true,
        });
        if doing.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    result
}

/// Delay before a node that failed to start is started again.
const SUPERVISOR_PAUSE: Duration = Duration::from_secs(1);
const LOOK_INTERVAL: Duration = Duration::from_millis(20);
