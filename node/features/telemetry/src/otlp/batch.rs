//! The content of one request to a collector, in the types of OpenTelemetry.

use opentelemetry::InstrumentationScope;
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::metrics::v1::{Metric, ResourceMetrics, ScopeMetrics};
use opentelemetry_proto::tonic::resource::v1 as proto;
use opentelemetry_proto::transform::common::tonic::ResourceAttributesWithSchema;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::SdkLogRecord;
use opentelemetry_sdk::trace::SpanData;

pub(super) enum Batch {
    Spans(Vec<SpanData>),
    Logs(Vec<SdkLogRecord>),
    /// As messages of the protocol, because only the SDK's own instruments can fill its type for metrics.
    Metrics(Vec<Metric>),
}

pub(super) fn scope() -> InstrumentationScope {
    InstrumentationScope::builder("graticule").with_version(env!("CARGO_PKG_VERSION")).build()
}

pub(super) fn metrics_request(metrics: Vec<Metric>, resource: &Resource) -> ExportMetricsServiceRequest {
    let attributes = ResourceAttributesWithSchema::from(resource).attributes.0;
    let scoped = ScopeMetrics { scope: Some((&scope(), None).into()), metrics, ..ScopeMetrics::default() };
    let of_node = ResourceMetrics {
        resource: Some(proto::Resource { attributes, ..proto::Resource::default() }),
        scope_metrics: vec![scoped],
        ..ResourceMetrics::default()
    };
    ExportMetricsServiceRequest { resource_metrics: vec![of_node] }
}
