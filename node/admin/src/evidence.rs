//! The handlers for evidence of residency.

use std::sync::Arc;

use axum::extract::State;
use axum::response::Response;
use graticule_node_api::Problem;

use super::{AdminState, problem, problems};

pub(super) async fn get(State(state): State<Arc<AdminState>>) -> Response {
    problems::problem(disabled(&state))
}

pub(super) fn disabled(state: &AdminState) -> Problem {
    let detail = format!(
        "`{}` does not record evidence; add `[evidence]` to its node.toml and restart it",
        state.node
    );
    problem(409, "no-evidence", "No evidence", detail)
}
