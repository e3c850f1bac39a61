//! The pages about the calls of consumers: usage, its CSV file, and the call log.

use std::time::Duration;

use graticule_node_portal_core::csv;
use graticule_node_portal_core::query::{CallsQuery, UsageQuery};
use graticule_node_portal_core::view::{CallsPage, Names, UsagePage};
use tokio::time::timeout;

use super::reply::{Failure, Reply};
use super::visit::{Member, Visit};
use crate::applications;
use crate::backend::LastDays;

pub(super) async fn usage(member: &Member) -> Result<Reply, Failure> {
    let Visit { server, tenant, query, now_s, .. } = &member.visit;
    let query = UsageQuery::read(query);
    let names = names(member).await?;
    let consumers = consumers(member.is_admin(), &names, query.consumer.as_deref());
    let (usage, quotas) = tokio::join!(
        server.reports.usage(tenant, consumers.clone(), LastDays { count: query.days, now_s: *now_s }),
        timeout(QUOTA_TIME_MAX, server.reports.quotas(tenant, consumers.as_deref()))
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
    let names = names(member).await?;
    let consumers = consumers(member.is_admin(), &names, query.consumer.as_deref());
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
    let names = names(member).await?;
    let consumers = consumers(member.is_admin(), &names, query.consumer.as_deref());
    let page = server.reports.calls(tenant, consumers, &query).await?;
    let retention = tenant.portal.as_ref().and_then(|portal| portal.calls);
    let retention_days = retention.map(|retention| retention.as_secs().div_ceil(86_400));
    let rendering = member.render(move |_, frame| {
        CallsPage { query: &query, names: &names, page: &page, retention_days }.render(frame)
    });
    Ok(Reply::page(rendering.await?))
}

async fn names(member: &Member) -> Result<Names, Failure> {
    Ok(Box::pin(applications::names(&member.visit.server.applications, &member.actor())).await?)
}

/// Returns the consumers whose calls a page shows; `None` for all. `own` are the applications of the session, so
/// `selected` can only narrow what a developer sees.
fn consumers(is_admin: bool, own: &Names, selected: Option<&str>) -> Option<Vec<String>> {
    if is_admin {
        return selected.map(|selected| vec![selected.to_owned()]);
    }
    Some(own.keys().filter(|id| selected.is_none_or(|selected| selected == *id)).cloned().collect())
}

const QUOTA_TIME_MAX: Duration = Duration::from_secs(3);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_admin_selects_consumers_beyond_the_own_applications() {
        let own = Names::from(["app-1", "app-2"].map(|id| (id.to_owned(), String::new())));
        let shown =
            |is_admin, own: &Names, selected| consumers(is_admin, own, selected).map(|ids| ids.join(" "));
        assert_eq!(shown(false, &own, None).as_deref(), Some("app-1 app-2"));
        assert_eq!(shown(false, &own, Some("app-2")).as_deref(), Some("app-2"));
        assert_eq!(shown(false, &own, Some("app-3")).as_deref(), Some(""));
        assert_eq!(shown(false, &Names::new(), None).as_deref(), Some(""));
        assert_eq!(shown(true, &own, Some("app-3")).as_deref(), Some("app-3"));
        assert_eq!(shown(true, &own, None), None);
    }
}
