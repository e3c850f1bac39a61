//! Which endpoints result from lists and events.

use serde_json::{Value, json};

use super::*;

fn slice(name: &str, ports: &Value, pods: &[(&str, Value)]) -> Value {
    let pods: Vec<_> =
        pods.iter().map(|(ip, conditions)| json!({"addresses": [ip], "conditions": conditions})).collect();
    let labels = json!({"kubernetes.io/service-name": "api"});
    let metadata = json!({"namespace": "shop", "name": name, "resourceVersion": "8", "labels": labels});
    json!({"metadata": metadata, "ports": ports, "endpoints": (!pods.is_empty()).then_some(pods)})
}

fn http(port: u32) -> Value {
    json!([{"name": "http", "port": port}])
}

fn listed(service: &str, items: &[Value]) -> Mirror {
    let mut mirror = Mirror::default();
    mirror.add(Arc::new(Service::parse(&format!("kubernetes:{service}")).unwrap()));
    assert_eq!(mirror.poll_report(), None);
    let mut slices = Slices::default();
    let page = json!({"metadata": {"resourceVersion": "7"}, "items": items}).to_string();
    assert_eq!(slices.add_page(page.as_bytes()).unwrap(), None);
    mirror.handle_list(slices);
    mirror
}

/// Returns the addresses of the next report, followed by its error.
fn reported(mirror: &mut Mirror) -> Vec<String> {
    let (_, report) = mirror.poll_report().unwrap();
    let addresses = report.endpoints.unwrap().into_iter().map(|endpoint| endpoint.address.to_string());
    addresses.chain(report.error.map(|error| error.to_string())).collect()
}

fn send(mirror: &mut Mirror, kind: &str, object: &Value) -> Result<(), ResponseError> {
    let line = json!({"type": kind, "object": object}).to_string();
    mirror.handle_event(Event::parse_all(line.as_bytes())?.remove(0))
}

#[test]
fn nulls_repeated_addresses_and_missing_conditions_are_accepted() {
    let items = [
        slice("a", &Value::Null, &[]),
        slice("b", &http(80), &[("10.0.0.1", json!({})), ("10.0.0.2", json!({"ready": false}))]),
        slice("c", &http(80), &[("10.0.0.1", json!({"ready": true})), ("10.0.0.3", Value::Null)]),
        slice("d", &http(80), &[("fd00::1", json!({}))]),
        slice("e", &http(70_000), &[("10.0.0.4", json!({}))]),
    ];
    assert_eq!(reported(&mut listed("shop/api:http", &items)), ["10.0.0.1:80", "10.0.0.3:80"]);
    assert_eq!(reported(&mut listed("shop/api:http", &items[3..])), ["[fd00::1]:80"]);
    assert!(reported(&mut listed("shop/api:http", &items[..1])).is_empty());
}

#[test]
fn each_slice_has_its_own_number_for_a_named_port() {
    let two = json!([{"name": "metrics", "port": 9090}, {"name": "http", "port": 8080}]);
    let items =
        [slice("a", &two, &[("10.0.0.1", json!({}))]), slice("b", &http(3000), &[("10.0.0.2", json!({}))])];
    assert_eq!(reported(&mut listed("shop/api:http", &items)), ["10.0.0.1:8080", "10.0.0.2:3000"]);
    assert_eq!(reported(&mut listed("shop/api:9090", &items)), ["10.0.0.1:9090"]);
    for wrong in ["shop/api:80", "shop/api"] {
        assert!(reported(&mut listed(wrong, &items[..1]))[0].ends_with("`:metrics` or `:http`"));
    }
    assert!(reported(&mut listed("other/api", &items))[0].starts_with("no EndpointSlice"));
}

#[test]
fn terminating_pods_serve_only_while_none_is_ready() {
    let terminating = |serving| json!({"ready": false, "serving": serving, "terminating": true});
    let old = slice("a", &http(80), &[("10.0.0.1", terminating(true)), ("10.0.0.2", terminating(false))]);
    let new = slice("b", &http(80), &[("10.0.0.3", json!({}))]);
    let mut mirror = listed("shop/api", &[old]);
    assert_eq!(reported(&mut mirror), ["10.0.0.1:80"]);
    send(&mut mirror, "ADDED", &new).unwrap();
    assert_eq!(reported(&mut mirror), ["10.0.0.3:80"]);
    send(&mut mirror, "DELETED", &new).unwrap();
    assert_eq!(reported(&mut mirror), ["10.0.0.1:80"]);
}

#[test]
fn relabelled_slice_leaves_its_service() {
    let mut item = slice("a", &http(80), &[("10.0.0.1", json!({}))]);
    let mut mirror = listed("shop/api", &[item.clone(), slice("b", &Value::Null, &[])]);
    reported(&mut mirror);
    item["metadata"]["labels"]["kubernetes.io/service-name"] = json!("other");
    send(&mut mirror, "MODIFIED", &item).unwrap();
    assert!(reported(&mut mirror).is_empty());
}

#[test]
fn bookmark_advances_the_version_and_error_keeps_the_endpoints() {
    let mut mirror = listed("shop/api", &[slice("a", &http(80), &[("10.0.0.1", json!({}))])]);
    reported(&mut mirror);
    send(&mut mirror, "BOOKMARK", &json!({"metadata": {"resourceVersion": "12"}, "ports": null})).unwrap();
    assert_eq!(mirror.version(), "12");
    assert_eq!(mirror.poll_report(), None);
    assert!(matches!(
        send(&mut mirror, "ERROR", &json!({"code": 410})),
        Err(ResponseError::Status { code: 410, .. })
    ));
    mirror.set_error(Some("down".into()));
    assert_eq!(reported(&mut mirror), ["10.0.0.1:80", "down"]);
}

#[test]
fn nonsense_is_not_an_empty_list() {
    for body in
        ["", "{}", "[]", r#"{"metadata": {"resourceVersion": "1"}}"#, r#"{"metadata": {}, "items": []}"#]
    {
        assert!(Slices::default().add_page(body.as_bytes()).is_err(), "{body}");
    }
}

#[test]
fn lines_are_joined_across_chunks_and_limited() {
    let mut lines = EventLines::default();
    assert_eq!(lines.push(b"a").unwrap(), b"");
    assert_eq!(lines.push(b"b\nc\nd").unwrap(), b"ab\nc\n");
    assert!(lines.push(&vec![b'x'; 4 << 20]).is_err());
    assert!(lines.finish().is_err());
}
