//! Consul's blocking queries for the healthy instances of a service.

use std::time::Duration;

use graticule_node_base::resolved::Instance;
use graticule_node_policy::policy::Service;
use serde::Deserialize;

use crate::ResponseError;

/// Returns the path and query. With an `index`, Consul responds when the service changes, or after `wait`.
pub fn target(service: &Service, index: Option<u64>, wait: Duration) -> String {
    let tag = service.selector.as_ref().map_or_else(String::new, |tag| format!("&tag={tag}"));
    let blocking = index.map_or_else(String::new, |index| format!("&index={index}&wait={}s", wait.as_secs()));
    format!("/v1/health/service/{}?passing=true{tag}{blocking}", service.name)
}

/// Returns the index of the next query. The index falls when Consul is restored, and a query with the old one would miss
/// changes. With 0, it would not block.
pub fn next_index(sent: Option<u64>, received: u64) -> Option<u64> {
    Some(received.max(1)).filter(|received| Some(*received) >= sent)
}

/// Reads the body of a response.
pub fn instances(body: &[u8]) -> Result<Vec<Instance>, ResponseError> {
    let instance = |Entry { node, service }| Instance {
        host: service.address.filter(|address| !address.is_empty()).unwrap_or(node.address),
        port: service.port,
        weight: service.weights.map_or(1, |weights| weights.passing),
        priority: 0,
    };
    Ok(serde_json::from_slice::<Vec<Entry>>(body)?.into_iter().map(instance).collect())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Entry {
    node: Node,
    service: Registration,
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
    fn nonsense_is_not_an_empty_list() {
        for body in ["", "null", "{}", "[{}]", "<html>"] {
            assert!(instances(body.as_bytes()).is_err(), "{body}");
        }
    }
}
