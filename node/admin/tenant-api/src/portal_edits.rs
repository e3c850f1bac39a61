//! Publishes the edits of the portal as calls of the tenant API.
//!
//! An edit is derived from the latest document, and published on the condition that this is still the latest. So it never
//! overwrites what another node has changed, and what was checked in that document still holds: the life, the team and the limits.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{Edit, Operation};
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_portal::backend::{PortalEdit, PortalEditError, Published};
use graticule_node_reader::source::Source;
use tokio::time::Instant;

use crate::call::Call;
use crate::refusal::Refusal;
use crate::resources::Latest;
use crate::{TenantApiState, rollouts, take_turn, writes};

/// An edit of the tenant API, and the version of the document for which it was made.
struct Derived {
    edit: Edit,
    version: u64,
}

/// Fails if the edit does not apply now.
pub(crate) async fn check(
    state: &TenantApiState,
    portal_edit: &Arc<PortalEdit>,
) -> Result<(), PortalEditError> {
    let history = state.history.as_ref().ok_or(PortalEditError::NotManaged)?;
    derive(portal_edit, state, history).await.map(drop)
}

pub(crate) async fn publish(
    state: &TenantApiState,
    portal_edit: &Arc<PortalEdit>,
) -> Result<Published, PortalEditError> {
    let history = state.history.as_ref().ok_or(PortalEditError::NotManaged)?;
    let publisher = state.publisher.as_ref().ok_or_else(writes::no_signing_key)?;
    let _turn = take_turn(&publisher.portal_turns, &portal_edit.tenant).await;
    let deadline = Instant::now() + RETRY_TIME_MAX;
    while Instant::now() < deadline {
        let Some(Derived { edit, version }) = derive(portal_edit, state, history).await? else {
            return Ok(Published(None));
        };
        let now_s = state.shared.time.now_s(&*state.world.clock);
        let call = Call::of_portal(portal_edit.tenant.clone(), edit.target.clone(), version, now_s)?;
        match Box::pin(writes::publish(state, history, call, edit)).await {
            Err(refusal) if refusal.problem().status == PRECONDITION_FAILED => {}
            result => return Ok(Published(Some(result?))),
        }
    }
    Err(PortalEditError::Busy)
}

/// Waits until the live nodes serve a change, and returns the nodes that have not confirmed it.
pub(crate) async fn confirm(
    state: &TenantApiState,
    tenant: &TenantId,
    published: Published,
) -> Result<Vec<String>, PortalEditError> {
    let history = state.history.as_ref().ok_or(PortalEditError::NotManaged)?;
    let Published(Some(rollout)) = published else { return Ok(Vec::new()) };
    let rollout = rollouts::follow(state, history, tenant, rollout, true).await;
    rollouts::check_not_failed(&rollout)?;
    Ok(rollout.unconfirmed_nodes.iter().flatten().map(|unconfirmed| unconfirmed.node.to_string()).collect())
}

/// Refuses only by a copy of the history that the leader has confirmed, because this node may lack the last change.
async fn derive(
    portal_edit: &Arc<PortalEdit>,
    state: &TenantApiState,
    history: &HistoryHandle,
) -> Result<Option<Derived>, PortalEditError> {
    if let Ok(derived) = derive_in_background(portal_edit, state, history.state()).await {
        return Ok(derived);
    }
    let confirmed = history.confirmed_state().await.map_err(|_| PortalEditError::Busy)?;
    derive_in_background(portal_edit, state, confirmed).await
}

async fn derive_in_background(
    portal_edit: &Arc<PortalEdit>,
    state: &TenantApiState,
    known: Arc<HistoryState>,
) -> Result<Option<Derived>, PortalEditError> {
    let own = Arc::clone(portal_edit);
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let deriving = state.background.run(move || derive_from(&own, &known, &policy));
    deriving.await.map_err(Refusal::from)?
}

fn derive_from(
    portal_edit: &PortalEdit,
    known: &HistoryState,
    policy: &Policy,
) -> Result<Option<Derived>, PortalEditError> {
    let latest = Latest::of(&known.catalogue, &portal_edit.tenant);
    let document = latest.document()?.ok_or(PortalEditError::TenantGone)?;
    if !latest.is_managed() {
        return Err(PortalEditError::NotManaged);
    }
    if latest.continued_life(&portal_edit.tenant, policy).unwrap_or_default() != portal_edit.life {
        return Err(PortalEditError::TenantGone);
    }
    let edit = portal_edit.edit.for_document(&document).map_err(PortalEditError::Application)?;
    let grows = matches!(
        portal_edit.edit.operation,
        Operation::Create { .. } | Operation::Request { .. } | Operation::AddKey { .. }
    );
    if grows && latest.contents.as_ref().is_some_and(|text| text.len() > DOCUMENT_BYTES_MAX) {
        return Err(PortalEditError::DocumentFull);
    }
    Ok(edit.map(|edit| Derived { edit, version: latest.version }))
}

impl From<Refusal> for PortalEditError {
    fn from(refusal: Refusal) -> Self {
        match refusal.problem() {
            problem if problem.status == SERVICE_UNAVAILABLE => Self::Unavailable,
            problem => Self::Refused(problem.detail.clone()),
        }
    }
}

const PRECONDITION_FAILED: u16 = 412;
const SERVICE_UNAVAILABLE: u16 = 503;
/// How long an edit is repeated while other nodes come first.
const RETRY_TIME_MAX: Duration = Duration::from_secs(20);
/// The rest of a document is reserved, so that developers cannot keep operators from changing their tenant.
const DOCUMENT_BYTES_MAX: usize = Source::BYTES_MAX / 4 * 3;
