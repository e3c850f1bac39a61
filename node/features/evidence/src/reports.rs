//! Assembles checkpoints and reports of evidence from the records of all nodes.
//!
//! Records have no data of clients, so any node may collect them. A node that does not contribute is named, and is a gap.

use std::sync::Arc;

use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, header};
use axum::response::{IntoResponse, Response};
use graticule_node_api::{EvidenceQuery, Problem};
use graticule_node_evidence::{Asker, Recorder, StoreError};
use graticule_node_evidence_core::{Checkpoint, Period, Report, Subject};
use graticule_node_policy::policy::{Life, Tenant, TenantId};

use super::access::bearer;
use super::problems::{self, bad_query, parameters};
use super::{AdminState, problem};

mod answers;
mod collection;
mod inquiry;
mod keys;
mod turns;

use answers::Transfers;
pub(super) use answers::answer_peer;
use collection::collect;
use inquiry::Inquiry;
pub(super) use inquiry::is_peer_call;
pub use keys::key_source;
use turns::ReportTurns;

/// The evidence of this node, and the reports in progress.
#[derive(Debug)]
pub struct Evidence {
    pub(super) recorder: Arc<Recorder>,
    transfers: Arc<Transfers>,
    turns: ReportTurns,
}

/// What a caller wants a report of.
struct Wanted<'a> {
    tenant: &'a TenantId,
    life: &'a Life,
    /// `None` for the current month, from the first record on.
    month: Option<&'a str>,
    asker: Asker,
    /// The other nodes check it too.
    token: Option<&'a str>,
}

impl Evidence {
    pub fn new(recorder: Arc<Recorder>) -> Self {
        Self { recorder, transfers: Arc::default(), turns: ReportTurns::default() }
    }
}

pub(super) async fn checkpoint(State(state): State<Arc<AdminState>>, headers: HeaderMap) -> Response {
    let collecting = async {
        let recorder = &enabled(&state)?.recorder;
        let inquiry = Inquiry::Head { to_s: recorder.horizon_s(Asker::Operator) };
        let collected = collect(&state, &inquiry, bearer(&headers)).await;
        let encoding = recorder.in_background(move || {
            let (heads, missing) = collected.parse();
            Checkpoint::new(heads, missing).to_json()
        });
        encoding.await.map_err(|error| unavailable(&error))
    };
    collecting.await.map_or_else(problems::problem, json)
}

pub(super) async fn report(
    State(state): State<Arc<AdminState>>,
    headers: HeaderMap,
    query: Result<Query<EvidenceQuery>, QueryRejection>,
) -> Response {
    let assembling = async {
        enabled(&state)?;
        let EvidenceQuery { tenant, month, life } = parameters(query)?;
        let tenant: TenantId = tenant.parse().map_err(bad_query)?;
        let life = match life {
            Some(life) => life.parse().map_err(bad_query)?,
            None => current_life(&state, &tenant).ok_or_else(|| {
                unknown(format!(
                    "there is no tenant `{tenant}`; for one that was removed, also name its life"
                ))
            })?,
        };
        let token = bearer(&headers);
        assemble(
            &state,
            Wanted { tenant: &tenant, life: &life, month: month.as_deref(), asker: Asker::Operator, token },
        )
        .await
    };
    assembling.await.map_or_else(problems::problem, json)
}

/// Responds to an authorized call of the tenant API, which sees only the tenant that has the id now.
pub(super) async fn report_for_tenant_api(
    state: &Arc<AdminState>,
    tenant: &TenantId,
    month: Option<&str>,
    headers: &HeaderMap,
) -> Result<Response, Problem> {
    enabled(state)?;
    let life =
        current_life(state, tenant).ok_or_else(|| unknown(format!("there is no tenant `{tenant}`")))?;
    let wanted = Wanted { tenant, life: &life, month, asker: Asker::Tenant, token: bearer(headers) };
    assemble(state, wanted).await.map(json)
}

/// Returns the report of a month such as `2027-01` in JSON. The caller has checked that an admin of the tenant asks.
pub(super) async fn report_for_portal(
    state: &Arc<AdminState>,
    tenant: &Tenant,
    month: &str,
) -> Result<Vec<u8>, Problem> {
    let month = Some(month);
    assemble(
        state,
        Wanted { tenant: &tenant.id, life: &tenant.life, month, asker: Asker::Tenant, token: None },
    )
    .await
}

async fn assemble(state: &Arc<AdminState>, wanted: Wanted<'_>) -> Result<Vec<u8>, Problem> {
    let Wanted { tenant, life, month, asker, token } = wanted;
    let Evidence { recorder, turns, .. } = enabled(state)?;
    let whole =
        month.map_or_else(|| Ok(Period::month_of(recorder.now_s())), Period::month).map_err(bad_query)?;
    refuse_erased(state, tenant, life)?;
    let _turn = turns.take(asker, tenant).await?;
    let period = whole.until(recorder.horizon_s(asker));
    let period = period.ok_or_else(|| bad_query("this month has no records yet; ask for an earlier one"))?;
    let inquiry =
        Inquiry::Part { tenant: tenant.clone(), life: life.clone(), from_s: period.from, to_s: period.to };
    let collected = collect(state, &inquiry, token).await;
    let subject = Subject::new(tenant, life);
    let is_trimmed = month.is_none();
    let encoding = recorder.in_background(move || {
        let (parts, missing) = collected.parse();
        let mut report = Report::new(subject, period, parts, missing);
        if is_trimmed {
            report.trim();
        }
        report.to_json()
    });
    encoding.await.map_err(|error| unavailable(&error))
}

fn current_life(state: &AdminState, id: &TenantId) -> Option<Life> {
    let policy = &state.shared.snapshot().policy;
    Some(policy.tenant(policy.tenant_by_id(id)?)?.life.clone())
}

fn refuse_erased(state: &AdminState, id: &TenantId, life: &Life) -> Result<(), Problem> {
    if state.shared.erased_lives().covers(id.as_str(), life) {
        return Err(unknown(format!("`{id}` was erased, and its evidence can no longer be read")));
    }
    Ok(())
}

fn enabled(state: &AdminState) -> Result<&Evidence, Problem> {
    state.evidence.as_ref().ok_or_else(|| {
        let detail = format!(
            "`{}` does not record evidence; add `[evidence]` to its node.toml and restart it",
            state.node
        );
        problem(409, "no-evidence", "No evidence", detail)
    })
}

fn json(body: Vec<u8>) -> Response {
    ([(header::CONTENT_TYPE, "application/json")], body).into_response()
}

fn unknown(detail: String) -> Problem {
    problem(404, "unknown-tenant", "Unknown tenant", detail)
}

fn unavailable(error: &StoreError) -> Problem {
    // Tenants read this in their reports, and the error names files.
    tracing::warn!(%error, "cannot provide evidence");
    not_provided("it cannot read or write its evidence; see its log")
}

fn not_provided(detail: &str) -> Problem {
    problem(503, "evidence-unavailable", "Evidence is unavailable", detail.to_owned())
}

fn busy(detail: &str) -> Problem {
    problem(429, "too-many-calls", "Too many calls", detail.to_owned())
}
