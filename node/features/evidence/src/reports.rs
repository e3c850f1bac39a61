//! Assembles checkpoints and reports of evidence from the records of all nodes.
//!
//! Records have no data of clients, so any node may collect them. A node that does not contribute is named, and is a gap,
//! unless an archive has its records or it did not exist in the period.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use graticule_node_api::{EvidenceQuery, Problem};
use graticule_node_control::disks::Disks;
use graticule_node_control::peer_calls::{Answers, Peers};
use graticule_node_control::problems::{ProblemKind, bad_query};
use graticule_node_evidence_core::{Checkpoint, Head, Period, Report, Subject};
use graticule_node_policy::policy::{Life, Tenant, TenantId};
use graticule_node_runtime::world::Clock;
use graticule_node_state::NodeState;

use crate::{Asker, Recorder, StoreError};

mod answers;
mod collection;
mod daily;
mod inquiry;
mod parts;
mod turns;

use answers::Transfers;
pub use answers::add_calls;
use collection::{Collection, gap};
pub use daily::{daily_checkpoints, start_checkpoints};
use inquiry::{Inquiry, Topic};
use turns::ReportTurns;

/// The evidence of this node, and the reports in progress.
#[derive(Debug)]
pub struct Evidence {
    shared: Arc<NodeState>,
    clock: Arc<dyn Clock>,
    peers: Peers,
    disks: Arc<Disks>,
    /// `None` unless this node records evidence.
    recorder: Option<Arc<Recorder>>,
    transfers: Arc<Transfers>,
    turns: ReportTurns,
}

/// A tenant between its removal and its erasure.
#[derive(Debug)]
pub struct RemovedTenant {
    pub life: Life,
    /// In seconds since 1970, if the history still knows it.
    pub removed_s: Option<u64>,
}

/// What a caller wants a report of.
struct Wanted<'a> {
    tenant: &'a TenantId,
    life: &'a Life,
    /// `None` for the current month or that of `removed_s`, from the first record on.
    month: Option<&'a str>,
    removed_s: Option<u64>,
    asker: Asker,
    /// The other nodes check it too.
    token: Option<&'a str>,
}

impl Evidence {
    pub fn new(
        shared: Arc<NodeState>,
        clock: Arc<dyn Clock>,
        peers: Peers,
        disks: Arc<Disks>,
        recorder: Option<Arc<Recorder>>,
    ) -> Self {
        Self {
            shared,
            clock,
            peers,
            disks,
            recorder,
            transfers: Arc::default(),
            turns: ReportTurns::default(),
        }
    }

    /// Fails unless this node records evidence.
    pub fn recorder(&self) -> Result<&Arc<Recorder>, Problem> {
        self.recorder.as_ref().ok_or_else(|| {
            let detail = format!(
                "`{}` does not record evidence; add `[evidence]` to its node.toml and restart it",
                self.peers.node
            );
            ProblemKind::NoEvidence.with(detail)
        })
    }
}

/// Returns the newest record of each node, in JSON.
pub async fn checkpoint(evidence: &Evidence, token: Option<&str>) -> Result<Vec<u8>, Problem> {
    collect_heads(evidence, evidence.recorder()?.horizon_s(Asker::Operator), token).await
}

/// Like [`checkpoint`]. A node first signs a record if its chain ends before `to_s`.
fn collect_heads<'a>(
    evidence: &'a Evidence,
    to_s: u64,
    token: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
    Box::pin(async move {
        let recorder = evidence.recorder()?;
        let collection = &Collection::begin(evidence, token);
        let ask = |node| async move { collection.ask::<Head>(&node, Inquiry::Head { to_s }).await };
        let Answers { replies, missing } = collection.ask_fleet(ask).await;
        let encoding = recorder.in_background(move || {
            let heads = replies.into_iter().filter_map(|(_, head)| head).collect();
            let missing = missing.iter().map(|(node, error)| gap(node.to_string(), error)).collect();
            Checkpoint::new(heads, missing).to_json()
        });
        encoding.await.map_err(|error| unavailable(&error))
    })
}

/// Returns the report that an operator asks for, in JSON.
pub fn report<'a>(
    evidence: &'a Evidence,
    query: EvidenceQuery,
    token: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
    Box::pin(async move {
        let EvidenceQuery { tenant, month, life } = query;
        let tenant: TenantId = tenant.parse().map_err(bad_query)?;
        let life = match life {
            Some(life) => life.parse().map_err(bad_query)?,
            None => current_life(evidence, &tenant).ok_or_else(|| {
                unknown(format!(
                    "there is no tenant `{tenant}`; for one that was removed, also name its life"
                ))
            })?,
        };
        assemble(
            evidence,
            Wanted {
                tenant: &tenant,
                life: &life,
                month: month.as_deref(),
                removed_s: None,
                asker: Asker::Operator,
                token,
            },
        )
        .await
    })
}

/// Responds to an authorized call of the tenant API, which sees only the last tenant with the id.
pub fn report_for_tenant_api<'a>(
    evidence: &'a Evidence,
    tenant: &'a TenantId,
    removed: Option<RemovedTenant>,
    month: Option<&'a str>,
    token: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
    Box::pin(async move {
        evidence.recorder()?;
        let removed_s = removed.as_ref().and_then(|removed| removed.removed_s);
        let life = removed
            .map(|removed| removed.life)
            .or_else(|| current_life(evidence, tenant))
            .ok_or_else(|| unknown(format!("there is no tenant `{tenant}`")))?;
        let wanted = Wanted { tenant, life: &life, month, removed_s, asker: Asker::Tenant, token };
        assemble(evidence, wanted).await
    })
}

/// Returns the report of a month such as `2027-01` in JSON. The caller has checked that an admin of the tenant asks.
pub fn report_for_portal<'a>(
    evidence: &'a Evidence,
    tenant: &'a Tenant,
    month: &'a str,
) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
    Box::pin(async move {
        let month = Some(month);
        assemble(
            evidence,
            Wanted {
                tenant: &tenant.id,
                life: &tenant.life,
                month,
                removed_s: None,
                asker: Asker::Tenant,
                token: None,
            },
        )
        .await
    })
}

async fn assemble(evidence: &Evidence, wanted: Wanted<'_>) -> Result<Vec<u8>, Problem> {
    let Wanted { tenant, life, month, removed_s, asker, token } = wanted;
    let recorder = evidence.recorder()?;
    // The clock of the leader may have been ahead.
    let removed_s = removed_s.map(|removed_s| removed_s.min(recorder.now_s()));
    let last_s = removed_s.unwrap_or_else(|| recorder.now_s());
    let whole = month.map_or_else(|| Ok(Period::month_of(last_s)), Period::month).map_err(bad_query)?;
    refuse_erased(evidence, tenant, life)?;
    let _turn = evidence.turns.take(asker, tenant).await?;
    // A final report must reach the removal, even if tenants have used up their share of extra records.
    let candidates = [asker, Asker::Operator].map(|asker| recorder.horizon_s(asker));
    let horizon_s = candidates.into_iter().find(|horizon_s| Some(*horizon_s) > removed_s);
    let horizon_s =
        horizon_s.ok_or_else(|| busy("the records do not reach the removal yet; try again later"))?;
    let period = whole.until(horizon_s);
    let period = period.ok_or_else(|| bad_query("this month has no records yet; ask for an earlier one"))?;
    let topic = Topic { tenant: tenant.clone(), life: life.clone(), from_s: period.from, to_s: period.to };
    let (parts, mut missing) = parts::gather(&Collection::begin(evidence, token), &topic).await;
    missing.extend(parts::chains_ahead(&parts, recorder.now_s()));
    let subject = Subject::new(tenant, life);
    let is_trimmed = month.is_none();
    let encoding = recorder.in_background(move || {
        let mut report = Report::new(subject, period, parts, missing);
        if is_trimmed {
            report.trim();
        }
        report.to_json()
    });
    encoding.await.map_err(|error| unavailable(&error))
}

fn current_life(evidence: &Evidence, id: &TenantId) -> Option<Life> {
    let policy = &evidence.shared.snapshot().policy;
    Some(policy.tenant(policy.tenant_by_id(id)?)?.life.clone())
}

fn refuse_erased(evidence: &Evidence, id: &TenantId, life: &Life) -> Result<(), Problem> {
    if evidence.shared.erased_lives().covers(id.as_str(), life) {
        return Err(unknown(format!("`{id}` was erased, and its evidence can no longer be read")));
    }
    Ok(())
}

fn unknown(detail: String) -> Problem {
    ProblemKind::UnknownTenant.with(detail)
}

fn unavailable(error: &StoreError) -> Problem {
    // Tenants read this in their reports, and the error names files.
    tracing::warn!(%error, "cannot provide evidence");
    not_provided("it cannot read or write its evidence; see its log")
}

fn not_provided(detail: &str) -> Problem {
    ProblemKind::EvidenceUnavailable.with(detail)
}

fn busy(detail: &str) -> Problem {
    ProblemKind::TooManyCalls.with(detail)
}
