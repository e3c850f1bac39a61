//! Decides where JSON is parsed and written: on the worker if it is short, and otherwise on the node's threads for it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use graticule_node_base::Reason;
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::task::poll_slice;
use graticule_node_state::NodeState;

/// Runs the JSON jobs of one request. All work whose duration depends on the length of a body must go through it, so that
/// none blocks the worker.
#[derive(Clone)]
pub(super) struct JsonWork {
    pub(super) shared: Arc<NodeState>,
    pub(super) tenant: TenantId,
}

impl JsonWork {
    /// Runs a job that reads or writes `bytes` of JSON.
    pub(super) async fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Reason> {
        if is_short(bytes) {
            poll_fn(|cx| poll_turn(cx, bytes)).await;
            return Ok(job());
        }
        self.run_elsewhere(job).await
    }

    /// Runs a job that is long, or may be.
    pub(super) async fn run_elsewhere<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Reason> {
        self.shared.models.json_threads.run(&self.tenant, job).await.ok_or(Reason::Overloaded)
    }
}

/// Returns whether a worker may handle this much JSON itself.
pub(super) fn is_short(bytes: usize) -> bool {
    bytes <= SHORT_BYTES_MAX
}

/// Is ready if the task may handle short JSON now. One that has done enough lets the others run first.
pub(super) fn poll_turn(cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
    poll_slice(cx, bytes, SHORT_BYTES_MAX)
}

/// One poll handles less than twice as much, which leaves 150 ns for each byte in 10 ms.
const SHORT_BYTES_MAX: usize = 32 << 10;
