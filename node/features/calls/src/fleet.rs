//! The call log and the daily totals of a tenant at all nodes, for its portal and the tenant API.

use graticule_gossip_core::NodeName;
use graticule_node_api::Problem;
use graticule_node_api::tenants::{CallPage, Coverage, DailyUsage, Locations, UsageRows};
use graticule_node_calls_core::{Cursor, Found, Grouping, Report, Search, UsageQuery, merge_pages};
use graticule_node_policy::policy::Tenant;

use crate::AdminState;
use crate::problems::bad_query;

mod answer;
mod gather;

pub(crate) use answer::answer_peer;
use gather::gather;
pub(crate) use graticule_node_calls_core::{Days, Filter};

/// Selects a page of the call log.
#[derive(Debug, Clone, Default)]
pub(crate) struct CallSearch {
    pub(crate) filter: Filter,
    /// The first digit of the status.
    pub(crate) status_class: Option<u8>,
    pub(crate) request_id: Option<String>,
    /// The `next` of the previous page.
    pub(crate) cursor: Option<String>,
    pub(crate) limit: usize,
}

/// Returns a page of calls, newest first.
pub(crate) async fn calls(
    state: &AdminState,
    tenant: &Tenant,
    search: CallSearch,
) -> Result<CallPage, Problem> {
    let CallSearch { filter, status_class, request_id, cursor, limit } = search;
    check(&filter, request_id.as_deref())?;
    let cursor = cursor.as_deref().map(str::parse::<Cursor>).transpose().map_err(bad_query)?;
    let limit = limit.clamp(1, Search::LIMIT_MAX);
    let question = |node: &NodeName| {
        let before_us = cursor.as_ref().map_or(u64::MAX, |cursor| cursor.before_us(node));
        Search { filter: filter.clone(), status_class, request_id: request_id.clone(), before_us, limit }
    };
    let merge = move |parts: Vec<(NodeName, Found)>, coverage: Coverage| {
        let lost_calls = parts.iter().map(|(_, found)| found.lost_calls).fold(0, u64::saturating_add);
        let (calls, next) = merge_pages(parts, limit);
        CallPage {
            calls,
            next: next.map(|next| next.to_string()),
            coverage: Coverage { lost_calls, ..coverage },
        }
    };
    gather(state, tenant, question, merge).await
}

/// Returns the totals by day, by operation and by consumer.
pub(crate) async fn usage(
    state: &AdminState,
    tenant: &Tenant,
    filter: Filter,
    days: Days,
) -> Result<DailyUsage, Problem> {
    let groupings = vec![Grouping::Days, Grouping::Operations, Grouping::Consumers];
    let present = move |report: Report, coverage| DailyUsage {
        total: report.total(),
        days: report.days(days),
        operations: report.rows(Grouping::Operations),
        consumers: report.rows(Grouping::Consumers),
        truncated: report.is_truncated,
        coverage,
    };
    report(state, tenant, UsageQuery { filter, days, groupings }, present).await
}

/// Returns one row for each day, consumer and operation.
pub(crate) async fn usage_rows(
    state: &AdminState,
    tenant: &Tenant,
    filter: Filter,
    days: Days,
) -> Result<UsageRows, Problem> {
    rows(state, tenant, filter, days, Grouping::Details).await
}

/// Returns one row for each consumer and API that it has called.
pub(crate) async fn callers(state: &AdminState, tenant: &Tenant, days: Days) -> Result<UsageRows, Problem> {
    rows(state, tenant, Filter::default(), days, Grouping::Callers).await
}

/// Returns in which countries calls were received and served.
pub(crate) async fn locations(state: &AdminState, tenant: &Tenant, days: Days) -> Result<Locations, Problem> {
    let query = UsageQuery { filter: Filter::default(), days, groupings: vec![Grouping::Locations] };
    report(state, tenant, query, |report, coverage| Locations { rows: report.locations(), coverage }).await
}

async fn rows(
    state: &AdminState,
    tenant: &Tenant,
    filter: Filter,
    days: Days,
    grouping: Grouping,
) -> Result<UsageRows, Problem> {
    let present = move |report: Report, coverage| UsageRows {
        rows: report.rows(grouping),
        truncated: report.is_truncated,
        coverage,
    };
    report(state, tenant, UsageQuery { filter, days, groupings: vec![grouping] }, present).await
}

async fn report<T: Send + 'static>(
    state: &AdminState,
    tenant: &Tenant,
    query: UsageQuery,
    present: impl FnOnce(Report, Coverage) -> T + Send + 'static,
) -> Result<T, Problem> {
    check(&query.filter, None)?;
    let add_up = move |parts: Vec<(NodeName, Report)>, coverage: Coverage| {
        let report = Report::sum(parts.into_iter().map(|(_, report)| report));
        let coverage = Coverage { lost_calls: report.lost_calls, ..coverage };
        present(report, coverage)
    };
    gather(state, tenant, |_| query.clone(), add_up).await
}

/// Keeps a question within the size of a call between nodes.
fn check(filter: &Filter, request_id: Option<&str>) -> Result<(), Problem> {
    if filter.consumers.as_ref().is_some_and(|consumers| consumers.len() > CONSUMERS_MAX) {
        return Err(bad_query(format!(
            "more than {CONSUMERS_MAX} applications are selected; select one of them"
        )));
    }
    let texts = [filter.api.as_deref(), filter.operation.as_deref(), request_id];
    if texts.into_iter().flatten().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(bad_query(format!(
            "an API, an operation or a request id has at most {TEXT_BYTES_MAX} bytes"
        )));
    }
    Ok(())
}

const CONSUMERS_MAX: usize = 400;
const TEXT_BYTES_MAX: usize = 256;
