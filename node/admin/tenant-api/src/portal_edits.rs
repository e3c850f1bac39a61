//! Publishes the edits of the portal as calls of the tenant API.
//!
//! An edit is derived from the latest document, and published on the condition that this is still the latest. So it never
//! overwrites what another node has changed, and what was checked in that document still holds: the life, the team and the limits.
//! The history records the edit's idempotency key with it, so every node recognises a further copy of the same form.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::tenants::Rollout;
use graticule_node_consensus::history::{CallRecord, DocumentPath};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{Edit, Operation};
use graticule_node_policy::policy::{Policy, TenantId};
use graticule_node_portal::backend::{PortalEdit, PortalEditError, Published};
use graticule_node_reader::source::Source;
use tokio::time::Instant;

use crate::call::Call;
use crate::refusal::Refusal;
use crate::repetitions::Identity;
use crate::resources::Latest;
use crate::{TenantApiState, rollouts, take_turn, writes};

/// What an edit of the portal needs, by one state of the history.
enum Derived {
    /// An edit of the tenant API, and the version of the document for which it was made.
    Edit {
        edit: Edit,
        version: u64,
    },
    Done(Box<Published>),
}

/// Fails if the edit does not apply now. Returns `false` if a copy of its form has been published.
pub(crate) async fn check(
    state: &TenantApiState,
    portal_edit: &Arc<PortalEdit>,
) -> Result<bool, PortalEditError> {
    let history = state.history.as_ref().ok_or(PortalEditError::NotManaged)?;
    let derived = derive(portal_edit, state, history).await?;
    Ok(!matches!(derived, Derived::Done(published) if published.is_repeated))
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
        let (edit, version) = match derive(portal_edit, state, history).await? {
            Derived::Edit { edit, version } => (edit, version),
            Derived::Done(done) => return Ok(*done),
        };
        let now_s = state.shared.time.now_s(&*state.world.clock);
        let call = Call::of_portal(portal_edit.tenant.clone(), edit.target.clone(), version, now_s)?;
        let identity = Identity::of_form(&portal_edit.tenant, portal_edit.idempotency_key);
        match Box::pin(writes::publish_once(state, history, call, edit, identity)).await {
            // A copy of the form has come first, which the next round finds.
            Ok(None) => {}
            Err(refusal) if refusal.problem().status == PRECONDITION_FAILED => {}
            result => return Ok(Published { rollout: result?, is_repeated: false }),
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
    let Some(rollout) = published.rollout else { return Ok(Vec::new()) };
    let rollout = rollouts::follow(state, history, tenant, rollout, true).await;
    rollouts::check_not_failed(&rollout)?;
    Ok(rollout.unconfirmed_nodes.iter().flatten().map(|unconfirmed| unconfirmed.node.to_string()).collect())
}

/// Refuses only by a copy of the history that the leader has confirmed, because this node may lack the last change.
async fn derive(
    portal_edit: &Arc<PortalEdit>,
    state: &TenantApiState,
    history: &HistoryHandle,
) -> Result<Derived, PortalEditError> {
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
) -> Result<Derived, PortalEditError> {
    let own = Arc::clone(portal_edit);
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let now_s = state.world.clock.wall_s();
    let deriving = state.background.run(move || derive_from(&own, &known, &policy, now_s));
    deriving.await.map_err(Refusal::from)?
}

fn derive_from(
    portal_edit: &PortalEdit,
    known: &HistoryState,
    policy: &Policy,
    now_s: u64,
) -> Result<Derived, PortalEditError> {
    let latest = Latest::of(&known.catalogue, &portal_edit.tenant);
    let document = latest.document()?.ok_or(PortalEditError::TenantGone)?;
    if !latest.is_managed() {
        return Err(PortalEditError::NotManaged);
    }
    if latest.continued_life(&portal_edit.tenant, policy).unwrap_or_default() != portal_edit.life {
        return Err(PortalEditError::TenantGone);
    }
    let identity = Identity::of_form(&portal_edit.tenant, portal_edit.idempotency_key);
    if let Some(first) = identity.earlier(&known.catalogue, now_s)? {
        return repeat(portal_edit, known, &first, now_s);
    }
    let edit = portal_edit.edit.for_document(&document).map_err(PortalEditError::Application)?;
    let grows = matches!(
        portal_edit.edit.operation,
        Operation::Create { .. } | Operation::Request { .. } | Operation::AddKey { .. }
    );
    if grows && latest.contents.as_ref().is_some_and(|text| text.len() > DOCUMENT_BYTES_MAX) {
        return Err(PortalEditError::DocumentFull);
    }
    Ok(match edit {
        Some(edit) => Derived::Edit { edit, version: latest.version },
        None => Derived::Done(Box::new(Published { rollout: None, is_repeated: false })),
    })
}

/// Returns the change of the `first` copy of a form. A later copy shows the same key, so that key must still work.
fn repeat(
    portal_edit: &PortalEdit,
    known: &HistoryState,
    first: &CallRecord,
    now_s: u64,
) -> Result<Derived, PortalEditError> {
    let revoked = known.catalogue.revoked_keys(&DocumentPath::tenant(&portal_edit.tenant));
    let is_revoked = matches!(&portal_edit.edit.operation, Operation::AddKey { digest, .. } if revoked.contains(&digest.fingerprint()));
    if is_revoked || now_s.saturating_sub(first.accepted_ms / 1_000) > REPETITION_AGE_S_MAX {
        return Err(PortalEditError::Outdated);
    }
    let found = first.change.and_then(|change| rollouts::find(known, &portal_edit.tenant, change));
    let rollout =
        found.unwrap_or(Rollout { change: first.change, version: first.version, ..Rollout::default() });
    Ok(Derived::Done(Box::new(Published { rollout: Some(rollout), is_repeated: true })))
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
/// How long a copy of a form gets the result of the first, which can be a key. It outlasts the slowest response.
const REPETITION_AGE_S_MAX: u64 = 120;
/// The rest of a document is reserved, so that developers cannot keep operators from changing their tenant.
const DOCUMENT_BYTES_MAX: usize = Source::BYTES_MAX / 4 * 3;
