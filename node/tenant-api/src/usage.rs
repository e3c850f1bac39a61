//! Adds up the usage of one tenant at all nodes, for a caller in one of the tenant's regions.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::http::HeaderMap;
use axum::response::{IntoResponse, Response};
use futures_util::{StreamExt, stream};
use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_api::tenants::{DailyUsage, TenantUsage};
use graticule_node_api::{Problem, UnconfirmedNode, UsageTotals};
use graticule_node_editing::Target;
use graticule_node_mesh::framing::{AdminAnswer, AdminCall};
use graticule_node_policy::policy::{Policy, Tenant, TenantId};
use graticule_node_storage::usage::{Selection, add_up};
use graticule_node_telemetry::usage::month_of;
use tokio::time::timeout;

use super::call::Call;
use super::refusal::Refusal;
use crate::access::bearer;
use crate::calls::{self, Days, Filter};
use crate::problems::{bad_query, for_peer, panicked};
use crate::regional::permits_some_data;
use crate::{AdminState, confirmation, problem, remote};

/// What one node asks another for.
struct Inquiry {
    tenant: TenantId,
    /// The life, if the tenant's document names it.
    life: Option<String>,
    /// Documents before this version are those of a predecessor.
    since_version: u64,
    month: String,
    /// Where the usage is sent to.
    region: RegionName,
}

pub(super) async fn respond(
    state: &AdminState,
    call: &Call,
    headers: &HeaderMap,
) -> Result<Response, Refusal> {
    // The other nodes check it too.
    let token = bearer(headers);
    let id = call.tenant()?;
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let tenant = find(&policy, id).ok_or_else(|| Refusal::not_found(id, &Target::Tenant))?;
    if !permits_some_data(&policy, tenant, &state.region) {
        return Err(elsewhere(state, &policy, tenant));
    }
    let inquiry = &Inquiry {
        tenant: id.clone(),
        life: tenant.is_life_written.then(|| tenant.life.to_string()),
        since_version: tenant.succession.map_or(0, |succession| succession.since_version.0),
        month: call.options.month.clone().unwrap_or_else(|| month_of(state.clock.wall_s())),
        region: state.region.clone(),
    };
    let view = Arc::clone(&state.view.borrow());
    let live =
        view.members.values().filter(|member| member.alive).map(|member| member.announcement.node.clone());
    let nodes: BTreeSet<_> = live.chain([state.node.clone()]).collect();
    let mut missing_nodes = confirmation::dead_nodes(state);
    missing_nodes.extend(confirmation::left_nodes(state).into_iter().map(UnconfirmedNode::left));
    let ask = |node: NodeName| async move {
        let answer = timeout(ANSWER_TIME_MAX, ask(state, &node, inquiry, token)).await;
        (node, answer.unwrap_or_else(|_| Err("it has not responded in time".to_owned())))
    };
    let answers = stream::iter(nodes).map(ask).buffered(CONCURRENT_NODES_MAX).collect::<Vec<_>>();
    let (answers, daily) = tokio::join!(answers, Box::pin(daily(state, tenant, &inquiry.month)));
    let month = inquiry.month.clone();
    let adding = state
        .background
        .run(move || Json(TenantUsage { daily, ..sum(month, answers, missing_nodes) }).into_response());
    Ok(adding.await.ok_or_else(panicked)?)
}

/// Returns the totals of the call log, if the tenant has one that this node may read.
async fn daily(state: &AdminState, tenant: &Tenant, month: &str) -> Option<DailyUsage> {
    calls::usage(state, tenant, Filter::default(), Days::of_month(month)?).await.ok()
}

/// Returns whether a call of another node is one for [`answer_about_usage`], which checks its token.
pub(crate) fn is_about_usage(path: &str) -> bool {
    path.starts_with(PATH)
}

/// Responds if the call of another node is one for the usage of a tenant.
pub(crate) async fn answer_about_usage(state: &AdminState, call: &AdminCall) -> Option<AdminAnswer> {
    let inquiry = Inquiry::parse(call.path.strip_prefix(PATH)?);
    let answering = async {
        let inquiry = inquiry.ok_or_else(|| bad_query("invalid call for usage"))?;
        state.access.check_reader(call.token.as_deref(), &inquiry.tenant)?;
        here(state, &inquiry).await
    };
    Some(answering.await.unwrap_or_else(|problem| for_peer(&problem)))
}

async fn ask(
    state: &AdminState,
    node: &NodeName,
    inquiry: &Inquiry,
    token: Option<&str>,
) -> Result<AdminAnswer, String> {
    if *node == state.node {
        return here(state, inquiry).await.map_err(|problem| problem.detail);
    }
    remote::ask(state, node, AdminCall { path: inquiry.path(), token: token.map(str::to_owned) }).await
}

/// Returns this node's totals. They lack the names of consumers unless all rules permit the region that asks.
async fn here(state: &AdminState, inquiry: &Inquiry) -> Result<AdminAnswer, Problem> {
    let unavailable = |detail: String| problem(503, "usage-unavailable", "Usage is unavailable", detail);
    let policy = Arc::clone(&state.shared.snapshot().policy);
    let is_same = |tenant: &&Tenant| {
        tenant.version.0 >= inquiry.since_version
            && inquiry.life.as_ref().is_none_or(|life| *life == tenant.life.to_string())
    };
    let tenant = find(&policy, &inquiry.tenant).filter(is_same);
    let tenant = tenant.ok_or_else(|| unavailable("it does not have the tenant yet".to_owned()))?;
    let Some(log) = &state.usage else {
        if permits_some_data(&policy, tenant, &state.region) {
            return Err(unavailable("it does not record usage; add `[usage]` to its node.toml".to_owned()));
        }
        return Ok(AdminAnswer { status: NOTHING, body: bytes::Bytes::new() });
    };
    let asking = policy.fleet.region_by_name(&inquiry.region);
    let has_consumers = inquiry.region == state.region
        || asking
            .is_some_and(|region| tenant.permissions().all(|permission| permission.all.contains(region)));
    let selection = Selection {
        tenant: Some(tenant.id.clone()),
        life: Some(tenant.life.clone()),
        by_plan: true,
        has_consumers,
    };
    let month = inquiry.month.clone();
    let reading = log.with_store(move |store| {
        store.select_totals(&month, &selection).map(|totals| serde_json::to_vec(&totals).unwrap_or_default())
    });
    let body = reading.await.ok_or_else(panicked)?.map_err(|error| unavailable(error.to_string()))?;
    Ok(AdminAnswer { status: 200, body: body.into() })
}

fn sum(
    month: String,
    answers: Vec<(NodeName, Result<AdminAnswer, String>)>,
    mut missing_nodes: Vec<UnconfirmedNode>,
) -> TenantUsage {
    let mut parts = Vec::new();
    for (node, answer) in answers {
        match answer.and_then(|answer| read(&answer)) {
            Ok(part) => parts.extend(part),
            Err(error) => missing_nodes.push(UnconfirmedNode { node, error }),
        }
    }
    let UsageTotals { totals, models, .. } = add_up(parts);
    TenantUsage { month, totals, models, complete: missing_nodes.is_empty(), missing_nodes, daily: None }
}

fn read(answer: &AdminAnswer) -> Result<Option<UsageTotals>, String> {
    if answer.status == NOTHING {
        return Ok(None);
    }
    match serde_json::from_slice::<UsageTotals>(&answer.body) {
        Ok(totals) if totals.truncated => Err("it has more totals than it can report".to_owned()),
        Ok(totals) => Ok(Some(totals)),
        Err(_) => Err(serde_json::from_slice::<Problem>(&answer.body).map_or_else(
            |_| format!("it has responded with status {}", answer.status),
            |problem| problem.detail,
        )),
    }
}

fn find<'p>(policy: &'p Policy, id: &TenantId) -> Option<&'p Tenant> {
    policy.tenant(policy.tenant_by_id(id)?).map(Arc::as_ref)
}

fn elsewhere(state: &AdminState, policy: &Policy, tenant: &Tenant) -> Refusal {
    let view = Arc::clone(&state.view.borrow());
    let live = view.members.values().filter(|member| member.alive).map(|member| &member.announcement);
    let nodes: Vec<_> = live
        .filter(|node| permits_some_data(policy, tenant, &node.region))
        .take(NAMED_NODES_MAX)
        .map(|node| format!("{} in {}", node.node, node.region))
        .collect();
    let detail = format!(
        "this node is in {}, which may not have the usage of `{}`; call a node of its regions: {}",
        state.region,
        tenant.id,
        if nodes.is_empty() { "none is alive now".to_owned() } else { nodes.join(", ") }
    );
    Refusal::new(409, "outside-regions", "Outside the tenant's regions", detail)
}

impl Inquiry {
    fn path(&self) -> String {
        let Self { tenant, life, since_version, month, region } = self;
        format!("{PATH}{tenant}/{}/{since_version}/{month}/{region}", life.as_deref().unwrap_or_default())
    }

    fn parse(path: &str) -> Option<Self> {
        let [tenant, life, since_version, month, region] = path.split('/').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            tenant: tenant.parse().ok()?,
            life: (!life.is_empty()).then(|| life.to_owned()),
            since_version: since_version.parse().ok()?,
            month: month.to_owned(),
            region: region.parse().ok()?,
        })
    }
}

/// The path between nodes, which an [`Inquiry`] follows.
const PATH: &str = "/v1/tenant-usage/";
/// The status of a node that neither records usage nor may serve the tenant.
const NOTHING: u16 = 204;
const ANSWER_TIME_MAX: Duration = Duration::from_secs(5);
const CONCURRENT_NODES_MAX: usize = 16;
const NAMED_NODES_MAX: usize = 20;
