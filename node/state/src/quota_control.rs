//! What the task that counts quotas shares with the rest of the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use graticule_gossip_core::NodeName;
use graticule_node_consensus::quota::{Call, Contact};
use graticule_node_routing::quota::Tally;
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::timeout;

/// Signals to the task that counts quotas, and its state.
#[derive(Debug)]
pub struct QuotaControl {
    used: mpsc::Sender<Arc<Tally>>,
    inquiries: mpsc::Sender<QuotaInquiry>,
    inbox: Mutex<Option<QuotaInbox>>,
    /// A request waits for a tally that it has passed to [`note_use`](Self::note_use).
    pub urgent: Notify,
    /// Waiting requests should look at their tallies again.
    pub news: Notify,
    /// The node has finished its last request.
    pub leaving: Notify,
    /// `None` before the first quota, and after the node has left.
    pub contact: watch::Sender<Option<Contact>>,
    pub is_store_failing: AtomicBool,
    /// The number of requests that have waited for an allowance.
    pub waits: AtomicU64,
}

/// The queues that the task reads.
#[derive(Debug)]
pub struct QuotaInbox {
    /// The tallies that requests have used. Each is queued at most once.
    pub used: mpsc::Receiver<Arc<Tally>>,
    pub inquiries: mpsc::Receiver<QuotaInquiry>,
}

/// A call of the admin API that reads or resets counts.
#[derive(Debug)]
pub struct QuotaInquiry {
    pub call: Call,
    pub reply: oneshot::Sender<Result<UsedAmounts, InquiryError>>,
}

/// Why counts cannot be read or reset now.
#[derive(Debug, thiserror::Error)]
pub enum InquiryError {
    #[error("too many calls about quotas are waiting")]
    QueueFull,
    #[error("this node is stopping")]
    Stopping,
    #[error(
        "the leader has not confirmed the reset, which may still take effect; `graticule voter list` shows whether \
         there is one"
    )]
    ResetUnconfirmed,
    #[error("`{0}` has not reset its share; try again")]
    ShareNotReset(NodeName),
}

/// What is used of each count of a call.
#[derive(Debug)]
pub struct UsedAmounts {
    pub amounts: Vec<u64>,
    /// Whether all nodes that have to answer have done so.
    pub is_complete: bool,
}

impl Default for QuotaControl {
    fn default() -> Self {
        let (used, used_receiver) = mpsc::channel(TALLIES_MAX);
        let (inquiries, inquiry_receiver) = mpsc::channel(INQUIRIES_MAX);
        Self {
            used,
            inquiries,
            inbox: Mutex::new(Some(QuotaInbox { used: used_receiver, inquiries: inquiry_receiver })),
            urgent: Notify::new(),
            news: Notify::new(),
            leaving: Notify::new(),
            contact: watch::Sender::new(None),
            is_store_failing: AtomicBool::new(false),
            waits: AtomicU64::new(0),
        }
    }
}

impl QuotaControl {
    /// How long a request waits for an allowance. A node that reaches no leader gives it an answer before that.
    pub const WAIT_MAX: Duration = Duration::from_secs(5);

    /// Returns the queues to the first caller.
    pub fn take_inbox(&self) -> Option<QuotaInbox> {
        self.inbox.lock().take()
    }

    /// Makes the task look at a tally within its next tick.
    pub fn note_use(&self, tally: &Arc<Tally>) {
        if tally.enqueue() && self.used.try_send(Arc::clone(tally)).is_err() {
            // The next request tries again.
            tally.dequeue();
        }
    }

    /// Reads or resets counts in the whole fleet.
    pub async fn inquire(&self, call: Call) -> Result<UsedAmounts, InquiryError> {
        let (reply, answer) = oneshot::channel();
        self.inquiries.try_send(QuotaInquiry { call, reply }).map_err(|_| InquiryError::QueueFull)?;
        answer.await.map_err(|_| InquiryError::Stopping)?
    }

    pub fn contact(&self) -> Contact {
        self.contact.borrow().unwrap_or_default()
    }

    pub fn is_store_failing(&self) -> bool {
        self.is_store_failing.load(Ordering::Relaxed)
    }

    /// Waits until the leader has answered, if the node is looking for it.
    pub async fn leader_found(&self) {
        self.until(|contact| !matches!(contact, Some(Contact::Sought | Contact::Lost))).await;
    }

    /// Returns all allowances, and waits until the disk and the log have the node's counts.
    pub async fn leave(&self) {
        self.leaving.notify_one();
        let _ = timeout(LEAVE_TIMEOUT, self.until(Option::is_none)).await;
    }

    async fn until(&self, holds: impl FnMut(&Option<Contact>) -> bool) {
        // The sender outlives the receiver, so this cannot fail.
        let _ = self.contact.subscribe().wait_for(holds).await;
    }
}

/// The queue grows only as it fills.
const TALLIES_MAX: usize = 1 << 20;
const INQUIRIES_MAX: usize = 64;
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);
