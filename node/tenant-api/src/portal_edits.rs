//! Publishes the edits of the portal as calls of the tenant API.
//!
//! An edit is derived from the latest document, and published on the condition that this is still the latest. So it never
//! overwrites what another node has changed, and what was checked in that document still holds: the life, the team and the limits.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::tenants::Rollout;
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{ApplicationEdit, ApplicationError, Edit, Operation};
use graticule_node_policy::policy::{Life, Policy, TenantId};
use graticule_node_reader::source::Source;
use tokio::time::Instant;

use super::call::Call;
use super::refusal::Refusal;
use super::resources::Latest;
use super::{rollouts, take_turn, writes};
use crate::AdminState;
use crate::problems::panicked;

/// An edit for one life of a tenant.
#[derive(Debug)]
pub(crate) struct PortalEdit {
    pub(crate) tenant: TenantId,
    pub(crate) life: Life,
    pub(crate) edit: ApplicationEdit,
}

/// A change that the history has, and that nodes may not serve yet.
#[derive(Debug)]
pub(crate) struct Published(Option<Rollout>);

/// Why an edit of the portal has not succeeded.
#[derive(Debug)]
pub(crate) enum PortalEditError {
    /// The tenant was removed, or the id has another life.
    TenantGone,
    NotManaged,
    /// The document has no room for more applications, requests or keys.
    DocumentFull,
    Application(ApplicationError),
    /// Other changes kept coming first, or there is no leader. Nothing was published.
    Busy,
    /// The change may still take effect.
    Unavailable,
    /// The tenant API has refused. Its reason is for the operator, and can quote the plan.
    Refused(String),
}

/// An edit of the tenant API, and the version of the document for which it was made.
struct Derived {
    edit: Edit,
    version: u64,
}

impl PortalEdit {
    /// Fails if the edit does not apply now.
    pub(crate) async fn check(
        self: &Arc<Self>,
        state: &AdminState,
        history: &HistoryHandle,
    ) -> Result<(), PortalEditError> {
        self.derive(state, history).await.map(drop)
    }

    pub(crate) async fn publish(
        self: &Arc<Self>,
        state: &AdminState,
        history: &HistoryHandle,
    ) -> Result<Published, PortalEditError> {
        let publisher = state.tenant_publisher.as_ref().ok_or_else(writes::no_signing_key)?;
        let _turn = take_turn(&publisher.portal_turns, &self.tenant).await;
        let deadline = Instant::now() + RETRY_TIME_MAX;
        while Instant::now() < deadline {
            let Some(Derived { edit, version }) = self.derive(state, history).await? else {
                return Ok(Published(None));
            };
            let now_s = state.shared.time.now_s(&*state.clock);
            let call = Call::of_portal(self.tenant.clone(), edit.target.clone(), version, now_s)?;
            match Box::pin(writes::publish(state, history, call, edit)).await {
                Err(refusal) if refusal.problem().status == PRECONDITION_FAILED => {}
                result => return Ok(Published(Some(result?))),
            }
        }
        Err(PortalEditError::Busy)
    }

    /// Waits until the live nodes serve a change, and returns the nodes that have not confirmed it.
    pub(crate) async fn confirm(
        &self,
        state: &AdminState,
        history: &HistoryHandle,
        published: Published,
    ) -> Result<Vec<String>, PortalEditError> {
        let Published(Some(rollout)) = published else { return Ok(Vec::new()) };
        let rollout = rollouts::follow(state, history, &self.tenant, rollout, true).await;
        rollouts::check_not_failed(&rollout)?;
        Ok(rollout
            .unconfirmed_nodes
            .iter()
            .flatten()
            .map(|unconfirmed| unconfirmed.node.to_string())
            .collect())
    }

    /// Refuses only by a copy of the history that the leader has confirmed, because this node may lack the last change.
    async fn derive(
        self: &Arc<Self>,
        state: &AdminState,
        history: &HistoryHandle,
    ) -> Result<Option<Derived>, PortalEditError> {
        if let Ok(derived) = self.derive_in_background(state, history.state()).await {
            return Ok(derived);
        }
        let confirmed = history.confirmed_state().await.map_err(|_| PortalEditError::Busy)?;
        self.derive_in_background(state, confirmed).await
    }

    async fn derive_in_background(
        self: &Arc<Self>,
        state: &AdminState,
        known: Arc<HistoryState>,
    ) -> Result<Option<Derived>, PortalEditError> {
        let own = Arc::clone(self);
        let policy = Arc::clone(&state.shared.snapshot().policy);
        let deriving = state.background.run(move || own.derive_from(&known, &policy));
        deriving.await.ok_or_else(|| Refusal::from(panicked()))?
    }

    fn derive_from(&self, known: &HistoryState, policy: &Policy) -> Result<Option<Derived>, PortalEditError> {
        let latest = Latest::of(&known.catalogue, &self.tenant);
        let document = latest.document()?.ok_or(PortalEditError::TenantGone)?;
        if !latest.is_managed() {
            return Err(PortalEditError::NotManaged);
        }
        if latest.continued_life(&self.tenant, policy).unwrap_or_default() != self.life {
            return Err(PortalEditError::TenantGone);
        }
        let edit = self.edit.for_document(&document).map_err(PortalEditError::Application)?;
        let grows = matches!(
            self.edit.operation,
            Operation::Create { .. } | Operation::Request { .. } | Operation::AddKey { .. }
        );
        if grows && latest.contents.as_ref().is_some_and(|text| text.len() > DOCUMENT_BYTES_MAX) {
            return Err(PortalEditError::DocumentFull);
        }
        Ok(edit.map(|edit| Derived { edit, version: latest.version }))
    }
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
