//! Server-sent events, which report changes at this node as they happen.
//!
//! One task samples the state for all subscribers, and encodes the changes once. Changes are not queued:
//! a subscriber that reads too slowly to get those of every sample gets the combined changes since the
//! last ones that it got.

use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::response::Response;
use bytes::Bytes;
use graticule_node_api::Problem;
use graticule_node_control::problems::ProblemKind;
use graticule_node_runtime::task::{self, Background, Task};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{sleep, timeout};

use super::AdminState;
use super::event_stream::event_stream;

mod observed;

pub(super) use observed::ObservedState;

/// The subscribers to a node's events.
#[derive(Debug)]
pub struct Subscribers {
    subscriber_slots: Arc<Semaphore>,
    /// The sampling task, as long as there are subscribers. Only new subscribers take the lock.
    watching: Mutex<Weak<StateSampler>>,
}

impl Default for Subscribers {
    fn default() -> Self {
        Self { subscriber_slots: Arc::new(Semaphore::new(SUBSCRIBERS_MAX)), watching: Mutex::default() }
    }
}

impl Subscribers {
    /// Returns the sampling task that all subscribers share, and starts it if there is none.
    fn watching(&self, state: &Arc<AdminState>) -> Arc<StateSampler> {
        // The lock guards one pointer, which is valid even if its holder has panicked.
        let mut watching = self.watching.lock();
        watching.upgrade().unwrap_or_else(|| {
            let new_sampler = Arc::new(StateSampler::begin(Arc::clone(state)));
            *watching = Arc::downgrade(&new_sampler);
            new_sampler
        })
    }
}

/// Samples the node's state until this is dropped.
#[derive(Debug)]
struct StateSampler {
    samples: watch::Receiver<Arc<Sample>>,
    _task: Task,
}

impl StateSampler {
    fn begin(state: Arc<AdminState>) -> Self {
        let first = Sample { observed: ObservedState::now(&state), number: 0, changes: Bytes::new() };
        let (sender, samples) = watch::channel(Arc::new(first));
        Self { samples, _task: task::spawn("admin events", keep_sampling(state, sender)) }
    }
}

/// The node's state at one moment, and what has changed since the previous sample.
#[derive(Debug)]
struct Sample {
    observed: ObservedState,
    number: u64,
    /// The changes since the previous sample, as events.
    changes: Bytes,
}

impl Sample {
    /// Returns the changes since `before` as events, or `None` if their computation panicked.
    async fn since(self: &Arc<Self>, before: Arc<Self>, background: &Background) -> Option<Bytes> {
        if self.number == before.number + 1 {
            return Some(self.changes.clone());
        }
        let now = Arc::clone(self);
        background.run(move || now.observed.events_since(&before.observed)).await.ok()
    }
}

/// Subscribes a client to all changes from now on.
pub(super) fn subscribe(state: &Arc<AdminState>) -> Result<Response, Problem> {
    let slot = Arc::clone(&state.subscribers.subscriber_slots).try_acquire_owned().map_err(|_| {
        let detail =
            format!("this node's events already have {SUBSCRIBERS_MAX} subscribers; disconnect one of them");
        ProblemKind::TooManySubscribers.with(detail)
    })?;
    let (events, stream) = mpsc::channel(1);
    let watching = state.subscribers.watching(state);
    let background = Arc::clone(&state.background);
    task::spawn_detached("admin subscriber", async move {
        follow(watching.samples.clone(), events, &background).await;
        drop((watching, slot));
    });
    Ok(event_stream(stream, Arc::default()))
}

/// Samples the node's state until the task is dropped.
async fn keep_sampling(state: Arc<AdminState>, samples: watch::Sender<Arc<Sample>>) {
    loop {
        sleep(SAMPLE_INTERVAL).await;
        let before = Arc::clone(&samples.borrow());
        let observed = ObservedState::now(&state);
        if observed.is_same(&before.observed) {
            continue;
        }
        let compared = state.background.run(move || {
            let number = before.number + 1;
            let changes = observed.events_since(&before.observed);
            Sample { observed, number, changes }
        });
        // The computation panicked. Returning closes the channel, which ends all subscriptions.
        let Ok(now) = compared.await else { return };
        if !now.changes.is_empty() {
            samples.send_replace(Arc::new(now));
        }
    }
}

/// Sends all changes to one subscriber until it disconnects.
async fn follow(
    mut samples: watch::Receiver<Arc<Sample>>,
    events: mpsc::Sender<Bytes>,
    background: &Background,
) {
    let mut last_sent = Arc::clone(&samples.borrow_and_update());
    // The response head is sent with the first bytes.
    let mut text = Bytes::from_static(b": from now on\n\n");
    // There is nothing to report if a change was reverted.
    while text.is_empty() || events.send(text).await.is_ok() {
        let changed = tokio::select! {
            () = events.closed() => return,
            changed = timeout(KEEP_ALIVE_INTERVAL, samples.changed()) => changed,
        };
        let next = match changed {
            Ok(Ok(())) => catch_up(&mut samples, &mut last_sent, background).await,
            Ok(Err(_)) => None,
            // A lost connection is detected only by writing to it.
            Err(_) => Some(Bytes::from_static(b": still here\n\n")),
        };
        let Some(next) = next else { return };
        text = next;
    }
}

/// Advances `last_sent` to the newest sample. Returns the changes in between, or `None` after a panic.
async fn catch_up(
    samples: &mut watch::Receiver<Arc<Sample>>,
    last_sent: &mut Arc<Sample>,
    background: &Background,
) -> Option<Bytes> {
    let before = std::mem::replace(last_sent, Arc::clone(&samples.borrow_and_update()));
    last_sent.since(before, background).await
}

/// The maximum number of subscribers.
pub(super) const SUBSCRIBERS_MAX: usize = 16;
/// How often the state is sampled. A change that is reverted between two samples is not reported.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// How long a stream may be silent before a comment is sent.
const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use graticule_node_link::testing::run;

    use super::super::tests::state;
    use super::*;

    #[test]
    fn slow_subscriber_gets_combined_changes() {
        run(async {
            let (state, _calls) = state();
            let background = &state.background;
            let mut samples = vec![Arc::new(Sample {
                observed: ObservedState::now(&state),
                number: 0,
                changes: Bytes::new(),
            })];
            for is_joining in [true, false] {
                state.shared.readiness.joining.send_replace(is_joining);
                state.shared.drain.begin();
                let before = samples.last().unwrap();
                let observed = ObservedState::now(&state);
                let changes = observed.events_since(&before.observed);
                samples.push(Arc::new(Sample { observed, number: before.number + 1, changes }));
            }
            let events = samples[1].since(Arc::clone(&samples[0]), background).await.unwrap();
            assert_eq!(events.as_ptr(), samples[1].changes.as_ptr());
            let combined = samples[2].since(Arc::clone(&samples[0]), background).await.unwrap();
            let combined = String::from_utf8(combined.to_vec()).unwrap();
            assert_eq!(combined.matches("event: ").count(), 1, "{combined}");
            assert!(combined.contains(r#""was":"ready","is":"draining""#), "{combined}");
            state.shared.drain.end();
            let last =
                Arc::new(Sample { observed: ObservedState::now(&state), number: 3, changes: Bytes::new() });
            let events = last.since(Arc::clone(&samples[0]), background).await.unwrap();
            assert!(events.is_empty(), "a reverted change is not reported");
        });
    }
}
