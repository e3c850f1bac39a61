//! Publishes the change of a call exactly once, also while the leader changes or others change the same tenant.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::{FieldError, Removal, Rollout, RolloutState, TenantRoute};
use graticule_node_consensus::history::{
    CallRecord, Change, DocumentPath, KeptText, SubmitError, permits_less,
};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_control::problems::ProblemKind;
use graticule_node_control::tokens::new_api_key;
use graticule_node_editing::{Action, Edit, Object, Target, entity_tag};
use graticule_node_policy::document::{Canonical, DocumentFormat};
use graticule_node_policy::policy::{Digest, TenantId};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::call::{Call, EXPECTED_NAME, is_name, no_randomness};
use crate::draft::{Draft, DraftKind, Proposal, conflict};
use crate::refusal::Refusal;
use crate::repetitions::{Identity, mark_as_replayed};
use crate::resources::{Shown, failed_change};
use crate::texts::kept_texts;
use crate::{TenantApiState, TenantPublisher, domains, owners, requirement, rollouts};

/// Applies an action to the target of a call.
pub(super) async fn change(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    action: Action,
) -> Result<Response, Refusal> {
    let identity = match &action {
        Action::Put(body) | Action::Create(body) | Action::Patch(body) => {
            identity(state, &call, body).await?
        }
        Action::Delete => identity(state, &call, &Object::new()).await?,
    };
    let edit = Edit { target: call.target.clone(), action };
    Write::new(state, history, call, edit, identity)?.respond(None).await
}

/// Applies a patch that stands for a `DELETE`. The node chooses it, so it does not count for `Idempotency-Key`.
pub(super) async fn remove_by_patch(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    patch: Object,
) -> Result<Response, Refusal> {
    let identity = identity(state, &call, &Object::new()).await?;
    let edit = Edit { target: call.target.clone(), action: Action::Patch(patch) };
    Write::new(state, history, call, edit, identity)?.respond(None).await
}

/// Publishes an edit, and returns without waiting for the nodes.
pub(super) async fn publish(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    edit: Edit,
) -> Result<Rollout, Refusal> {
    let tenant = call.tenant()?.clone();
    let outcome = Write::new(state, history, call, edit, None)?.publish_after_rollouts().await?;
    Ok(outcome.rollout(&history.state(), &tenant, false))
}

/// Like [`publish`], but returns `None` if an earlier call has had this `identity`.
pub(super) async fn publish_once(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    edit: Edit,
    identity: Identity,
) -> Result<Option<Rollout>, Refusal> {
    let tenant = call.tenant()?.clone();
    let outcome = Write::new(state, history, call, edit, Some(identity))?.publish_after_rollouts().await?;
    let is_repeated = matches!(outcome.draft.kind, DraftKind::Repeated(_));
    Ok((!is_repeated).then(|| outcome.rollout(&history.state(), &tenant, false)))
}

/// Generates a key for the consumer of a call. `new` has its name and expiry.
pub(super) async fn create_key(
    state: &TenantApiState,
    history: &HistoryHandle,
    call: Call,
    mut new: Object,
) -> Result<Response, Refusal> {
    let invalid = |pointer: &str, detail: &str| Refusal::at(ProblemKind::InvalidDocument, pointer, detail);
    let Target::Consumer(consumer) = call.target.clone() else {
        return Err(Refusal::parameter("consumer", EXPECTED_NAME));
    };
    let identity = identity(state, &call, &new).await?;
    let secret = new_api_key().map_err(|_| no_randomness())?;
    let digest = Digest::of(&secret).to_string();
    let name = match new.get("name") {
        None | Some(Value::Null) => digest.chars().take(GENERATED_NAME_DIGITS).collect(),
        Some(Value::String(name)) if is_name(name) => name.clone(),
        Some(_) => return Err(invalid("/name", EXPECTED_NAME)),
    };
    if new.insert("digest".to_owned(), digest.into()).is_some() {
        return Err(invalid("/digest", "POST generates the key; add a key of your own with PUT"));
    }
    let edit = Edit { target: Target::Key { consumer, name }, action: Action::Create(new) };
    let secret = (!call.options.dry_run).then_some(secret);
    Write::new(state, history, call, edit, identity)?.respond(secret).await
}

/// Returns the identity of a call with an `Idempotency-Key`. The layout of its body does not count.
async fn identity(state: &TenantApiState, call: &Call, body: &Object) -> Result<Option<Identity>, Refusal> {
    if call.idempotency_key.is_none() {
        return Ok(None);
    }
    let call = call.clone();
    let body = Value::Object(body.clone());
    let hashing = move || {
        let request = Canonical::default().text(&body.to_string());
        let uploaded = call.upload.iter().map(|upload| upload.digest());
        Identity::of(&call, || uploaded.fold(request, |request, digest| request.bytes(&digest.0)))
    };
    Ok(state.background.run(hashing).await?)
}

/// A call that changes a tenant.
struct Write<'w> {
    state: &'w TenantApiState,
    history: &'w HistoryHandle,
    publisher: &'w TenantPublisher,
    call: Arc<Call>,
    edit: Arc<Edit>,
    identity: Option<Identity>,
    /// Whether it has published revocations or a suspension ahead of the rest.
    has_restricted: bool,
}

/// A draft with the index of its entry, if it was published.
struct Outcome {
    draft: Draft,
    index: Option<u64>,
}

/// An attempt that the leader has rejected, or has not responded to.
struct Failed {
    draft: Draft,
    change: Change,
    error: SubmitError,
}

impl<'w> Write<'w> {
    fn new(
        state: &'w TenantApiState,
        history: &'w HistoryHandle,
        call: Call,
        edit: Edit,
        identity: Option<Identity>,
    ) -> Result<Self, Refusal> {
        let publisher = state.publisher.as_ref().ok_or_else(no_signing_key)?;
        if history.state().catalogue.index() == 0 {
            let detail = "the fleet has no history yet; begin one with `graticule history init DIR`";
            return Err(Refusal::new(ProblemKind::NoHistory, detail));
        }
        Ok(Self {
            state,
            history,
            publisher,
            call: Arc::new(call),
            edit: Arc::new(edit),
            identity,
            has_restricted: false,
        })
    }

    /// Publishes the change, and waits for the nodes. `secret` is the key that the call has generated.
    async fn respond(mut self, secret: Option<String>) -> Result<Response, Refusal> {
        let call = Arc::clone(&self.call);
        let tenant = call.tenant()?;
        let options = &call.options;
        let has_files = self.has_secret_files(tenant);
        let outcome = self.publish_after_rollouts().await?;
        let mut rollout = outcome.rollout(&self.history.state(), tenant, options.dry_run);
        let is_repeated = matches!(outcome.draft.kind, DraftKind::Repeated(_));
        self.remember(&outcome, &rollout).await?;
        if has_files && self.edit.target == Target::Tenant && outcome.draft.result.is_none() {
            rollout.warnings.push(remaining_files(tenant));
        }
        if !options.dry_run {
            rollout = rollouts::follow(self.state, self.history, tenant, rollout, options.wait).await;
            if self.edit.target == Target::Tenant {
                rollouts::await_feeds(self.state, tenant, &mut rollout).await;
            }
        }
        if !options.dry_run && matches!(call.route, TenantRoute::EraseTexts | TenantRoute::ErasePredecessors)
        {
            Box::pin(super::erasure::follow(self.state, self.history, tenant, &mut rollout)).await;
        } else if rollout.state == RolloutState::Active
            && rollout.unconfirmed_nodes.as_ref().is_some_and(|nodes| !nodes.is_empty())
        {
            rollout.unenforced |= self.may_permit_less(&outcome.draft).await;
        }
        rollouts::check_not_failed(&rollout)?;
        let unconfirmed =
            rollout.unconfirmed_nodes.clone().map(|nodes| requirement::with_left(nodes, &rollout.left_nodes));
        let Draft { existed, result, life, change, latest, .. } = outcome.draft;
        // The key of the first call is stored nowhere, and that of this one was never added.
        let lacks_secret = is_repeated && secret.is_some();
        let secret = if is_repeated { None } else { secret };
        let is_removal =
            matches!(call.route, TenantRoute::DeletePortalSessions | TenantRoute::ErasePredecessors);
        let result = if is_removal { None } else { result };
        let status = match &result {
            _ if !rollout.has_ended() || rollout.unenforced => StatusCode::ACCEPTED,
            Some(_) if !existed && !options.dry_run && !lacks_secret => StatusCode::CREATED,
            _ => StatusCode::OK,
        };
        let location = if status == StatusCode::ACCEPTED { rollout.change } else { None };
        let location =
            location.map(|change| [(header::LOCATION, format!("/v1/tenants/{tenant}/changes/{change}"))]);
        let body = match result {
            None => {
                let has_report = existed
                    && call.route == TenantRoute::DeleteTenant
                    && self.state.evidence.recorder().is_ok();
                let final_report = has_report.then(|| format!("/v1/tenants/{tenant}/evidence"));
                Json(Removal { existed, rollout, final_report }).into_response()
            }
            Some(_) if matches!(self.edit.target, Target::Domain { .. }) => {
                domains::added(self.state, self.history, &self.call, change.as_ref(), rollout).await?
            }
            Some(found) => {
                let version = change.as_ref().map_or(latest.version, latest_version);
                let shown = Shown {
                    tenant: tenant.clone(),
                    life: life.unwrap_or_default(),
                    version,
                    is_managed: true,
                    is_foreign: self.edit.target == Target::Tenant
                        && !owners::shows(&self.call.caller, &found),
                    rollout: Some(rollout),
                    failed_change: failed_change(&self.history.state().catalogue, tenant),
                };
                let target = self.edit.target.clone();
                let encode = move || shown.respond(&target, found, secret);
                self.state.background.run(encode).await?
            }
        };
        let response = (status, location, [(header::CACHE_CONTROL, "no-store")], body).into_response();
        let mut response = options.conclude(unconfirmed, response).await;
        if is_repeated {
            mark_as_replayed(&mut response);
        }
        Ok(response)
    }

    /// Returns whether a node without the result of the call may permit what that forbids.
    async fn may_permit_less(&self, draft: &Draft) -> bool {
        if self.has_restricted || self.edit.action == Action::Delete {
            return true;
        }
        // A call that changes nothing may repeat a restriction, unless the tenant has never changed.
        let Some(change) = &draft.change else { return draft.existed && draft.latest.version > 1 };
        let catalogue = Arc::clone(&self.history.state().catalogue);
        let revisions = change.main_revisions().to_vec();
        self.state.background.run(move || permits_less(&catalogue, &revisions)).await.unwrap_or(true)
    }

    /// Records the `Idempotency-Key` of a call that has published nothing, or the same text as another call. Repeated
    /// later, it could undo a change.
    async fn remember(&self, outcome: &Outcome, rollout: &Rollout) -> Result<(), Refusal> {
        let Some(identity) = &self.identity else { return Ok(()) };
        let Draft { existed, kind, .. } = &outcome.draft;
        let result = CallRecord {
            change: rollout.change,
            version: rollout.version,
            existed: *existed,
            ..CallRecord::default()
        };
        let is_recorded =
            matches!(kind, DraftKind::Repeated(_)) || matches!(self.edit.action, Action::Create(_));
        if is_recorded || identity.remember(self.state, result).await {
            return Ok(());
        }
        Err(Refusal::unavailable("the leader has not recorded the `Idempotency-Key`"))
    }

    /// Returns whether nodes have secret files for a tenant, as far as this one can tell.
    fn has_secret_files(&self, tenant: &TenantId) -> bool {
        let policy = &self.state.shared.snapshot().policy;
        policy.tenant_by_id(tenant).and_then(|index| policy.tenant(index)).is_some_and(|tenant| {
            tenant.names_secret_files()
                || self.state.shared.models.keys.table().tenants.contains_key(&tenant.id)
        })
    }

    /// Publishes the change. Unless it is an amendment, that is once the tenant has no rollout, because the history has
    /// one at a time for a document.
    async fn publish_after_rollouts(&mut self) -> Result<Outcome, Refusal> {
        let deadline = Instant::now() + rollouts::WAIT_MAX;
        loop {
            let Ok(outcome) = timeout(PUBLISH_TIME_MAX, self.publish()).await else {
                let reason = "the leader has not responded in time, and the change may still take effect";
                return Err(Refusal::unavailable(reason));
            };
            let outcome = outcome?;
            if outcome.index.is_some()
                && let Some(change) = &outcome.draft.change
            {
                if outcome.draft.kind != DraftKind::Restrictions {
                    return Ok(outcome);
                }
                self.has_restricted = true;
                if let Some(tags) = &mut Arc::make_mut(&mut self.call).precondition.if_match {
                    *tags = entity_tag(latest_version(change));
                }
                continue;
            }
            if outcome.draft.change.as_ref().is_some_and(Change::is_amendment) {
                return Ok(outcome);
            }
            let earlier = outcome.draft.latest.rollout.as_ref().and_then(|rollout| rollout.change);
            let is_immediate = outcome.draft.change.as_ref().map(|change| change.immediate);
            let Some((earlier, is_immediate)) = earlier.zip(is_immediate) else { return Ok(outcome) };
            let left = deadline.saturating_duration_since(Instant::now());
            let waits = is_immediate && !self.call.options.now || self.call.options.wait;
            if !waits || left.is_zero() {
                let advice = if waits { "later" } else { "with `?wait`" };
                let detail =
                    format!("change {earlier} of this tenant is being rolled out; repeat the call {advice}");
                return Err(Refusal::new(ProblemKind::RolloutInProgress, detail));
            }
            rollouts::until_ended(self.history, earlier, left).await;
            if !is_immediate {
                sleep(STAGED_PAUSE).await;
            }
        }
    }

    /// Drafts and submits until the leader accepts. The first attempt relies on this node's copy of the history,
    /// because the leader rejects a draft that is based on an outdated version. A refusal needs a confirmed copy, because
    /// even the validity of a body depends on the document that it changes. Only amendments are submitted during a rollout.
    async fn publish(&self) -> Result<Outcome, Refusal> {
        let _turn = self.publisher.turn(self.call.tenant()?).await;
        let dry_run = self.call.options.dry_run;
        let mut known = self.history.state();
        let mut is_confirmed = false;
        let mut failed: Option<Failed> = None;
        loop {
            // This node looks for the reason of a rejection, unless another version has come first.
            let rejected = failed.filter(|failed| {
                failed.error.is_rejection() && known.catalogue.check(&failed.change).is_ok()
            });
            failed = match self.draft(known, dry_run || rejected.is_some()).await {
                Err(refusal) if is_confirmed => return Err(refusal),
                Err(_) => None,
                Ok(draft) => {
                    let is_amendment = draft.change.as_ref().is_some_and(Change::is_amendment);
                    let may_publish = !dry_run && (draft.latest.rollout.is_none() || is_amendment);
                    if may_publish && let Some(change) = draft.change.clone() {
                        if let Some(rejected) = rejected.filter(|rejected| rejected.change == change) {
                            return Err(self.rejection(rejected.error));
                        }
                        match self.submit(&change).await? {
                            Ok(index) => return Ok(Outcome { draft, index: Some(index) }),
                            Err(error) => Some(Failed { draft, change, error }),
                        }
                    } else if is_confirmed {
                        return Ok(Outcome { draft, index: None });
                    } else {
                        None
                    }
                }
            };
            known = self.history.confirmed_state().await?;
            is_confirmed = true;
            // The response to an entry that has taken effect can be lost with the leader.
            let index = failed.as_ref().and_then(|failed| published_at(&known, &failed.change));
            if index.is_some()
                && let Some(Failed { draft, .. }) = failed
            {
                return Ok(Outcome { draft, index });
            }
        }
    }

    /// Returns the index of the change once this node has it. The outer error is final.
    async fn submit(&self, change: &Change) -> Result<Result<u64, SubmitError>, Refusal> {
        let submitted = self.publisher.batches.submit(change.clone()).await;
        match &submitted {
            Ok(index) => rollouts::until_applied(self.history, *index).await,
            Err(SubmitError::Conflict(problem)) => return Err(conflict(&self.call, problem)),
            Err(_) => {}
        }
        Ok(submitted)
    }

    /// Returns the text that an earlier call with the same `Idempotency-Key` has left, if it is still kept.
    async fn first_text(&self, known: &HistoryState, wall_s: u64) -> Result<Option<KeptText>, Refusal> {
        let Some(identity) = &self.identity else { return Ok(None) };
        let Some(first) = identity.earlier(&known.catalogue, wall_s)? else { return Ok(None) };
        let path = DocumentPath::tenant(self.call.tenant()?);
        let texts =
            if known.catalogue.archived(&path).is_some_and(|query| query.versions.contains(&first.version)) {
                kept_texts(self.history, known, &path).await?
            } else {
                let catalogue = Arc::clone(&known.catalogue);
                self.state.background.run(move || catalogue.texts(&path)).await?
            };
        Ok(texts.into_iter().find(|text| text.version == first.version))
    }

    async fn draft(&self, history: Arc<HistoryState>, is_thorough: bool) -> Result<Draft, Refusal> {
        let signer = Arc::clone(&self.publisher.signer);
        let policy = Arc::clone(&self.state.shared.snapshot().policy);
        let call = Arc::clone(&self.call);
        let edit = Arc::clone(&self.edit);
        let identity = self.identity.clone();
        let wall_s = self.state.world.clock.wall_s();
        let first_text = Box::pin(self.first_text(&history, wall_s)).await?;
        let has_earlier_release = self
            .state
            .peers
            .view
            .borrow()
            .live()
            .any(|node| node.document_format < DocumentFormat::CURRENT.0);
        let drafting = self.state.background.run(move || {
            Proposal {
                signer: &signer,
                history: &history,
                policy: &policy,
                call: &call,
                edit: &edit,
                identity: identity.as_ref(),
                first_text,
                wall_s,
                has_earlier_release,
            }
            .draft(is_thorough)
        });
        let mut draft = drafting.await??;
        if draft.kind == DraftKind::Whole
            && let Some(relocation) = draft.relocation.take()
        {
            draft.warnings.extend(relocation.prepare(self.state, self.call.tenant()?).await);
        }
        Ok(draft)
    }

    /// Passes on a reason of the leader that this node has not found itself. It can name other tenants.
    fn rejection(&self, error: SubmitError) -> Refusal {
        match self.call.caller.tenants {
            None => error.into(),
            Some(_) => {
                SubmitError::Rejected("the leader has rejected the change; repeat the call".to_owned()).into()
            }
        }
    }
}

impl Outcome {
    /// Returns the state in which the change begins. If there is none, returns that of the latest document.
    fn rollout(&self, history: &HistoryState, tenant: &TenantId, dry_run: bool) -> Rollout {
        let Draft { latest, change, warnings, kind, .. } = &self.draft;
        let rollout = match (change, kind) {
            (None, DraftKind::InForce(version)) => Rollout { version: *version, ..Rollout::default() },
            (None, DraftKind::Repeated(CallRecord { change, version, .. })) => {
                let failed =
                    || failed_change(&history.catalogue, tenant).filter(|failed| failed.change == *change);
                let known = change.and_then(|change| rollouts::find(history, tenant, change).or_else(failed));
                known.unwrap_or(Rollout { change: *change, version: *version, ..Rollout::default() })
            }
            (None, _) => {
                latest.rollout.clone().unwrap_or(Rollout { version: latest.version, ..Rollout::default() })
            }
            (Some(change), _) => Rollout {
                change: self.index,
                version: change.documents().next().map_or(0, |document| document.version),
                state: if change.immediate { RolloutState::Active } else { RolloutState::Rolling },
                ..Rollout::default()
            },
        };
        Rollout { dry_run, warnings: warnings.clone(), ..rollout }
    }
}

/// Returns the version that the tenant's latest document has after a change.
fn latest_version(change: &Change) -> u64 {
    change
        .documents()
        .filter(|document| document.path.is_tenant())
        .last()
        .map_or(0, |document| document.version)
}

pub(super) fn no_signing_key() -> Refusal {
    let detail =
        "this node cannot sign; set `admin.signing_key` in its node.toml, or call a node that has one";
    Refusal::new(ProblemKind::NoSigningKey, detail)
}

fn remaining_files(tenant: &TenantId) -> FieldError {
    FieldError {
        pointer: String::new(),
        detail: format!(
            "the secret files of `{tenant}` remain on the nodes; a new tenant with this id will not use them"
        ),
        help: Some(format!(
            "delete `tenants/{tenant}` in `backends.secrets`, and `{tenant}` in `backends.client_certificates`"
        )),
    }
}

fn published_at(history: &HistoryState, change: &Change) -> Option<u64> {
    let document = change.documents().next()?;
    Some(history.catalogue.change_with(document)?.index)
}

/// The time for all attempts, including elections.
const PUBLISH_TIME_MAX: Duration = Duration::from_secs(30);

/// Lets waiting changes of access go first, which would otherwise wait for another rollout.
const STAGED_PAUSE: Duration = Duration::from_secs(1);

const GENERATED_NAME_DIGITS: usize = 12;
