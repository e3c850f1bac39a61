//! The handlers that list the fleet's ACME accounts, and replace selected ones with new accounts.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use graticule_node_api::{AcmeAccountQuery, AcmeAccounts, Problem};
use graticule_node_control::problems::{ProblemKind, panicked};

use super::AdminState;
use super::domains::enabled;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn get(State(state): State<Arc<AdminState>>) -> Result<Json<AcmeAccounts>, AdminError> {
    Ok(Json(list(&state).await?))
}

pub(super) async fn post_renew(
    State(state): State<Arc<AdminState>>,
    Query(query): Query<AcmeAccountQuery>,
) -> Result<Json<AcmeAccounts>, AdminError> {
    let mut selected = list(&state).await?.accounts;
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
        return Err(ProblemKind::UnknownAccount.with(detail).into());
    }
    let count = selected.len();
    let selected =
        selected.into_iter().filter_map(|account| Some((account.region.parse().ok()?, account.directory)));
    let errors = enabled(&state)?.renew_accounts(selected.collect()).await;
    if !errors.is_empty() {
        let detail = format!("{} of {count} accounts were not replaced: {}", errors.len(), errors.join("; "));
        return Err(ProblemKind::AccountNotRenewed.with(detail).into());
    }
    tracing::info!(count, "replaced ACME accounts");
    Ok(Json(list(&state).await?))
}

async fn list(state: &AdminState) -> Result<AcmeAccounts, Problem> {
    enabled(state)?.accounts().await.ok_or_else(panicked)
}
