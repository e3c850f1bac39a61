//! The handlers for this node's usage records. They are not passed on to other nodes, which may be in
//! regions where the names of consumers must not be recorded.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use axum::response::Response;
use graticule_node_api::{
    Problem, UsageAcknowledgeQuery, UsageAcknowledged, UsagePage, UsagePageQuery, UsageQuery, UsageTotals,
};
use graticule_node_archive::ArchiveError;
use graticule_node_calls::fleet::span_of_month;
use graticule_node_control::disks::{DiskArchive, Figures, Subject};
use graticule_node_control::problems::{ProblemKind, bad_query, panicked};
use graticule_node_control::regional::find_tenant;
use graticule_node_data::DiskId;
use graticule_node_policy::policy::TenantId;
use graticule_node_usage::UsageLog;
use graticule_node_usage::departed::{self, ArchiveCursor};
use graticule_node_usage::store::{Cursor, Selection, UsageError, UsageStore};
use graticule_node_usage_core::{is_month, month_of};

use super::AdminState;
use super::encoding::in_background;
use super::problems::AdminError;
use super::query::Query;

pub(super) async fn totals(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsageQuery>, AdminError>,
) -> Result<Response, AdminError> {
    let log = enabled(&state)?;
    let Query(UsageQuery { month, tenant, by_plan, disk }) = query?;
    let month = month.unwrap_or_else(|| month_of(log.queue().now_s()));
    if !is_month(&month) {
        return Err(bad_query("invalid month; expected a year and a month such as `2026-12`").into());
    }
    let tenant = tenant.map(|tenant| tenant.parse::<TenantId>()).transpose().map_err(bad_query)?;
    let selection = Selection { tenant, life: None, by_plan, has_consumers: true };
    let totals = match disk {
        Some(disk) => Box::pin(archived_totals(&state, &disk, month, selection)).await?,
        None => Box::pin(own_totals(&state, log, month, selection)).await?,
    };
    in_background(state, move |_| Json(totals)).await
}

pub(super) async fn records(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsagePageQuery>, AdminError>,
) -> Result<Response, AdminError> {
    let log = enabled(&state)?;
    let Query(UsagePageQuery { after }) = query?;
    let page = Box::pin(page(&state, log, after)).await?;
    in_background(state, move |_| Json(page)).await
}

pub(super) async fn acknowledge(
    State(state): State<Arc<AdminState>>,
    query: Result<Query<UsageAcknowledgeQuery>, AdminError>,
) -> Result<Json<UsageAcknowledged>, AdminError> {
    let log = enabled(&state)?;
    let Query(UsageAcknowledgeQuery { cursor }) = query?;
    let removed = if let Some((cursor, archive)) =
        ArchiveCursor::parse(&cursor).zip(DiskArchive::of(&state.tenants.disks))
    {
        from_archive(departed::acknowledge(&archive, cursor)).await?
    } else {
        let cursor = cursor.parse::<Cursor>().map_err(bad_query)?;
        let removed = from_store(log, move |store| store.acknowledge(&cursor)).await?;
        log.archive_soon();
        removed
    };
    Ok(Json(UsageAcknowledged { removed }))
}

async fn own_totals(
    state: &AdminState,
    log: &UsageLog,
    month: String,
    selection: Selection,
) -> Result<UsageTotals, Problem> {
    let span = span_of_month(&month);
    let subject = match selection.tenant.as_ref().and_then(|id| find_tenant(&state.shared, id)) {
        // The totals include predecessors, whose regions are unknown.
        Some((policy, tenant)) if tenant.life.name().is_none() => {
            Subject::of_tenant(Figures::Usage, span, &policy, &tenant)
        }
        _ => Subject::of_fleet(Figures::Usage, span),
    };
    let disks = &state.tenants.disks;
    let gaps = disks.gaps_of_live(subject).await?;
    let totals = from_store(log, move |store| store.select_totals(&month, &selection)).await?;
    Ok(UsageTotals { disk: Some(disks.own().to_string()), gaps, ..totals })
}

async fn archived_totals(
    state: &AdminState,
    disk: &str,
    month: String,
    selection: Selection,
) -> Result<UsageTotals, Problem> {
    let disks = &state.tenants.disks;
    let is_of_region =
        |disk: &DiskId| disks.list().disks.get(disk).is_some_and(|record| record.region == *disks.region());
    let Some((disk, archive)) = disk.parse::<DiskId>().ok().filter(is_of_region).zip(DiskArchive::of(disks))
    else {
        return Err(bad_query(
            "unknown disk; expected the `disk` of a gap, at a node of its region with `[archive]`",
        ));
    };
    let span = span_of_month(&month);
    let (totals, checkpoint) = from_archive(departed::totals(&archive, disk, month, selection)).await?;
    let gaps = Vec::from_iter(disks.gap_of_archived(disk, checkpoint, span));
    Ok(UsageTotals { disk: Some(disk.to_string()), gaps, ..totals })
}

/// The records of departed disks follow when all of the node's own are acknowledged, so a failing archive delays only them.
async fn page(state: &AdminState, log: &UsageLog, after: Option<String>) -> Result<UsagePage, Problem> {
    let disks = &state.tenants.disks;
    let in_archive = after.as_deref().and_then(ArchiveCursor::parse);
    let (mut page, unexported) = if in_archive.is_some() {
        (UsagePage::default(), 0)
    } else {
        let after = after.map(|cursor| cursor.parse::<Cursor>()).transpose().map_err(bad_query)?;
        from_store(log, move |store| Ok((store.page(after.as_ref())?, store.unexported()))).await?
    };
    let exporter = departed::exporter(disks).await;
    match &exporter {
        Some(archive) if unexported == 0 => {
            page = from_archive(departed::page(archive, in_archive.as_ref())).await?;
        }
        Some(_) => page.more = page.cursor.is_some(),
        None => {}
    }
    if !page.more {
        page.gaps = from_archive(departed::gaps(disks, exporter.as_ref())).await?;
    }
    Ok(page)
}

async fn from_archive<T>(reading: impl Future<Output = Result<T, ArchiveError>>) -> Result<T, Problem> {
    reading.await.map_err(|error| {
        tracing::warn!(error = %error.detail(), "cannot read the usage of departed disks");
        let detail = format!("cannot read the usage of departed disks: {error}; see the log of the node");
        ProblemKind::UsageUnavailable.with(detail)
    })
}

async fn from_store<T: Send + 'static>(
    log: &UsageLog,
    call: impl FnOnce(&mut UsageStore) -> Result<T, UsageError> + Send + 'static,
) -> Result<T, Problem> {
    log.with_store(call).await.map_err(|_| panicked())?.map_err(|error| match error {
        UsageError::UnknownCursor => ProblemKind::UnknownCursor.with(error),
        _ => ProblemKind::UsageUnavailable.with(format!("{}: {error}", UsageStore::FILE)),
    })
}

fn enabled(state: &AdminState) -> Result<&UsageLog, Problem> {
    state.usage.as_ref().ok_or_else(|| {
        let detail = format!(
            "`{}` does not record usage; add `[usage]` to its node.toml and restart it",
            state.peers.node
        );
        ProblemKind::NoUsage.with(detail)
    })
}
