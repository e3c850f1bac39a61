//! OTLP over gRPC, with the clients of `opentelemetry-proto`. The exporters of `opentelemetry-otlp` wrap the same
//! clients, but hide how many records the collector has rejected, and how long it wants the node to wait.

use std::error::Error;
use std::future::ready;

use graticule_node_runtime::world::Stream;
use http::HeaderMap;
use hyper_util::rt::TokioIo;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceRequest;
use opentelemetry_proto::tonic::collector::logs::v1::logs_service_client::LogsServiceClient;
use opentelemetry_proto::tonic::collector::metrics::v1::metrics_service_client::MetricsServiceClient;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::trace_service_client::TraceServiceClient;
use opentelemetry_proto::transform::logs::tonic::group_logs_by_resource_and_scope;
use opentelemetry_proto::transform::trace::tonic::group_spans_by_resource_and_scope;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::LogBatch;
use tonic::codec::CompressionEncoding;
use tonic::metadata::MetadataMap;
use tonic::transport::{Channel, Endpoint};
use tonic::{Extensions, Request, Status};
use tonic_types::StatusExt;

use super::batch::{Batch, metrics_request, scope};
use super::dial::Dialer;
use super::error::SendError;
use super::response::PartialSuccess;

pub(super) struct GrpcConnection {
    channel: Channel,
    headers: HeaderMap,
    is_compressed: bool,
}

/// The channel has found its connection closed before a request.
#[derive(Debug, thiserror::Error)]
#[error("the collector has closed it")]
struct Closed;

/// Sends a message with one of the generated clients, which share no trait, and returns its partial success.
macro_rules! call {
    ($connection:expr, $client:ident, $message:expr, $rejected:ident) => {{
        let mut client = $client::new($connection.channel.clone())
            .accept_compressed(CompressionEncoding::Gzip)
            .max_decoding_message_size(RESPONSE_BYTES_MAX);
        if $connection.is_compressed {
            client = client.send_compressed(CompressionEncoding::Gzip);
        }
        let metadata = MetadataMap::from_headers($connection.headers.clone());
        let response = client.export(Request::from_parts(metadata, Extensions::new(), $message)).await;
        let partial =
            response.map_err(|status| failure(&status))?.into_inner().partial_success.unwrap_or_default();
        PartialSuccess { rejected: partial.$rejected, reason: partial.error_message }
    }};
}

impl GrpcConnection {
    pub(super) async fn open(stream: Stream, dialer: &Dialer) -> Result<Self, SendError> {
        let scheme = if dialer.target.url.is_cleartext { "http" } else { "https" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{}", dialer.authority()));
        // The channel must not reconnect by itself, because the rules are applied after connecting.
        let mut stream = Some(TokioIo::new(stream));
        let connector = tower::service_fn(move |_| ready(stream.take().ok_or(Closed)));
        let channel = endpoint.map_err(SendError::unreachable)?.connect_with_connector(connector).await;
        Ok(Self {
            channel: channel.map_err(SendError::unreachable)?,
            headers: dialer.credentials.headers.clone(),
            is_compressed: dialer.target.is_compressed,
        })
    }

    pub(super) async fn export(
        &self,
        batch: Batch,
        resource: &Resource,
    ) -> Result<PartialSuccess, SendError> {
        Ok(match batch {
            Batch::Spans(spans) => {
                let resource_spans = group_spans_by_resource_and_scope(spans, &resource.into());
                call!(self, TraceServiceClient, ExportTraceServiceRequest { resource_spans }, rejected_spans)
            }
            Batch::Logs(records) => {
                let scope = scope();
                let scoped: Vec<_> = records.iter().map(|record| (record, &scope)).collect();
                let resource_logs =
                    group_logs_by_resource_and_scope(&LogBatch::new(&scoped), &resource.into());
                call!(
                    self,
                    LogsServiceClient,
                    ExportLogsServiceRequest { resource_logs },
                    rejected_log_records
                )
            }
            Batch::Metrics(metrics) => {
                call!(self, MetricsServiceClient, metrics_request(metrics, resource), rejected_data_points)
            }
        })
    }
}

fn failure(status: &Status) -> SendError {
    // Only a status that the library has made from an error of the connection has a source.
    if let Some(cause) = std::iter::successors(status.source(), |error| (*error).source()).last() {
        let text = cause.to_string().into();
        return if cause.is::<Closed>() { SendError::Unreachable(text) } else { SendError::Connection(text) };
    }
    let retry_after = status.get_details_retry_info().and_then(|info| info.retry_delay);
    SendError::Grpc { code: status.code(), retry_after, reason: status.message().to_owned() }
}

const RESPONSE_BYTES_MAX: usize = 64 << 10;
