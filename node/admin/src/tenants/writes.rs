//! Publishes the change of a call exactly once, also while the leader changes or others change the same tenant.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::tenants::{FieldError, Removal, Rollout, RolloutState, TenantRoute};
use graticule_node_base::text::Hex;
use graticule_node_consensus::history::{Change, SubmitError};
use graticule_node_control::history::{HistoryHandle, HistoryState};
use graticule_node_editing::{Action, Edit, Object, Target};
use graticule_node_policy::document::DocumentFormat;
use graticule_node_policy::policy::{Digest, TenantId};
use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use super::call::{Call, EXPECTED_NAME, is_name, random};
use super::draft::{Draft, Proposal, conflict};
use super::refusal::{IN_PROGRESS, Refusal};
use super::resources::Shown;
use super::{TenantPublisher, domains, owners, rollouts};
use crate::problems::panicked;
use crate::{AdminState, requirement};

/// Applies an action to the target of a call.
pub(super) async fn change(
    state: &AdminState,
    history: &HistoryHandle,
    call: Call,
    action: Action,
) -> Result<Response, Refusal> {
    let edit = Edit { target: call.target.clone(), action };
    Write::new(state, history, call, edit)?.respond(None).await
}

/// Generates a key for the consumer of a call. `new` has its name and expiry.
pub(super) async fn create_key(
    state: &AdminState,
    history: &HistoryHandle,
    call: Call,
    mut new: Object,
) -> Result<Response, Refusal> {
    let invalid = |pointer: &str, detail: &str| {
        Refusal::invalid(vec![FieldError {
            pointer: pointer.to_owned(),
            detail: detail.to_owned(),
            help: None,
        }])
    };
    let Target::Consumer(consumer) = call.target.clone() else {
        return Err(Refusal::parameter("consumer", EXPECTED_NAME));
    };
    let secret = format!("gk_{}", Hex(&random::<KEY_BYTES>()?));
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
    Write::new(state, history, call, edit)?.respond(secret).await
}

/// A call that changes a tenant.
struct Write<'w> {
    state: &'w AdminState,
    history: &'w HistoryHandle,
    publisher: &'w TenantPublisher,
    call: Arc<Call>,
    edit: Arc<Edit>,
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

impl Failed {
    fn is_rejected(&self) -> bool {
        matches!(self.error, SubmitError::Rejected(_))
    }
}

impl<'w> Write<'w> {
    fn new(
        state: &'w AdminState,
        history: &'w HistoryHandle,
        call: Call,
        edit: Edit,
    ) -> Result<Self, Refusal> {
        let Some(publisher) = &state.tenant_publisher else {
            let detail = "this node cannot sign; set `admin.signing_key` in its node.toml, or call a node that has one";
            return Err(Refusal::new(409, "no-signing-key", "No signing key", detail));
        };
        if history.state().catalogue.index() == 0 {
            let detail = "the fleet has no history yet; begin one with `graticule history init DIR`";
            return Err(Refusal::new(409, "no-history", "No history", detail));
        }
        let view = state.view.borrow();
        let mut live = view.live();
        let needed = if call.route == TenantRoute::PutDomain {
            DocumentFormat::DOMAINS
        } else {
            DocumentFormat::PLANS
        };
        let earlier =
            live.find(|node| DocumentFormat::of_node(node.document_format, &node.software) < needed);
        if let Some(earlier) = earlier {
            let detail = format!("`{}` runs an earlier release; upgrade all nodes first", earlier.node);
            return Err(Refusal::new(409, "earlier-release", "Earlier release", detail));
        }
        Ok(Self { state, history, publisher, call: Arc::new(call), edit: Arc::new(edit) })
    }

    /// Publishes the change, and waits for the nodes. `secret` is the key that the call has generated.
    async fn respond(self, secret: Option<String>) -> Result<Response, Refusal> {
        let tenant = self.call.tenant()?;
        let options = &self.call.options;
        let has_files = self.has_secret_files(tenant);
        let outcome = self.publish_after_rollouts().await?;
        let mut rollout = outcome.rollout(options.dry_run);
        if has_files && self.edit.target == Target::Tenant && outcome.draft.result.is_none() {
            rollout.warnings.push(remaining_files(tenant));
        }
        if !options.dry_run {
            rollout = rollouts::follow(self.state, self.history, tenant, rollout, options.wait).await;
        }
        if !options.dry_run && self.call.route == TenantRoute::EraseTexts {
            Box::pin(super::erasure::follow(self.state, self.history, tenant, &mut rollout)).await;
        }
        rollouts::check_not_failed(&rollout)?;
        let unconfirmed =
            rollout.unconfirmed_nodes.clone().map(|nodes| requirement::with_left(nodes, &rollout.left_nodes));
        let Draft { existed, result, life, change, .. } = outcome.draft;
        let status = match &result {
            _ if !rollout.has_ended() => StatusCode::ACCEPTED,
            Some(_) if !existed && !options.dry_run => StatusCode::CREATED,
            _ => StatusCode::OK,
        };
        let location = if status == StatusCode::ACCEPTED { rollout.change } else { None };
        let location =
            location.map(|change| [(header::LOCATION, format!("/v1/tenants/{tenant}/changes/{change}"))]);
        let body = match result {
            None => Json(Removal { existed, rollout }).into_response(),
            Some(_) if matches!(self.edit.target, Target::Domain { .. }) => {
                domains::added(self.state, self.history, &self.call, change.as_ref(), rollout).await?
            }
            Some(found) => {
                let version = rollout.version;
                let shown = Shown {
                    tenant: tenant.clone(),
                    life: life.unwrap_or_default(),
                    version,
                    is_managed: true,
                    is_foreign: self.edit.target == Target::Tenant
                        && !owners::shows(&self.call.caller, &found),
                    rollout: Some(rollout),
                };
                let target = self.edit.target.clone();
                let encode = move || shown.respond(&target, found, secret);
                self.state.background.run(encode).await.ok_or_else(panicked)?
            }
        };
        let response = (status, location, [(header::CACHE_CONTROL, "no-store")], body).into_response();
        Ok(options.conclude(unconfirmed, response).await)
    }

    /// Returns whether nodes have secret files for a tenant, as far as this one can tell.
    fn has_secret_files(&self, tenant: &TenantId) -> bool {
        let policy = &self.state.shared.snapshot().policy;
        policy.tenant_by_id(tenant).and_then(|index| policy.tenant(index)).is_some_and(|tenant| {
            tenant.names_secret_files()
                || self.state.shared.models.keys.table().tenants.contains_key(&tenant.id)
        })
    }

    /// Publishes the change once the tenant has no rollout, because the history has one at a time for a document. A
    /// change of access always waits for that, so that a revocation does not fail.
    async fn publish_after_rollouts(&self) -> Result<Outcome, Refusal> {
        let deadline = Instant::now() + rollouts::WAIT_MAX;
        loop {
            let Ok(outcome) = timeout(PUBLISH_TIME_MAX, self.publish()).await else {
                let reason = "the leader has not responded in time, and the change may still take effect";
                return Err(Refusal::unavailable(reason));
            };
            let outcome = outcome?;
            let earlier = outcome.draft.latest.rollout.as_ref().and_then(|rollout| rollout.change);
            let is_immediate = outcome.draft.change.as_ref().map(|change| change.immediate);
            let Some((earlier, is_immediate)) = earlier.zip(is_immediate) else { return Ok(outcome) };
            let left = deadline.saturating_duration_since(Instant::now());
            let waits = is_immediate || self.call.options.wait;
            if !waits || left.is_zero() {
                let advice = if waits { "later" } else { "with `?wait`" };
                let detail =
                    format!("change {earlier} of this tenant is being rolled out; repeat the call {advice}");
                return Err(Refusal::new(409, IN_PROGRESS, "Rollout in progress", detail));
            }
            rollouts::until_ended(self.history, earlier, left).await;
            if !is_immediate {
                sleep(STAGED_PAUSE).await;
            }
        }
    }

    /// Drafts and submits until the leader accepts. The first attempt relies on this node's copy of the history,
    /// because the leader rejects a draft that is based on an outdated version. Nothing is submitted during a rollout.
    async fn publish(&self) -> Result<Outcome, Refusal> {
        let _turn = self.publisher.turn(self.call.tenant()?).await;
        let dry_run = self.call.options.dry_run;
        let mut known = self.history.state();
        let mut is_confirmed = false;
        let mut failed: Option<Failed> = None;
        loop {
            // This node looks for the reason of a rejection, unless another version has come first.
            let rejected =
                failed.filter(|failed| failed.is_rejected() && known.catalogue.check(&failed.change).is_ok());
            failed = match self.draft(known, dry_run || rejected.is_some()).await {
                Err(refusal) if is_confirmed || refusal.is_invalid() => return Err(refusal),
                Err(_) => None,
                Ok(draft) => {
                    let may_publish = !dry_run && draft.latest.rollout.is_none();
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
            Err(error) => {
                if let Some(problem) = error.conflict() {
                    return Err(conflict(&self.call, problem));
                }
            }
        }
        Ok(submitted)
    }

    async fn draft(&self, history: Arc<HistoryState>, is_thorough: bool) -> Result<Draft, Refusal> {
        let signer = Arc::clone(&self.publisher.signer);
        let policy = Arc::clone(&self.state.shared.snapshot().policy);
        let call = Arc::clone(&self.call);
        let edit = Arc::clone(&self.edit);
        let drafting = self.state.background.run(move || {
            Proposal { signer: &signer, history: &history, policy: &policy, call: &call, edit: &edit }
                .draft(is_thorough)
        });
        drafting.await.ok_or_else(panicked)?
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
    fn rollout(&self, dry_run: bool) -> Rollout {
        let Draft { latest, change, warnings, .. } = &self.draft;
        let rollout = match change {
            None => {
                latest.rollout.clone().unwrap_or(Rollout { version: latest.version, ..Rollout::default() })
            }
            Some(change) => Rollout {
                change: self.index,
                version: change.documents().next().map_or(0, |document| document.version),
                state: if change.immediate { RolloutState::Active } else { RolloutState::Rolling },
                ..Rollout::default()
            },
        };
        Rollout { dry_run, warnings: warnings.clone(), ..rollout }
    }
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

/// As many as `graticule consumer key` draws.
const KEY_BYTES: usize = 24;
const GENERATED_NAME_DIGITS: usize = 12;
