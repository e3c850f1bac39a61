//! Completed requests.

use graticule_node_api::{List, LoggedRequest, Reported};

use super::{Cell, Row, Screen, rate, titles};
use crate::description::Description;
use crate::fleet::Fleet;
use crate::subscriptions::RequestFilter;
use crate::theme::Level;

pub(super) const SCREEN: Screen = Screen {
    name: "requests",
    summary: "requests as they end: requests [tenant=ID] [region=NAME] [outcome=5xx]",
    columns: |_| {
        titles(&["TIME", "NODE", "TENANT", "SERVED IN", "STATUS", "OUTCOME", "TOOK MS", "CLIENT", "PATH"])
    },
    aliases: &["re", "logs"],
    prose: &["PATH"],
    optional: &["CLIENT", "PATH", "SERVED IN"],
    scope_keys: &["tenant", "region", "outcome"],
    lists: &[List::Requests],
    rows,
    detail,
    ..Screen::PLAIN
};

fn detail(fleet: &Fleet, key: &str) -> Option<Description> {
    let (_, Reported { item: request, .. }) = fleet.requests.items.iter().find(|(known, _)| known == key)?;
    let status = request
        .status
        .map_or_else(|| "none: the client has disconnected".to_owned(), |status| status.to_string());
    let rules: Vec<_> = request.waf_rules.iter().map(u32::to_string).collect();
    Some(
        Description::default()
            .field("Time", &request.time)
            .optional("Tenant", request.tenant.as_ref())
            .optional("Method", request.method.as_ref())
            .optional("Host", request.host.as_ref())
            .optional("Path", request.path.as_ref())
            .optional("Client", request.client.as_ref())
            .optional("Consumer", request.consumer.as_ref())
            .optional("Credentials", request.consumer_fault.as_ref())
            .marked("Status", status, severity(request.status))
            .optional("Refused as", request.reason.as_ref())
            .optional("Response", (!request.complete).then_some("ended early"))
            .optional("Duration", request.duration_ms.map(|ms| format!("{} ms", rate(ms).text)))
            .field("Node", format!("{} ({}, {})", request.node, request.role, request.protocol))
            .field("Regions", request.regions.join(" to "))
            .optional("Firewall", request.waf.as_ref())
            .optional("Score", request.waf_score)
            .optional("Matched rules", (!rules.is_empty()).then(|| rules.join(" ")))
            .optional("Cache", request.cache.as_ref())
            .optional("Cache reason", request.cache_reason.as_ref())
            .optional("Pool", request.pool.as_ref())
            .optional("Backend", request.backend.as_ref())
            .field("Attempts", request.attempts)
            .field("Bytes", format!("{} up, {} down", request.bytes_up, request.bytes_down))
            .optional("Request id", request.request_id.as_ref())
            .optional("Trace id", request.trace_id.as_ref()),
    )
}

fn rows(fleet: &Fleet, scope: &RequestFilter) -> Vec<Row> {
    fleet
        .requests
        .items
        .iter()
        .filter(|(_, request)| scope.admits(&request.item))
        .map(|(key, request)| row(key, request))
        .collect()
}

fn row(key: &str, Reported { item: request, .. }: &Reported<LoggedRequest>) -> Row {
    let LoggedRequest { status, reason, decision, complete, .. } = request;
    let is_detected = request.waf.as_deref() == Some("detected");
    let outcome: &str = match reason {
        Some(reason) => reason,
        None if !complete => "aborted",
        None if is_detected => "waf-detected",
        None => request.cache.as_ref().filter(|result| *result != "bypass").unwrap_or(decision),
    };
    let outcome = match request.waf_rules.as_slice() {
        [] => outcome.to_owned(),
        [rule] => format!("{outcome} {rule}"),
        [rule, more @ ..] => format!("{outcome} {rule} +{}", more.len()),
    };
    let served = if request.decision == "refuse" { None } else { request.regions.last() };
    let cells = vec![
        Cell::text(time_of_day(&request.time)),
        Cell::text(&request.node),
        Cell::text(request.tenant.as_deref().unwrap_or("-")),
        Cell::text(served.map_or("-", String::as_str)),
        Cell::optional(*status, |status| Cell::number(status.into(), 0)).at(severity(*status)),
        Cell::text(outcome).at_if(Level::Warning, !complete || reason.is_some() || is_detected),
        Cell::optional(request.duration_ms, rate),
        Cell::text(request.client.as_deref().unwrap_or_default()),
        Cell::text(request.path.as_deref().unwrap_or_default()),
    ];
    Row { tenant: request.tenant.clone(), ..Row::new(key, cells) }
}

/// Returns the severity of a status, which is absent if the client has disconnected.
fn severity(status: Option<u16>) -> Level {
    match status {
        Some(500..) | None => Level::Error,
        Some(400..) => Level::Warning,
        _ => Level::Normal,
    }
}

/// Returns the time of `2026-01-31T12:34:56.789012Z` without the date and with milliseconds.
fn time_of_day(time: &str) -> &str {
    time.split_once('T').map_or(time, |(_, time)| time.get(..12).unwrap_or(time))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn outcome_names_the_rules_of_the_firewall() {
        let item = json!({
            "time": "2026-01-01T00:00:00Z", "node": "fra-1", "role": "edge", "protocol": "HTTP/2", "tenant": "acme",
            "regions": ["fra"], "decision": "local", "status": 200, "complete": true,
            "waf": "detected", "waf_score": 10, "waf_rules": [930_120, 932_160],
        });
        let request = json!({ "reporter": "fra-1", "reporter_region": "fra", "item": item });
        assert_eq!(
            row("1", &serde_json::from_value(request).unwrap()).cells[5].text,
            "waf-detected 930120 +1"
        );
    }
}
