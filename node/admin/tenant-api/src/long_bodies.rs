//! Reads bodies of many megabytes in steps, so that the control runtime is not held up.

use std::time::Duration;

use axum::body::{Body, Bytes};
use graticule_node_api::Problem;
use graticule_node_control::problems::ProblemKind;
use http_body::Body as _;
use http_body_util::BodyExt;
use tokio::time::timeout;

/// Returns a whole body. `bytes_max` is a multiple of 1 MiB.
pub async fn read(mut body: Body, bytes_max: usize) -> Result<Bytes, Problem> {
    let late = || {
        let detail = format!("the body has not arrived within {} s", TIME_MAX.as_secs());
        ProblemKind::SlowBody.with(detail)
    };
    if let Some(whole) = timeout(TIME_MAX, collect(&mut body, bytes_max)).await.map_err(|_| late())? {
        return Ok(whole);
    }
    // Many clients read the response only after they have sent everything.
    let discarding = async {
        while let Some(Ok(_)) = body.frame().await {
            tokio::task::yield_now().await;
        }
    };
    let _ = timeout(DISCARD_TIME_MAX, discarding).await;
    let detail = format!("expected a complete body of at most {} MiB", bytes_max >> 20);
    Err(ProblemKind::LargeBody.with(detail))
}

async fn collect(body: &mut Body, bytes_max: usize) -> Option<Bytes> {
    let announced = usize::try_from(body.size_hint().lower()).ok().filter(|bytes| *bytes <= bytes_max)?;
    let mut whole = Vec::with_capacity(announced);
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.ok()?.into_data() else { continue };
        if whole.len() + data.len() > bytes_max {
            return None;
        }
        whole.extend_from_slice(&data);
        tokio::task::yield_now().await;
    }
    Some(whole.into())
}

const TIME_MAX: Duration = Duration::from_mins(2);
const DISCARD_TIME_MAX: Duration = Duration::from_secs(2);
