//! Holds back the bodies of a full tunnel, and releases them in the order of `graticule_node_mesh::fair_queue`.
//!
//! The QUIC library shares its bandwidth among streams, not among tenants. So it gets only as much data as it sends within
//! a few milliseconds.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_mesh::congestion::PATH_RTT_MIN;
use graticule_node_mesh::fair_queue::{FairQueue, Part};
use graticule_node_policy::policy::TenantId;
use quinn::Connection;
use tokio::sync::{Notify, oneshot};

use crate::tunnel::gauges::PathGauges;

/// The order in which the streams of one tunnel write their bodies.
#[derive(Debug)]
pub(in crate::tunnel) struct Scheduler {
    gauges: Arc<PathGauges>,
    queue: RefCell<FairQueue<(u64, oneshot::Sender<Turn>)>>,
    /// How much unsent data the library may have.
    allowance_bytes: Cell<u64>,
    /// The size of the parts that have left the queue, and whose writers have not run yet.
    released_bytes: Cell<u64>,
    changed: Notify,
    is_paused: Cell<bool>,
    is_closed: Cell<bool>,
}

/// The permission to write a part, which takes up room until this is dropped.
#[derive(Debug)]
struct Turn {
    scheduler: Rc<Scheduler>,
    bytes: u64,
}

impl Scheduler {
    pub(super) fn new(gauges: Arc<PathGauges>, rtt_min: Duration) -> Self {
        Self {
            allowance_bytes: Cell::new(allowance_bytes(&gauges, rtt_min)),
            gauges,
            queue: RefCell::default(),
            released_bytes: Cell::new(0),
            changed: Notify::new(),
            is_paused: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }

    /// Returns the size of the largest part that a stream may write in one turn.
    pub(in crate::tunnel) fn part_bytes_max(&self) -> usize {
        self.allowance_bytes.get().min(PART_BYTES_MAX) as usize
    }

    /// Returns whether a part may be written at once. If not, its writer must wait for its [`turn`](Self::turn).
    pub(in crate::tunnel) fn try_pass(&self, tenant: &TenantId, part: Part) -> bool {
        let mut queue = self.queue.borrow_mut();
        queue.is_empty() && self.has_allowance() || queue.try_pass(tenant, part)
    }

    /// Waits until a part may be written, or the tunnel is closed.
    pub(in crate::tunnel) async fn turn(&self, tenant: &TenantId, part: Part) {
        if self.is_closed.get() {
            return;
        }
        let (sender, turn) = oneshot::channel();
        self.queue.borrow_mut().push(tenant, part, (part.bytes, sender));
        self.changed.notify_one();
        // An error means that the tunnel is closed, which the write reports.
        let _ = turn.await;
    }

    /// Releases parts whenever there is room.
    pub(super) async fn run(self: &Rc<Self>, connection: &Connection) -> Infallible {
        loop {
            self.changed.notified().await;
            while !self.queue.borrow().is_empty() {
                self.allowance_bytes.set(allowance_bytes(&self.gauges, connection.min_rtt()));
                while self.has_allowance() && self.release_next() {}
                let unsent_bytes_max = self.allowance_bytes.get().saturating_sub(self.released_bytes.get());
                tokio::select! {
                    biased;
                    () = self.changed.notified() => {}
                    () = self.gauges.drained_below(unsent_bytes_max) => {}
                }
            }
        }
    }

    /// While it is paused, no part leaves the queue.
    pub(super) fn set_paused(&self, is_paused: bool) {
        self.is_paused.set(is_paused);
        self.changed.notify_one();
    }

    /// Ends all waits, now and in the future.
    pub(super) fn close(&self) {
        self.is_closed.set(true);
        self.queue.take();
    }

    /// Returns whether a part was waiting.
    fn release_next(self: &Rc<Self>) -> bool {
        let wake = |(bytes, sender): (u64, oneshot::Sender<Turn>)| {
            self.released_bytes.set(self.released_bytes.get() + bytes);
            sender.send(Turn { scheduler: Rc::clone(self), bytes }).is_ok()
        };
        self.queue.borrow_mut().pop(wake).is_some()
    }

    fn has_allowance(&self) -> bool {
        !self.is_paused.get()
            && self.gauges.unsent_bytes() + self.released_bytes.get() < self.allowance_bytes.get()
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let scheduler = &self.scheduler;
        scheduler.released_bytes.set(scheduler.released_bytes.get() - self.bytes);
        scheduler.changed.notify_one();
    }
}

/// Returns what a tunnel sends in [`ROOM_TIME`], and more than in its shortest burst.
fn allowance_bytes(gauges: &PathGauges, rtt_min: Duration) -> u64 {
    let rtt = rtt_min.clamp(PATH_RTT_MIN, ROOM_RTT_MAX);
    let bytes_min = ROOM_BYTES_MIN.max(ROOM_PACKETS_MIN * u64::from(gauges.packet_bytes()));
    (gauges.window_bytes().saturating_mul(ROOM_TIME.as_micros() as u64) / rtt.as_micros() as u64)
        .max(bytes_min)
}

/// Twice the time for which the library sends packets in one burst.
const ROOM_TIME: Duration = Duration::from_millis(4);
/// On longer paths, the room remains a share of the window that exceeds the error in the estimate of unsent data.
const ROOM_RTT_MAX: Duration = Duration::from_millis(200);
const ROOM_BYTES_MIN: u64 = 16 * 1024;
/// The library paces bursts of at least ten packets.
const ROOM_PACKETS_MIN: u64 = 11;
const PART_BYTES_MAX: u64 = 64 * 1024;
