//! Consul's blocking queries for the healthy instances of a service.

use std::time::Duration;

use graticule_node_base::resolved::Instance;
use graticule_node_policy::policy::Service;
use serde::Deserialize;

use crate::protocols::ResponseError;

/// Returns the path and query. With an `index`, Consul responds when the service changes, or after `wait`.
pub(crate) fn target(service: &Service, index: Option<u64>, wait: Duration) -> String {
    let tag = service.selector.as_ref().map(|tag| format!("tag={tag}"));
    let blocking = index.map(|index| format!("index={index}&wait={}s", wait.as_secs()));
    // `passing=true` would hide instances with a warning.
    let query = tag.into_iter().chain(blocking).collect::<Vec<_>>().join("&");
    format!("/v1/health/service/{}{}{query}", service.name, if query.is_empty() { "" } else { "?" })
}

/// Returns the index of the next query. The index falls when Consul is restored, and a query with the old one would miss
/// changes. With 0, it would not block.
pub(crate) fn next_index(sent: Option<u64>, received: u64) -> Option<u64> {
    Some(received.max(1)).filter(|received| Some(*received) >= sent)
}

/// Reads the instances without a critical check. One with a warning has its weight for that state, and with a weight of 0
/// is used only if no other is.
pub(crate) fn instances(body: &[u8]) -> Result<Vec<Instance>, ResponseError> {
    let instance = |Entry { node, service, checks }| {
        let weights = service.weights.unwrap_or(Weights { passing: 1, warning: None });
        let worst = checks.into_iter().flatten().map(|check: Check| check.status).max();
        let (weight, priority) = match (worst, weights.warning.unwrap_or(1)) {
            (None | Some(Status::Passing), _) => (weights.passing, 0),
            (Some(Status::Warning), 0) => (1, 1),
            (Some(Status::Warning), weight) => (weight, 0),
            (Some(Status::Critical), _) => return None,
        };
        let host = service.address.filter(|address| !address.is_empty()).unwrap_or(node.address);
        Some(Instance { host, port: service.port, weight, priority })
    };
    Ok(serde_json::from_slice::<Vec<Entry>>(body)?.into_iter().filter_map(instance).collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    node: Node,
    service: Registration,
    /// Those of the instance and of its node.
    checks: Option<Vec<Check>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Check {
    status: Status,
}

#[derive(Deserialize, PartialEq, Eq, PartialOrd, Ord)]
#[serde(rename_all = "lowercase")]
enum Status {
    Passing,
    Warning,
    #[serde(other)]
    Critical,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Node {
    address: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Registration {
    address: Option<String>,
    #[serde(default)]
    port: u16,
    weights: Option<Weights>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Weights {
    passing: u32,
    warning: Option<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_that_falls_is_reset_and_is_never_zero() {
        assert_eq!(next_index(Some(7), 9), Some(9));
        assert_eq!(next_index(Some(7), 7), Some(7));
        assert_eq!(next_index(Some(7), 3), None);
        assert_eq!(next_index(None, 0), Some(1));
    }

    #[test]
    fn empty_service_address_means_that_of_the_node() {
        let body = br#"[
            {"Node": {"Address": "10.0.0.1"}, "Service": {"Address": "", "Port": 80, "Weights": {"Passing": 3}}},
            {"Node": {"Address": "10.0.0.1"}, "Service": {"Address": "a.internal", "Port": 81}}]"#;
        let found = instances(body).unwrap();
        let found: Vec<_> =
            found.iter().map(|instance| (&*instance.host, instance.port, instance.weight)).collect();
        assert_eq!(found, [("10.0.0.1", 80, 3), ("a.internal", 81, 1)]);
    }

    #[test]
    fn warning_lowers_the_weight_and_only_a_critical_check_removes_an_instance() {
        let found = |status: &str, warning: u32| {
            let body = serde_json::json!([{
                "Node": {"Address": "10.0.0.1"},
                "Service": {"Port": 80, "Weights": {"Passing": 9, "Warning": warning}},
                "Checks": [{"Status": status}, {"Status": "passing"}],
            }]);
            instances(body.to_string().as_bytes())
                .unwrap()
                .first()
                .map(|found| (found.weight, found.priority))
        };
        assert_eq!(found("passing", 2), Some((9, 0)));
        assert_eq!(found("warning", 2), Some((2, 0)));
        assert_eq!(found("warning", 0), Some((1, 1)));
        assert_eq!([found("critical", 2), found("maintenance", 2)], [None, None]);
    }

    #[test]
    fn nonsense_is_not_an_empty_list() {
        for body in ["", "null", "{}", "[{}]", "<html>"] {
            assert!(instances(body.as_bytes()).is_err(), "{body}");
        }
    }
}
