//! Decides where JSON is parsed and written: on the worker if it is short, and otherwise on the node's threads for it.

use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_models_core::{ApiError, ResponseReader};
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::task::poll_slice;
use graticule_node_state::NodeState;

/// All work of one request whose duration depends on the length of a body passes here.
#[derive(Clone)]
pub(in crate::pipeline) struct JsonWork {
    pub(in crate::pipeline) shared: Arc<NodeState>,
    pub(in crate::pipeline) tenant: TenantId,
}

/// A reader that has had a frame or the end of its body on another thread.
pub(super) struct Advanced {
    reader: ResponseReader,
    output: Vec<u8>,
    result: Result<(), ApiError>,
}

impl JsonWork {
    /// Runs a job that reads or writes `bytes` of JSON.
    pub(in crate::pipeline) async fn run<T: Send + 'static>(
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
    pub(in crate::pipeline) async fn run_elsewhere<T: Send + 'static>(
        &self,
        job: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Reason> {
        self.shared.models.json_threads.run(&self.tenant, job).await.ok_or(Reason::Overloaded)
    }

    /// Gives `reader` the next frame of its body, or the end for `None`.
    pub(super) async fn advance(
        &self,
        reader: &mut ResponseReader,
        next: Option<Bytes>,
        output: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let bytes = reader.parsed_bytes(next.as_deref());
        if is_short(bytes) {
            poll_fn(|cx| poll_turn(cx, bytes)).await;
            return advance_here(reader, next.as_deref(), output);
        }
        let advanced = self.clone().advance_elsewhere(reader.detach(), next).await;
        Advanced::apply(advanced, reader, output)
    }

    pub(super) async fn advance_elsewhere(
        self,
        mut reader: ResponseReader,
        next: Option<Bytes>,
    ) -> Option<Advanced> {
        let job = move || {
            let mut output = Vec::new();
            let result = advance_here(&mut reader, next.as_deref(), &mut output);
            Advanced { reader, output, result }
        };
        self.shared.models.json_threads.run(&self.tenant, job).await
    }
}

impl Advanced {
    /// Puts the reader back in the place of its `stand_in`. `output` must be empty.
    pub(super) fn apply(
        advanced: Option<Self>,
        stand_in: &mut ResponseReader,
        output: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        debug_assert!(output.is_empty());
        let Some(advanced) = advanced else {
            stand_in.fail(output);
            return Err(ApiError::from_reason(Reason::Overloaded));
        };
        *stand_in = advanced.reader;
        *output = advanced.output;
        advanced.result
    }
}

/// Returns whether a worker may handle this much JSON itself.
pub(in crate::pipeline) fn is_short(bytes: usize) -> bool {
    bytes <= SHORT_BYTES_MAX
}

/// Is ready if the task may handle short JSON now. One that has done enough lets the others run first.
pub(in crate::pipeline) fn poll_turn(cx: &mut Context<'_>, bytes: usize) -> Poll<()> {
    poll_slice(cx, bytes, SHORT_BYTES_MAX)
}

pub(super) fn advance_here(
    reader: &mut ResponseReader,
    next: Option<&[u8]>,
    output: &mut Vec<u8>,
) -> Result<(), ApiError> {
    match next {
        Some(bytes) => reader.push(bytes, output),
        None => reader.finish(output),
    }
}

/// One poll handles less than twice as much, which leaves 150 ns for each byte in 10 ms.
const SHORT_BYTES_MAX: usize = 32 << 10;
