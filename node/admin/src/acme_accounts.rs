//! Lists the accounts at CAs, and has them replaced.

use std::sync::Arc;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::{AcmeAccountQuery, AcmeAccounts, Problem};
use graticule_node_control::problems::{ProblemKind, panicked};

use super::AdminState;
use super::domains::enabled;
use super::problems::{self, by_a_page, parameters};

pub(super) async fn get(State(state): State<Arc<AdminState>>) -> Response {
    list(&state).await.map_or_else(problems::problem, |accounts| Json(accounts).into_response())
}

pub(super) async fn post_renew(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<AcmeAccountQuery>, QueryRejection>,
) -> Response {
    if headers.contains_key(header::ORIGIN) {
        return problems::problem(by_a_page());
    }
    let renewing = async { renew(&state, parameters(query)?).await };
    renewing.await.map_or_else(problems::problem, |accounts| Json(accounts).into_response())
}

async fn list(state: &AdminState) -> Result<AcmeAccounts, Problem> {
    enabled(state)?.accounts().await.ok_or_else(panicked)
}

async fn renew(state: &AdminState, query: AcmeAccountQuery) -> Result<AcmeAccounts, Problem> {
    let mut selected = list(state).await?.accounts;
    selected.retain(|account| {
        account.state != "unused"
            && query.region.as_ref().is_none_or(|region| *region == account.region)
            && query.directory.as_ref().is_none_or(|directory| *directory == account.directory)
    });
    // A key that works once must not be spent on a region that does without an account.
    if selected.iter().any(|account| account.state == "valid") {
        selected.retain(|account| account.state == "valid");
    }
    if selected.is_empty() {
        let detail = "no account in use matches; `graticule domains accounts` lists them";
        return Err(ProblemKind::UnknownAccount.with(detail));
    }
    let count = selected.len();
    let selected =
        selected.into_iter().filter_map(|account| Some((account.region.parse().ok()?, account.directory)));
    let errors = enabled(state)?.renew_accounts(selected.collect()).await;
    if !errors.is_empty() {
        let detail = format!("{} of {count} accounts were not replaced: {}", errors.len(), errors.join("; "));
        return Err(ProblemKind::AccountNotRenewed.with(detail));
    }
    tracing::info!(count, "replaced ACME accounts");
    list(state).await
}
