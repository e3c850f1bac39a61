//! Feeds the body of a provider's response to the `ResponseReader` that parses it, one frame at a time. Little input is
//! parsed on the worker, and more on the node's threads for JSON.

use std::future::poll_fn;

use bytes::Bytes;
use graticule_node_base::Reason;
use graticule_node_models_core::{ApiError, ResponseReader};

use crate::pipeline::json_work::{JsonWork, is_short, poll_turn};

/// The result of parsing on another thread: the reader, which has to be put back, and the output that it has produced.
pub(super) struct Advanced {
    reader: ResponseReader,
    output: Vec<u8>,
    result: Result<(), ApiError>,
}

impl JsonWork {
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
