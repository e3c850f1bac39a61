//! The pages about the calls of consumers: usage, its CSV file, and the call log.

use std::time::Duration;

use graticule_node_portal_core::csv;
use graticule_node_portal_core::query::{CallsQuery, UsageQuery};
use graticule_node_portal_core::view::{CallsPage, Names, UsagePage};
use tokio::time::timeout;

use super::reply::{Failure, Reply};
use super::visit::{Member, Visit};
use crate::applications;
use crate::backend::{CallSelection, LastDays};

pub(super) async fn usage(member: &Member) -> Result<Reply, Failure> {
    let Visit { server, tenant, query, now_s, .. } = &member.visit;
    let query = UsageQuery::read(query);
    let (names, consumers) = select(member, query.consumer.as_deref()).await?;
    let limited = consumers.as_ref().map(|selection| selection.consumers.as_slice());
    let (usage, quotas) = tokio::join!(
        server.reports.usage(tenant, consumers.clone(), LastDays { count: query.days, now_s: *now_s }),
        timeout(QUOTA_TIME_MAX, server.reports.quotas(tenant, limited))
    );
    let usage = usage?;
    let quotas = quotas.ok().and_then(Result::ok);
    let rendering = member.render(move |_, frame| {
        UsagePage { query: &query, names: &names, usage: &usage, quotas: quotas.as_deref() }.render(frame)
    });
    Ok(Reply::page(rendering.await?))
}

pub(super) async fn usage_csv(member: &Member) -> Result<Reply, Failure> {
    let Visit { server, tenant, query, now_s, .. } = &member.visit;
    let query = UsageQuery::read(query);
    let (names, consumers) = select(member, query.consumer.as_deref()).await?;
    let usage =
        server.reports.usage_rows(tenant, consumers, LastDays { count: query.days, now_s: *now_s }).await?;
    // The format has no place for a remark.
    let name = if usage.truncated || !usage.coverage.complete { "usage-incomplete.csv" } else { "usage.csv" };
    let text = member.visit.in_background(move || csv::usage(&usage.rows, &names)).await?;
    Ok(Reply::download("text/csv; charset=utf-8", name, text))
}

pub(super) async fn calls(member: &Member) -> Result<Reply, Failure> {
    let Visit { server, tenant, query, .. } = &member.visit;
    let query = CallsQuery::read(query);
    let history = Box::pin(applications::history(&server.applications, &member.actor())).await?;
    let selected = query.consumer.as_deref();
    // A call with a key that no team has had belongs to none. Whoever has its id may see what has become of it.
    let has_anonymous = query.request_id.is_some() && query.consumer.is_none();
    let revoked_keys = history.revoked_keys(selected);
    let consumers =
        history.select(selected).map(|selection| CallSelection { has_anonymous, revoked_keys, ..selection });
    let page = server.reports.calls(tenant, consumers, &query).await?;
    let retention = tenant.portal.as_ref().and_then(|portal| portal.calls);
    let retention_days = retention.map(|retention| retention.as_secs().div_ceil(86_400));
    let rendering = member.render(move |_, frame| {
        CallsPage { query: &query, names: &history.names, keys: &history.keys, page: &page, retention_days }
            .render(frame)
    });
    Ok(Reply::page(rendering.await?))
}

/// Returns the names of the member's applications, and whose calls a page shows.
async fn select(member: &Member, selected: Option<&str>) -> Result<(Names, Option<CallSelection>), Failure> {
    let history = Box::pin(applications::history(&member.visit.server.applications, &member.actor())).await?;
    let selection = history.select(selected);
    Ok((history.names, selection))
}

const QUOTA_TIME_MAX: Duration = Duration::from_secs(3);
