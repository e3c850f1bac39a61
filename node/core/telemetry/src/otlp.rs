//! Encodes spans and metrics as OTLP JSON: protobuf's mapping, with ids in hexadecimal digits and 64-bit
//! integers as strings.

use std::net::IpAddr;
use std::time::Duration;

use graticule_gossip_core::{NodeName, RegionName};
use graticule_node_base::outcome::{Outcome, Protocol, Role};
use graticule_node_policy::policy::{AddressMask, TenantId};
use serde_json::{Value, json};

use crate::metrics::{self, Family, Kind, Sample};

/// The node that telemetry data describes.
#[derive(Debug, Clone)]
pub struct Resource {
    pub node: NodeName,
    pub region: RegionName,
}

/// The span of a request at one node.
#[derive(Debug, Clone)]
pub struct Span {
    /// The trace id.
    pub trace: u128,
    /// The parent span, or `None` for the root span.
    pub parent: Option<u64>,
    pub id: u64,
    /// The end of the span, as the time since 1970.
    pub ended: Duration,
    /// The outcome of the request.
    pub outcome: Outcome,
    /// The time until a peer accepted the request, if one did.
    pub accepted: Option<Duration>,
    /// The protocol of the client.
    pub protocol: Protocol,
    /// The tenant of the request.
    pub tenant: TenantId,
    /// The region that served the request, if one did.
    pub region: Option<RegionName>,
    /// The client's address, and how much of it may be exported.
    pub client: Option<(IpAddr, AddressMask)>,
    pub method: String,
    pub host: String,
    /// The path, without the query.
    pub path: String,
}

/// Returns the content of a request to `/v1/traces`.
pub fn traces(resource: &Resource, spans: &[Span]) -> Value {
    let spans: Vec<_> = spans.iter().map(Span::encode).collect();
    json!({ "resourceSpans": [{ "resource": describe(resource), "scopeSpans": [{ "scope": scope(), "spans": spans }] }] })
}

/// Returns the content of a request to `/v1/metrics`: counters since the first time, gauges at the
/// second. Both are times since 1970.
pub fn metrics(resource: &Resource, families: &[Family], times: (Duration, Duration)) -> Value {
    let start = nanos(times.0);
    let now = nanos(times.1);
    let metrics: Vec<_> = families.iter().map(|family| metric(family, &start, &now)).collect();
    json!({ "resourceMetrics": [{ "resource": describe(resource), "scopeMetrics": [{ "scope": scope(), "metrics": metrics }] }] })
}

fn describe(resource: &Resource) -> Value {
    let attributes = [
        ("service.name", text("graticule")),
        ("service.version", text(env!("CARGO_PKG_VERSION"))),
        ("service.instance.id", text(resource.node.as_str())),
        ("cloud.region", text(resource.region.as_str())),
    ];
    json!({ "attributes": attributes.map(|(key, value)| attribute(key, value)) })
}

fn scope() -> Value {
    json!({ "name": "graticule", "version": env!("CARGO_PKG_VERSION") })
}

impl Span {
    fn encode(&self) -> Value {
        let attributes = self.required_attributes().into_iter().chain(self.optional_attributes());
        let mut encoded = json!({
            "traceId": format!("{:032x}", self.trace),
            "spanId": format!("{:016x}", self.id),
            "name": self.name(),
            "kind": SERVER,
            "startTimeUnixNano": nanos(self.ended.saturating_sub(self.outcome.total)),
            "endTimeUnixNano": nanos(self.ended),
            "attributes": attributes.map(|(key, value)| attribute(key, value)).collect::<Vec<_>>(),
            "status": { "code": if self.has_failed() { ERROR } else { UNSET } },
        });
        if let Some(parent) = self.parent {
            encoded["parentSpanId"] = format!("{parent:016x}").into();
        }
        encoded
    }

    fn name(&self) -> String {
        let role = match self.outcome.role {
            Role::Edge => "edge",
            Role::Serving => "serve",
        };
        format!("{} {role}", known_method(&self.method).unwrap_or("HTTP"))
    }

    fn has_failed(&self) -> bool {
        self.outcome.status.is_none_or(|status| status >= 500) || !self.outcome.complete
    }

    fn required_attributes(&self) -> [(&'static str, Value); 8] {
        [
            ("graticule.tenant", text(self.tenant.as_str())),
            ("graticule.role", text(self.outcome.role.label())),
            ("graticule.attempts", integer(self.outcome.attempts.into())),
            ("http.request.method", text(known_method(&self.method).unwrap_or("_OTHER"))),
            ("server.address", text(&self.host)),
            ("url.path", text(&self.path)),
            ("http.request.body.size", integer(self.outcome.bytes_up)),
            ("http.response.body.size", integer(self.outcome.bytes_down)),
        ]
    }

    fn optional_attributes(&self) -> impl Iterator<Item = (&'static str, Value)> {
        let all = [
            (
                "http.request.method_original",
                known_method(&self.method).is_none().then(|| text(&self.method)),
            ),
            ("network.protocol.version", self.protocol.version().map(text)),
            ("http.response.status_code", self.outcome.status.map(|status| integer(status.into()))),
            ("error.type", self.outcome.reason.map(|reason| text(reason.row().label))),
            ("graticule.region", self.region.as_ref().map(|region| text(region.as_str()))),
            ("graticule.accepted_us", self.accepted.map(|time| integer(time.as_micros() as u64))),
            ("client.address", self.client_address()),
        ];
        all.into_iter().filter_map(|(key, value)| Some((key, value?)))
    }

    /// Returns the part of the client's address that may be exported, if any.
    fn client_address(&self) -> Option<Value> {
        let (address, mask) = self.client?;
        mask.apply(address).map(|(address, suffix)| text(&format!("{address}{suffix}")))
    }
}

/// Returns the method if the semantic conventions know it. Clients can send any word, which would result
/// in an unlimited number of span names.
fn known_method(method: &str) -> Option<&str> {
    KNOWN_METHODS.contains(&method).then_some(method)
}

fn metric(family: &Family, start: &str, now: &str) -> Value {
    let points: Vec<_> = family.samples.iter().map(|sample| point(sample, start, now)).collect();
    let mut metric = json!({ "name": family.name, "description": family.help });
    match family.kind {
        Kind::Gauge => metric["gauge"] = json!({ "dataPoints": points }),
        Kind::Counter => {
            metric["sum"] =
                json!({ "dataPoints": points, "isMonotonic": true, "aggregationTemporality": CUMULATIVE });
        }
        Kind::Histogram => {
            metric["unit"] = "s".into();
            metric["histogram"] = json!({ "dataPoints": points, "aggregationTemporality": CUMULATIVE });
        }
    }
    metric
}

fn point(sample: &Sample, start: &str, now: &str) -> Value {
    let labels: Vec<_> = sample.labels.iter().map(|(name, value)| attribute(name, text(value))).collect();
    let mut point = match &sample.value {
        metrics::Value::Number(value) => json!({ "asDouble": value }),
        metrics::Value::Histogram { bounds_ms, counts, sum_us } => {
            let bounds: Vec<_> = bounds_ms.iter().map(|bound| *bound as f64 / 1_000.0).collect();
            let each: Vec<_> = counts.iter().map(ToString::to_string).collect();
            let count = counts.iter().sum::<u64>().to_string();
            let sum = *sum_us as f64 / 1e6;
            json!({ "count": count, "sum": sum, "bucketCounts": each, "explicitBounds": bounds })
        }
    };
    point["attributes"] = labels.into();
    point["startTimeUnixNano"] = start.into();
    point["timeUnixNano"] = now.into();
    point
}

fn attribute(key: &str, value: Value) -> Value {
    let mut attribute = json!({ "key": key });
    attribute["value"] = value;
    attribute
}

fn text(value: &str) -> Value {
    json!({ "stringValue": value })
}

fn integer(value: u64) -> Value {
    json!({ "intValue": value.to_string() })
}

fn nanos(time: Duration) -> String {
    time.as_nanos().to_string()
}

/// The methods of RFC 9110 and 5789, and QUERY.
const KNOWN_METHODS: [&str; 10] =
    ["CONNECT", "DELETE", "GET", "HEAD", "OPTIONS", "PATCH", "POST", "PUT", "QUERY", "TRACE"];
/// Numbers of OTLP's enumerations.
const SERVER: u8 = 2;
const UNSET: u8 = 0;
const ERROR: u8 = 2;
const CUMULATIVE: u8 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn span(parent: Option<u64>) -> Span {
        let outcome = Outcome {
            status: Some(200),
            reason: None,
            total: Duration::from_millis(5),
            ..Outcome::refused(Role::Edge, graticule_node_base::Reason::Draining)
        };
        Span {
            trace: 0xabc,
            parent,
            id: 0xdef,
            ended: Duration::from_secs(10),
            outcome,
            accepted: None,
            protocol: Protocol::Http2,
            tenant: "acme".parse().unwrap(),
            region: "eu".parse().ok(),
            client: Some(("203.0.113.7".parse().unwrap(), AddressMask::Network)),
            method: "GET".to_owned(),
            host: "acme.example".to_owned(),
            path: "/a".to_owned(),
        }
    }

    fn resource() -> Resource {
        Resource { node: "node-1".parse().unwrap(), region: "eu".parse().unwrap() }
    }

    #[test]
    fn span_has_ids_times_and_request_attributes() {
        let encoded = traces(&resource(), &[span(Some(7)), span(None)]);
        let spans = &encoded["resourceSpans"][0]["scopeSpans"][0]["spans"];
        assert_eq!(spans[0]["traceId"], "00000000000000000000000000000abc");
        assert_eq!(
            (&spans[0]["spanId"], &spans[0]["parentSpanId"]),
            (&"0000000000000def".into(), &"0000000000000007".into())
        );
        assert_eq!(spans[1].get("parentSpanId"), None);
        assert_eq!(
            (&spans[0]["startTimeUnixNano"], &spans[0]["endTimeUnixNano"]),
            (&"9995000000".into(), &"10000000000".into())
        );
        let attributes = spans[0]["attributes"].as_array().unwrap();
        for (key, value) in [
            ("client.address", json!({"stringValue": "203.0.113.0/24"})),
            ("url.path", json!({"stringValue": "/a"})),
            ("http.response.status_code", json!({"intValue": "200"})),
        ] {
            assert!(attributes.contains(&json!({"key": key, "value": value})), "{key} in {attributes:?}");
        }
    }

    #[test]
    fn unknown_method_is_not_part_of_span_name() {
        for (method, name, reported, original) in [
            ("POST", "POST edge", "POST", None),
            ("BREW", "HTTP edge", "_OTHER", Some("BREW")),
            ("get", "HTTP edge", "_OTHER", Some("get")),
        ] {
            let encoded = traces(&resource(), &[Span { method: method.to_owned(), ..span(None) }]);
            let span = &encoded["resourceSpans"][0]["scopeSpans"][0]["spans"][0];
            assert_eq!(span["name"], name);
            let attributes = span["attributes"].as_array().unwrap();
            let value = |key: &str| {
                let found = attributes.iter().find(|attribute| attribute["key"] == key);
                found.and_then(|attribute| attribute["value"]["stringValue"].as_str())
            };
            assert_eq!(value("http.request.method"), Some(reported));
            assert_eq!(value("http.request.method_original"), original);
        }
    }

    fn attribute_of(span: &Span, key: &str) -> Option<Value> {
        let encoded = span.encode();
        let found =
            encoded["attributes"].as_array().unwrap().iter().find(|attribute| attribute["key"] == key);
        found.map(|attribute| attribute["value"].clone())
    }

    /// The semantic conventions for HTTP leave the status of a server's span unset for 4xx.
    #[test]
    fn span_is_an_error_for_5xx_and_for_missing_or_broken_responses() {
        for (status, complete, code) in
            [(Some(499), true, 0), (Some(500), true, 2), (Some(200), false, 2), (None, true, 2)]
        {
            let mut span = span(None);
            span.outcome.status = status;
            span.outcome.complete = complete;
            assert_eq!(span.encode()["status"]["code"], code, "{status:?} {complete}");
        }
    }

    #[test]
    fn client_address_is_exported_only_as_far_as_the_tenant_permits() {
        let exported = |mask| {
            let client = Some(("2001:db8:1:2::3".parse().unwrap(), mask));
            attribute_of(&Span { client, ..span(None) }, "client.address")
        };
        assert_eq!(exported(AddressMask::Full), Some(json!({ "stringValue": "2001:db8:1:2::3" })));
        assert_eq!(exported(AddressMask::Network), Some(json!({ "stringValue": "2001:db8:1::/48" })));
        assert_eq!(exported(AddressMask::Nothing), None);
    }

    #[test]
    fn refusal_has_an_error_type_and_no_region() {
        let outcome = Outcome::refused(Role::Serving, graticule_node_base::Reason::Draining);
        let refused = Span { outcome, region: None, ..span(None) };
        assert_eq!(attribute_of(&refused, "error.type"), Some(json!({ "stringValue": "draining" })));
        assert_eq!(attribute_of(&refused, "graticule.region"), None);
        assert_eq!(attribute_of(&span(None), "error.type"), None);
    }

    fn exported(page: &metrics::Exposition) -> Value {
        let times = (Duration::from_secs(1), Duration::from_secs(2));
        metrics(&resource(), page.families(), times)["resourceMetrics"][0]["scopeMetrics"][0]["metrics"][0]
            .take()
    }

    #[test]
    fn counter_is_a_cumulative_monotonic_sum() {
        let mut page = metrics::Exposition::default();
        page.family("a_total", Kind::Counter, "Help.");
        page.sample(&[("tenant", "acme")], 3.0);
        let point = json!({
            "asDouble": 3.0,
            "attributes": [{ "key": "tenant", "value": { "stringValue": "acme" } }],
            "startTimeUnixNano": "1000000000",
            "timeUnixNano": "2000000000",
        });
        let sum = json!({ "dataPoints": [point], "isMonotonic": true, "aggregationTemporality": 2 });
        assert_eq!(exported(&page), json!({ "name": "a_total", "description": "Help.", "sum": sum }));
    }

    /// Unlike those of Prometheus, the buckets of OTLP do not include the lower ones.
    #[test]
    fn histogram_has_separate_buckets_in_seconds() {
        let mut page = metrics::Exposition::default();
        page.family("a_seconds", Kind::Histogram, "Help.");
        page.histogram(&[], &[5, 250], &[1, 2, 4], 1_500_000);
        let point = &exported(&page)["histogram"]["dataPoints"][0];
        assert_eq!(point["explicitBounds"], json!([0.005, 0.25]));
        assert_eq!(point["bucketCounts"], json!(["1", "2", "4"]));
        assert_eq!([&point["count"], &point["sum"]], [&json!("7"), &json!(1.5)]);
    }
}
