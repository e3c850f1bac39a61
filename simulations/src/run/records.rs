//! Checks access logs: each line is read when it is written, and must be in a region where the tenant
//! allows it.

use std::rc::Rc;
use std::time::Duration;

use serde::Deserialize;
use tokio::time::sleep;

use super::recorder::InvariantViolation;
use super::{RunContext, clients, invariants};
use crate::credentials;
use crate::fleet::TenantPlan;
use crate::scenario::Load;

/// The fields of a line that identify its request.
#[derive(Debug, Default, Deserialize)]
struct Line {
    tenant: Option<String>,
    trace_id: Option<String>,
}

/// Checks all access logs until the task is dropped.
pub(super) async fn watch(stage: Rc<RunContext>) {
    loop {
        sleep(stage.look_interval(LOOK_INTERVAL)).await;
        read(&stage);
    }
}

/// Checks the new lines of all access logs.
pub(super) fn read(stage: &RunContext) {
    for node in stage.scenario.fleet.node_names() {
        let written = stage.driver.take_access_log(&node);
        for line in String::from_utf8_lossy(&written).lines() {
            judge(stage, &node, line);
        }
    }
}

fn judge(stage: &RunContext, node: &str, text: &str) {
    stage.count_check();
    let violation = |invariant, what| {
        stage.recorder.violation(InvariantViolation { invariant, node: Some(node.to_owned()), what });
    };
    if credentials::is_revealed_in(text) {
        violation("credentials-are-not-logged", format!("access log line contains a credential: {text}"));
    }
    let Ok(line) = serde_json::from_str::<Line>(text) else {
        return violation("logs-are-readable", format!("access log line is not a JSON object: {text}"));
    };
    let Some(region) = stage.scenario.fleet.region_of(node) else { return };
    let mut loads =
        stage.scenario.loads.iter().enumerate().filter(|(at, load)| is_of(stage, (*at, load), (&line, text)));
    let mut of_somebody = false;
    let traced = traced(stage, &line);
    let number = traced.map(|(_, number)| number);
    if let (Some((of, _)), Some(tenant)) = (traced, &line.tenant)
        && stage.scenario.loads[of].tenant != *tenant
    {
        violation("recorded-in-place", format!("access log line has the wrong tenant: {text}"));
    }
    let allowed = loads.any(|(at, _)| {
        of_somebody = true;
        let places = invariants::recording_places(stage, node, (at, number));
        places.iter().any(|places| places.contains(&region.name))
    });
    if of_somebody && !allowed {
        let what =
            format!("access log line is not allowed in {} by any document of the node: {text}", region.name);
        violation("recorded-in-place", what);
    }
}

/// Returns load and number of the request that a line belongs to, if its trace ID identifies one.
fn traced(stage: &RunContext, line: &Line) -> Option<(usize, u64)> {
    let traced = line.trace_id.as_deref().and_then(clients::traced);
    traced.filter(|(load, number)| stage.sent(*load, *number).is_some())
}

/// Returns whether a line can belong to a load's request, by its trace ID or else by any mention of the
/// tenant.
fn is_of(stage: &RunContext, (position, load): (usize, &Load), (line, text): (&Line, &str)) -> bool {
    if let Some((of, _)) = traced(stage, line) {
        return of == position;
    }
    let host = stage.scenario.fleet.tenant(&load.tenant).map(TenantPlan::host);
    line.tenant.as_ref() == Some(&load.tenant) || host.is_some_and(|host| text.contains(&host))
}

const LOOK_INTERVAL: Duration = Duration::from_millis(100);
