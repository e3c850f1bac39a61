//! Shows the rollout of a change of one tenant, and waits for its end.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::{Rollout, RolloutState};
use graticule_node_consensus::history::{ChangeState, ChangedDocument, DocumentPath};
use graticule_node_control::feeds;
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::snapshots::unconfirmed_archive;
use graticule_node_policy::policy::TenantId;
use tokio::time::{sleep, timeout};

use crate::call::Call;
use crate::refusal::Refusal;
use crate::resources::Latest;
use crate::{TenantApiState, requirement, serving};

/// Responds with the rollout of the change in the path.
pub(super) async fn respond(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: &Call,
) -> Result<Response, Refusal> {
    let tenant = call.tenant()?;
    let change = call.change.unwrap_or_default();
    if history.state().catalogue.index() < change {
        history.confirmed_state().await?;
    }
    let rollout = find(&history.state(), tenant, change).ok_or_else(|| {
        let detail = format!(
            "`{tenant}` has no change {change}; one that has failed is forgotten after 1,000 later changes"
        );
        Refusal::new(ProblemKind::UnknownChange, detail)
    })?;
    let mut rollout = follow(state, history, tenant, rollout, call.options.wait).await;
    await_feeds(state, tenant, &mut rollout).await;
    if call.options.require_all {
        check_not_failed(&rollout)?;
    }
    let response = Json(&rollout).into_response();
    let unconfirmed =
        rollout.unconfirmed_nodes.map(|nodes| requirement::with_left(nodes, &rollout.left_nodes));
    Ok(call.options.conclude(unconfirmed, response).await)
}

/// Fails for a change that was rolled back or halted.
pub(super) fn check_not_failed(rollout: &Rollout) -> Result<(), Refusal> {
    if !matches!(rollout.state, RolloutState::RolledBack | RolloutState::Halted) {
        return Ok(());
    }
    let detail =
        format!("the change has not reached all nodes: {}", rollout.reason.as_deref().unwrap_or_default());
    Err(Refusal::new(ProblemKind::RolloutFailed, detail))
}

/// Returns a rollout with the nodes that have not confirmed it, after its end if `waits`. For an active change, it waits
/// until all live nodes serve it.
pub(super) async fn follow(
    state: &TenantApiState,
    history: &HistoryHandle,
    tenant: &TenantId,
    mut rollout: Rollout,
    waits: bool,
) -> Rollout {
    if let Some(change) = rollout.change.filter(|_| waits && rollout.state == RolloutState::Rolling) {
        until_ended(history, change, WAIT_MAX).await;
        let known = history.state();
        if let Some(later) = find(&known, tenant, change) {
            rollout = Rollout { warnings: rollout.warnings, ..later };
        } else if known.catalogue.index() >= change {
            let is_mixed = Latest::of(&known.catalogue, tenant).is_mixed;
            rollout.state = if is_mixed { RolloutState::Halted } else { RolloutState::RolledBack };
            rollout.reason =
                Some("later changes have displaced the reason; see the log of the leader".to_owned());
        }
    }
    rollout.unconfirmed_nodes = match rollout.state {
        // No node has ever had the tenant.
        RolloutState::Active if rollout.version == 0 => Some(Vec::new()),
        RolloutState::Active => {
            let serving = serving::until_served(state, tenant, rollout.version).await;
            rollout.pending_nodes = serving.pending_nodes;
            rollout.warnings.extend(serving.warning);
            rollout.left_nodes = state.peers.left_nodes();
            Some(serving.unconfirmed_nodes)
        }
        RolloutState::Rolling => Some(state.peers.during_rollout()),
        RolloutState::RolledBack | RolloutState::Halted => None,
    };
    rollout.unconfirmed_archive =
        unconfirmed_archive(&state.peers, history, rollout.change.unwrap_or(0)).await;
    rollout
}

/// Waits until the nodes that serve an active change have the lists of the tenant's feeds. Any others do not enforce it.
pub(super) async fn await_feeds(state: &TenantApiState, tenant: &TenantId, rollout: &mut Rollout) {
    let (RolloutState::Active, Some(unconfirmed)) = (&rollout.state, &mut rollout.unconfirmed_nodes) else {
        return;
    };
    let names: BTreeSet<_> = {
        let snapshot = state.shared.snapshot();
        let served = snapshot.policy.tenant_by_id(tenant).and_then(|at| snapshot.policy.tenant(at));
        served.into_iter().flat_map(|served| served.feeds()).cloned().collect()
    };
    let lacking = feeds::nodes_without(&state.peers, &names, unconfirmed).await;
    rollout.unenforced = !lacking.is_empty();
    unconfirmed.extend(lacking);
}

/// Waits until a change is no longer being rolled out, or for `time`.
pub(super) async fn until_ended(history: &HistoryHandle, change: u64, time: Duration) {
    let has_ended = |known: &HistoryState| {
        let record = known.catalogue.change_at(change);
        known.catalogue.index() >= change && record.is_none_or(|record| !record.state.is_rolling())
    };
    until(history, has_ended, time, END_POLL_INTERVAL).await;
}

/// Waits until this node has applied an entry, so that the caller reads what it has written.
pub(super) async fn until_applied(history: &HistoryHandle, index: u64) {
    until(history, |known| known.catalogue.index() >= index, APPLY_TIME_MAX, APPLY_POLL_INTERVAL).await;
}

async fn until(
    history: &HistoryHandle,
    holds: impl Fn(&HistoryState) -> bool,
    time: Duration,
    interval: Duration,
) {
    let polling = async {
        while !holds(&history.state()) {
            sleep(interval).await;
        }
    };
    let _ = timeout(time, polling).await;
}

pub(super) fn find(history: &HistoryState, tenant: &TenantId, change: u64) -> Option<Rollout> {
    let path = DocumentPath::tenant(tenant);
    // A change is forgotten as soon as its rollout ends, if enough others have been published meanwhile.
    let Some(record) = history.catalogue.change_at(change) else {
        let version = history.catalogue.version_from(change, &path)?;
        return Some(Rollout {
            change: Some(change),
            version,
            state: RolloutState::Active,
            ..Rollout::default()
        });
    };
    let is_own = |document: &ChangedDocument| {
        document.path == path || document.path.uploader().as_ref() == Some(tenant)
    };
    let (state, reason) = match &record.state {
        ChangeState::Rolling { .. } => (RolloutState::Rolling, None),
        ChangeState::Active => (RolloutState::Active, record.failures.as_ref()),
        ChangeState::RolledBack { reason } => (RolloutState::RolledBack, Some(reason)),
        ChangeState::Halted { reason, .. } => (RolloutState::Halted, Some(reason)),
    };
    Some(Rollout {
        change: Some(change),
        version: record.documents.iter().find(|document| document.path == path)?.version,
        state,
        // The reason for a change of several documents can quote the others.
        reason: if record.documents.iter().all(is_own) { reason.cloned() } else { None },
        nodes: record.state.nodes().iter().map(ToString::to_string).collect(),
        ..Rollout::default()
    })
}

/// A rollout without complaints takes about 25 s by default, and 55 s with the longest `history.stage_time`.
pub(super) const WAIT_MAX: Duration = Duration::from_mins(1);
const END_POLL_INTERVAL: Duration = Duration::from_millis(100);
const APPLY_TIME_MAX: Duration = Duration::from_secs(5);
const APPLY_POLL_INTERVAL: Duration = Duration::from_millis(5);
