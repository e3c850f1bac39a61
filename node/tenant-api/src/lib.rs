//! The tenant API: reads tenants from the history, and signs and publishes changes on behalf of callers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router};
use graticule_node_api::tenants::{CertificateRemoval, CertificateSpread, TenantRoute};
use graticule_node_base::signer_key::SignerKey;
use graticule_node_control::history::signing_key::SigningKey;
use graticule_node_editing::{Action, Object, Target};
use graticule_node_policy::policy::TenantId;
use tokio::sync::{Mutex, MutexGuard};

use super::{AdminState, key_uses, quotas, requirement};

mod amendment;
mod apis;
mod batches;
mod call;
mod call_log;
mod certificate;
mod domains;
mod draft;
pub(super) mod erasure;
mod lookups;
mod new_hosts;
mod owners;
pub(super) mod portal;
mod portal_edits;
mod proof_draft;
mod proofs;
mod reads;
mod refusal;
mod repetitions;
mod resources;
mod revocations;
mod rollouts;
mod serving;
mod unused_uploads;
mod upload;
mod usage;
mod values;
mod writes;

use batches::Batches;
use call::Call;
pub(super) use certificate::{answer_about_upload, is_about_upload};
pub(super) use domains::statuses as domain_statuses;
use draft::Signer;
pub(super) use portal_edits::{PortalEdit, PortalEditError};
use refusal::Refusal;
use repetitions::Repetition;
pub(super) use serving::{answer_remote, is_remote_call};
use upload::UploadLanes;
pub(super) use usage::{answer_about_usage, is_about_usage};
pub(super) use writes::new_api_key;

/// What a node with `admin.signing_key` needs to change tenants.
#[derive(Debug)]
pub struct TenantPublisher {
    signer: Arc<Signer>,
    batches: Batches,
    /// Calls for one tenant take turns, because all but one would otherwise lose the race for the next version.
    turns: Box<[Mutex<()>]>,
    /// The edits of the portal take these turns first, because each depends on the version that it has read.
    portal_turns: Box<[Mutex<()>]>,
    upload_lanes: UploadLanes,
}

impl TenantPublisher {
    /// Creates a publisher that signs with `key`. `root` are the keys of the root signers.
    pub fn new(key: SigningKey, root: Vec<SignerKey>) -> Self {
        let turns = || std::iter::repeat_with(Mutex::default).take(TURNS).collect();
        Self {
            signer: Arc::new(Signer::new(key, root)),
            batches: Batches::new(),
            turns: turns(),
            portal_turns: turns(),
            upload_lanes: UploadLanes::default(),
        }
    }

    async fn turn(&self, tenant: &TenantId) -> MutexGuard<'_, ()> {
        take_turn(&self.turns, tenant).await
    }
}

async fn take_turn<'t>(turns: &'t [Mutex<()>], tenant: &TenantId) -> MutexGuard<'t, ()> {
    let mut hasher = DefaultHasher::new();
    tenant.hash(&mut hasher);
    turns[hasher.finish() as usize % turns.len()].lock().await
}

/// Returns the routes, which authorize their callers themselves.
pub(super) fn router() -> Router<Arc<AdminState>> {
    TenantRoute::ALL.into_iter().fold(Router::new(), |router, route| {
        let Ok(method) = MethodFilter::try_from(route.method()) else { return router };
        let handler = move |State(state): State<Arc<AdminState>>, request: Request| async move {
            Box::pin(respond(route, state, request)).await.into_response()
        };
        router.route(route.path(), on(method, handler))
    })
}

/// Sends the changes of callers and the proofs of domains to the leader, until the future is dropped.
pub(super) async fn publish(state: &AdminState) {
    if let Some((publisher, history)) = state.tenant_publisher.as_ref().zip(state.history.as_ref()) {
        tokio::join!(
            publisher.batches.run(history),
            Box::pin(proofs::watch(state, history)),
            Box::pin(unused_uploads::watch(state, history))
        );
    }
}

async fn respond(route: TenantRoute, state: Arc<AdminState>, request: Request) -> Result<Response, Refusal> {
    let (mut head, body) = request.into_parts();
    let (caller, _admission) = state.access.admit_to_tenants(&head, state.clock.now())?;
    let call = Call::read(route, caller, &mut head, state.shared.time.now_s(&*state.clock)).await?;
    owners::authorize(&state, &call).await?;
    if certificate::ROUTES.contains(&route) {
        return Box::pin(respond_about_certificate(&state, call, body)).await;
    }
    if route == TenantRoute::CreatePortalLink {
        return Box::pin(portal::create_link(&state, &call, body)).await;
    }
    let history = state.history.as_ref().ok_or_else(super::problems::no_history)?;
    let read = |respond: reads::Read| reads::in_background(&state, history, call.clone(), respond);
    let action = match route {
        TenantRoute::ListTenants => return read(reads::tenants).await,
        TenantRoute::ListDomains => return domains::list(&state, history, &call).await,
        TenantRoute::GetDomain => return domains::get(&state, history, &call).await,
        TenantRoute::CheckDomain => return domains::check(&state, history, &call).await,
        TenantRoute::PutDomain => Action::Put(Object::new()),
        TenantRoute::GetTenant | TenantRoute::GetConsumer | TenantRoute::GetTopUp => {
            return read(reads::one).await;
        }
        TenantRoute::GetCertificate | TenantRoute::PutCertificate | TenantRoute::DeleteCertificate => {
            return Box::pin(certificate::respond(&state, &call, body)).await;
        }
        TenantRoute::ListApis => return read(apis::list).await,
        TenantRoute::GetApi => return read(apis::get).await,
        TenantRoute::PutApi => return Box::pin(apis::put(&state, history, call, body)).await,
        TenantRoute::ListConsumers => return read(reads::consumers).await,
        TenantRoute::ListKeys | TenantRoute::GetKey => {
            let (Target::Consumer(consumer) | Target::Key { consumer, .. }) = &call.target else {
                return Err(Refusal::parameter("consumer", call::EXPECTED_NAME));
            };
            let uses = key_uses::collect(&state, call.tenant()?, consumer).await;
            let respond = move |known: &_, call: &_| reads::keys(known, call, &uses);
            return reads::in_background(&state, history, call.clone(), respond).await;
        }
        TenantRoute::GetUsage => return Box::pin(usage::respond(&state, &call, &head.headers)).await,
        TenantRoute::GetEvidence => {
            let month = call.options.month.as_deref();
            let report = super::evidence::report_for_tenant_api(&state, call.tenant()?, month, &head.headers);
            return Ok(Box::pin(report).await?);
        }
        TenantRoute::ListCalls => return Box::pin(call_log::list(&state, &call)).await,
        TenantRoute::GetLocations => return Box::pin(call_log::locations(&state, &call)).await,
        TenantRoute::CreatePortalLink => return Box::pin(portal::create_link(&state, &call, body)).await,
        TenantRoute::DeletePortalSessions => {
            return Box::pin(portal::end_sessions(&state, history, call)).await;
        }
        TenantRoute::GetResolved => return read(reads::resolved).await,
        TenantRoute::ListTexts => return read(reads::texts).await,
        TenantRoute::GetErasure => return Box::pin(erasure::respond(&state, history, &call)).await,
        TenantRoute::GetChange => return rollouts::respond(&state, history, &call).await,
        TenantRoute::ListQuotas | TenantRoute::ResetQuota => {
            let tenant = call.tenant()?.as_str();
            let consumer = call.options.consumer.as_deref();
            let repetition = Repetition::begin(&state, &call, b"").await?;
            let mut usage = match &call.budget {
                Some(budget) if !repetition.is_repeated() => {
                    quotas::reset(&state, tenant, budget, consumer).await?
                }
                _ => quotas::read(&state, tenant, consumer).await?,
            };
            if repetition.is_repeated() {
                usage.retain(|count| call.budget.as_ref() == Some(&count.budget));
            }
            let unconfirmed = usage.first().and_then(|count| {
                Some(requirement::with_left(count.unconfirmed_nodes.clone()?, &count.left_nodes))
            });
            let response = repetition.finish(Json(usage).into_response()).await;
            return Ok(call.options.conclude(unconfirmed, response).await);
        }
        TenantRoute::CreateKey => {
            let new = call::body(&state, body, b"{}").await?;
            return writes::create_key(&state, history, call, new).await;
        }
        TenantRoute::PutTenant | TenantRoute::PutConsumer | TenantRoute::PutKey => {
            Action::Put(call::body(&state, body, b"").await?)
        }
        TenantRoute::PutTopUp => Action::Create(call::body(&state, body, b"").await?),
        TenantRoute::PatchTenant | TenantRoute::PatchConsumer | TenantRoute::PatchKey => {
            Action::Patch(call::body(&state, body, b"").await?)
        }
        TenantRoute::DeleteTenant
        | TenantRoute::DeleteDomain
        | TenantRoute::DeleteTopUp
        | TenantRoute::DeleteConsumer
        | TenantRoute::DeleteApi
        | TenantRoute::DeleteKey => Action::Delete,
        TenantRoute::EraseTexts => {
            if !call.options.dry_run {
                Box::pin(unused_uploads::remove_of(&state, history, call.tenant()?)).await;
            }
            Action::Delete
        }
    };
    writes::change(&state, history, call, action).await
}

/// Responds to a call about an uploaded certificate. A repeated one must not undo a later upload.
async fn respond_about_certificate(
    state: &AdminState,
    mut call: Call,
    body: Body,
) -> Result<Response, Refusal> {
    if call.idempotency_key.is_none() {
        return certificate::respond(state, &call, body).await;
    }
    let body = call::bytes(body).await?;
    let repetition = Repetition::begin(state, &call, &body).await?;
    if repetition.is_repeated() && call.route == TenantRoute::DeleteCertificate {
        let spread = CertificateSpread {
            pending_nodes: Vec::new(),
            unconfirmed_nodes: super::confirmation::dead_nodes(state),
            left_nodes: super::confirmation::left_nodes(state),
        };
        return Ok(repetition
            .finish(Json(CertificateRemoval { existed: true, spread }).into_response())
            .await);
    }
    if repetition.is_repeated() {
        call.route = TenantRoute::GetCertificate;
    }
    let response = certificate::respond(state, &call, Body::from(body)).await?;
    Ok(repetition.finish(response).await)
}

/// The number of locks that all tenants share.
const TURNS: usize = 1_024;
