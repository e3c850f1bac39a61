//! Adds up the usage of one tenant at all nodes, for a caller in one of the tenant's regions.

use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::tenants::{DailyUsage, TenantUsage};
use graticule_node_api::{Problem, UsageTotals};
use graticule_node_calls::fleet as calls;
use graticule_node_calls_core::{Days, Filter};
use graticule_node_control::disks::{DiskArchive, Figures, Gathered, Part, Subject};
use graticule_node_control::peer_calls::{
    Absent, Access, Answers, Audience, CallError, CallRefusal, Deadline, Empty, LargeJson, Pace, PeerCall,
    Reply,
};
use graticule_node_control::problems::{ProblemKind, bad_query, panicked};
use graticule_node_control::regional::permits_some_data;
use graticule_node_control::tokens::bearer;
use graticule_node_data::DiskId;
use graticule_node_editing::Target;
use graticule_node_mesh::framing::AdminAnswer;
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use graticule_node_usage::departed;
use graticule_node_usage::store::{Selection, add_up};
use graticule_node_usage_core::month_of;

use crate::TenantApiState;
use crate::call::Call;
use crate::refusal::Refusal;

/// What one node asks another for.
#[derive(Clone)]
pub(super) struct Inquiry {
    tenant: TenantId,
    /// The life, if the tenant's document names it.
    life: Option<String>,
    /// Documents before this version are those of a predecessor.
    since_version: u64,
    month: String,
    /// Where the usage is sent to.
    region: RegionName,
    /// A departed disk, whose totals are wanted instead of the node's own.
    disk: Option<DiskId>,
}

/// The totals of a node, unless it neither records usage nor may serve the tenant.
pub(super) struct Totals(Option<LargeJson<Part<UsageTotals>>>);

pub(super) async fn respond(
    state: &TenantApiState,
    call: &Call,
    headers: &HeaderMap,
) -> Result<Response, Refusal> {
    // The other nodes check it too.
    let token = bearer(headers);
    let id = call.tenant()?;
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let tenant = find(&policy, id).ok_or_else(|| Refusal::not_found(id, &Target::Tenant))?;
    if !permits_some_data(&policy, tenant, &state.peers.region) {
        return Err(elsewhere(state, &policy, tenant));
    }
    let inquiry = &Inquiry {
        tenant: id.clone(),
        life: tenant.is_life_written.then(|| tenant.life.to_string()),
        since_version: tenant.succession.map_or(0, |succession| succession.since_version.0),
        month: call.options.month.clone().unwrap_or_else(|| month_of(state.world.clock.wall_s())),
        region: state.peers.region.clone(),
        disk: None,
    };
    let subject = Subject::of_tenant(Figures::Usage, calls::span_of_month(&inquiry.month), &policy, tenant);
    let (gathered, daily) = tokio::join!(
        Box::pin(gather(state, subject, inquiry, token)),
        Box::pin(daily(state, tenant, &inquiry.month))
    );
    let gathered = gathered?;
    let month = inquiry.month.clone();
    let adding =
        state.background.run(move || Json(TenantUsage { daily, ..sum(month, gathered) }).into_response());
    Ok(adding.await?)
}

async fn gather(
    state: &TenantApiState,
    subject: Subject,
    inquiry: &Inquiry,
    token: Option<&str>,
) -> Result<Gathered<UsageTotals>, Problem> {
    let ask = |node: NodeName, disk: Option<DiskId>| async move {
        let inquiry = Inquiry { disk, ..inquiry.clone() };
        if node == state.peers.node {
            Ok(here(state, &inquiry).await?)
        } else {
            state.peers.ask(&node, &inquiry, token).await
        }
    };
    let audience = Audience::Fleet(Absent::NameDeadAndLeft);
    let asking = state
        .peers
        .ask_all(audience, Pace::Limited, Deadline::PerNode(ANSWER_TIME_MAX), |node| ask(node, None));
    let Answers { replies, missing } = asking.await;
    let replies = replies.into_iter().filter_map(|(node, Totals(json))| Some((node, json?))).collect();
    let ask_archive = |node, disk, _| async move {
        ask(node, Some(disk)).await?.0.ok_or(CallError::Refused(CallRefusal::Status(NOTHING)))
    };
    state.disks.gather(subject, Answers { replies, missing }, ask_archive).await
}

/// Returns the totals of the call log, if the tenant has one that this node may read.
async fn daily(state: &TenantApiState, tenant: &Tenant, month: &str) -> Option<DailyUsage> {
    calls::usage(&state.calls, tenant, Filter::default(), Days::of_month(month)?).await.ok()
}

/// Tells another node the totals of this one.
pub(super) async fn answer_peer(
    state: &Arc<TenantApiState>,
    inquiry: Inquiry,
) -> Result<Totals, CallRefusal> {
    Ok(here(state, &inquiry).await?)
}

/// Returns this node's totals. They lack the names of consumers unless all rules permit the region that asks.
async fn here(state: &TenantApiState, inquiry: &Inquiry) -> Result<Totals, Problem> {
    let unavailable = |detail: String| ProblemKind::UsageUnavailable.with(detail);
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let is_same = |tenant: &&Tenant| {
        tenant.version.0 >= inquiry.since_version
            && inquiry.life.as_ref().is_none_or(|life| *life == tenant.life.to_string())
    };
    let tenant = find(&policy, &inquiry.tenant).filter(is_same);
    let tenant = tenant.ok_or_else(|| unavailable("it does not have the tenant yet".to_owned()))?;
    let Some(log) = &state.usage else {
        if permits_some_data(&policy, tenant, &state.peers.region) {
            return Err(unavailable("it does not record usage; add `[usage]` to its node.toml".to_owned()));
        }
        return Ok(Totals(None));
    };
    let asking = policy.fleet.region_by_name(&inquiry.region);
    let has_consumers = inquiry.region == state.peers.region
        || asking
            .is_some_and(|region| tenant.permissions().all(|permission| permission.all.contains(region)));
    let selection = Selection {
        tenant: Some(tenant.id.clone()),
        life: Some(tenant.life.clone()),
        by_plan: true,
        has_consumers,
    };
    let month = inquiry.month.clone();
    // The caller may have a tenant's token, so errors of the storage are only logged.
    let failed = |error: String| {
        tracing::warn!(%error, "cannot read usage");
        unavailable("it cannot read its usage".to_owned())
    };
    let part = if let Some(disk) = inquiry.disk {
        let archive =
            DiskArchive::of(&state.disks).ok_or_else(|| unavailable("it has no archive".to_owned()))?;
        let reading = Box::pin(departed::totals(&archive, disk, month, selection));
        let (totals, checkpoint) = reading.await.map_err(|error| failed(error.detail()))?;
        state.disks.archived_part(totals, disk, checkpoint).await
    } else {
        let reading = log.with_store(move |store| store.select_totals(&month, &selection));
        let totals = reading.await.map_err(|_| panicked())?.map_err(|error| failed(error.to_string()))?;
        state.disks.own_part(totals).await
    };
    Ok(Totals(Some(state.background.run(move || LargeJson::encode(&part)).await.map_err(|_| panicked())?)))
}

fn sum(month: String, Gathered { answers, gaps }: Gathered<UsageTotals>) -> TenantUsage {
    let answers = answers.and_then(|totals| {
        if totals.truncated {
            return Err(CallError::Unable("it has more totals than it can report".to_owned()));
        }
        Ok(totals)
    });
    let missing_nodes = answers.unconfirmed();
    let UsageTotals { totals, models, .. } =
        add_up(answers.replies.into_iter().map(|(_, totals)| totals).collect());
    let complete = missing_nodes.is_empty() && gaps.is_empty();
    TenantUsage { month, totals, models, complete, missing_nodes, gaps, daily: None }
}

fn find<'p>(policy: &'p Policy, id: &TenantId) -> Option<&'p Tenant> {
    policy.tenant(policy.tenant_by_id(id)?).map(Arc::as_ref)
}

fn elsewhere(state: &TenantApiState, policy: &Policy, tenant: &Tenant) -> Refusal {
    let view = Arc::clone(&state.peers.view.borrow());
    let live = view.members.values().filter(|member| member.alive).map(|member| &member.announcement);
    let nodes: Vec<_> = live
        .filter(|node| permits_some_data(policy, tenant, &node.region))
        .take(NAMED_NODES_MAX)
        .map(|node| format!("{} in {}", node.node, node.region))
        .collect();
    let detail = format!(
        "this node is in {}, which may not have the usage of `{}`; call a node of its regions: {}",
        state.peers.region,
        tenant.id,
        if nodes.is_empty() { "none is alive now".to_owned() } else { nodes.join(", ") }
    );
    Refusal::new(ProblemKind::OutsideRegions, detail)
}

impl PeerCall for Inquiry {
    type Reply = Totals;
    const PREFIX: &'static str = "/v1/tenant-usage/";
    const FORWARDER_CHECKS_TOKEN: bool = false;

    fn access(&self) -> Access {
        Access::Reader(self.tenant.clone())
    }

    fn encode(&self) -> String {
        let Self { tenant, life, since_version, month, region, disk } = self;
        let disk = disk.map(|disk| format!("/{disk}")).unwrap_or_default();
        format!("{tenant}/{}/{since_version}/{month}/{region}{disk}", life.as_deref().unwrap_or_default())
    }

    fn decode(arguments: &str) -> Option<Self> {
        let arguments: Vec<_> = arguments.splitn(6, '/').collect();
        let [tenant, life, since_version, month, region, ..] = arguments[..] else { return None };
        Some(Self {
            tenant: tenant.parse().ok()?,
            life: (!life.is_empty()).then(|| life.to_owned()),
            since_version: since_version.parse().ok()?,
            month: month.to_owned(),
            region: region.parse().ok()?,
            disk: arguments.get(5).map(|disk| disk.parse()).transpose().ok()?,
        })
    }

    fn reply_to_malformed() -> Option<Result<Self::Reply, CallRefusal>> {
        Some(Err(bad_query("invalid call for usage").into()))
    }
}

impl Reply for Totals {
    fn into_answer(self) -> AdminAnswer {
        self.0.map_or_else(|| Empty::<NOTHING>.into_answer(), Reply::into_answer)
    }

    fn from_answer(answer: AdminAnswer) -> Result<Self, CallError> {
        (answer.status != NOTHING).then(|| LargeJson::from_answer(answer)).transpose().map(Self)
    }
}

/// The status of a node that neither records usage nor may serve the tenant.
const NOTHING: u16 = 204;
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
const NAMED_NODES_MAX: usize = 20;
