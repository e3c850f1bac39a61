//! OTLP over HTTP, with the exporters of `opentelemetry-otlp` on a connection that the node has opened.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::{GzDecoder, GzEncoder};
use graticule_node_config::config::OtlpProtocol;
use graticule_node_runtime::task::{self, Task};
use graticule_node_runtime::world::{Clock, Stream};
use graticule_node_tls::http_client::{USER_AGENT, retry_after};
use http::{HeaderMap, Request, Response, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    LogExporter, Protocol, RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::logs::{LogBatch, LogExporter as _};
use opentelemetry_sdk::trace::SpanExporter as _;
use prost::Message;
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::batch::{Batch, metrics_request, scope};
use super::dial::Dialer;
use super::error::SendError;
use super::response::{PartialSuccess, refusal_reason};

pub(super) struct HttpConnection {
    client: Arc<Client>,
    _driver: Task,
}

/// Sends what an exporter has encoded, with the endpoint, headers and compression of the node's settings.
#[derive(Debug)]
struct Client {
    sender: Mutex<SendRequest<Full<Bytes>>>,
    authority: String,
    path: String,
    headers: HeaderMap,
    is_json: bool,
    is_compressed: bool,
    /// How long the body of an error may take. A slow one must not turn a status that permits a retry into a timeout.
    reason_timeout: Duration,
    clock: Arc<dyn Clock>,
    /// The result of the last request, of which the exporters return only whether it has succeeded.
    result: Mutex<Option<Result<PartialSuccess, SendError>>>,
}

impl HttpConnection {
    pub(super) async fn open(stream: Stream, dialer: &Dialer) -> Result<Self, SendError> {
        let (sender, connection) =
            http1::handshake(TokioIo::new(stream)).await.map_err(SendError::unreachable)?;
        let client = Client {
            sender: Mutex::new(sender),
            authority: dialer.authority(),
            path: dialer.target.path.clone(),
            headers: dialer.credentials.headers.clone(),
            is_json: dialer.target.protocol == OtlpProtocol::HttpJson,
            is_compressed: dialer.target.is_compressed,
            reason_timeout: dialer.target.timeout / 4,
            clock: Arc::clone(&dialer.world.clock),
            result: Mutex::default(),
        };
        // An error of the connection also fails the request.
        let driver = task::spawn("collector connection", async move { drop(connection.await) });
        Ok(Self { client: Arc::new(client), _driver: driver })
    }

    pub(super) async fn is_usable(&self) -> bool {
        self.client.sender.lock().await.ready().await.is_ok()
    }

    pub(super) async fn export(
        &self,
        batch: Batch,
        resource: &Resource,
    ) -> Result<PartialSuccess, SendError> {
        match batch {
            Batch::Spans(spans) => {
                let exporter = self.configure(SpanExporter::builder().with_http()).build();
                let mut exporter = exporter.map_err(|_| SendError::Encoding)?;
                exporter.set_resource(resource);
                drop(exporter.export(spans).await);
            }
            Batch::Logs(records) => {
                let exporter = self.configure(LogExporter::builder().with_http()).build();
                let mut exporter = exporter.map_err(|_| SendError::Encoding)?;
                exporter.set_resource(resource);
                let scope = scope();
                let scoped: Vec<_> = records.iter().map(|record| (record, &scope)).collect();
                drop(exporter.export(LogBatch::new(&scoped)).await);
            }
            Batch::Metrics(metrics) => {
                let request = metrics_request(metrics, resource);
                let body = if self.client.is_json {
                    let mut json = serde_json::to_value(&request).map_err(|_| SendError::Encoding)?;
                    remove_nulls(&mut json);
                    json.to_string().into_bytes()
                } else {
                    request.encode_to_vec()
                };
                return self.client.post(body.into()).await;
            }
        }
        self.client.result.lock().await.take().unwrap_or(Err(SendError::Encoding))
    }

    fn configure<B: WithExportConfig + WithHttpConfig>(&self, builder: B) -> B {
        builder
            .with_protocol(if self.client.is_json { Protocol::HttpJson } else { Protocol::HttpBinary })
            .with_endpoint(&self.client.path)
            // Each attempt is encoded anew, from the records that the rules permit by then.
            .with_retry_policy(RetryPolicy::disabled())
            .with_shared_http_client(Arc::<Client>::clone(&self.client))
    }
}

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        // The exporters read the environment themselves, even where the settings take precedence.
        let is_compressed = request.headers().contains_key(header::CONTENT_ENCODING);
        let mut body = request.into_body();
        if is_compressed {
            body = read_all(GzDecoder::new(&*body))?;
        }
        // They also indent JSON, which triples its size.
        if self.is_json {
            body = serde_json::from_slice::<Value>(&body)?.to_string().into();
        }
        let result = self.post(body).await;
        *self.result.lock().await = Some(result);
        Ok(Response::default())
    }
}

impl Client {
    async fn post(&self, body: Bytes) -> Result<PartialSuccess, SendError> {
        let body = if self.is_compressed {
            read_all(GzEncoder::new(&*body, Compression::fast())).map_err(|_| SendError::Encoding)?
        } else {
            body
        };
        let request = self.request(body).map_err(|_| SendError::Encoding)?;
        let mut sender = self.sender.lock().await;
        sender.ready().await.map_err(SendError::unreachable)?;
        let (head, body) = sender.send_request(request).await.map_err(SendError::connection)?.into_parts();
        // The status says whether the records have arrived, so a broken body changes nothing.
        let body =
            async { Limited::new(body, RESPONSE_BYTES_MAX).collect().await.unwrap_or_default().to_bytes() };
        if !head.status.is_success() {
            let body = timeout(self.reason_timeout, body).await.unwrap_or_default();
            return Err(SendError::Http {
                status: head.status,
                retry_after: retry_after(&head.headers, self.clock.wall()),
                reason: refusal_reason(&body),
            });
        }
        Ok(PartialSuccess::read(&body.await))
    }

    fn request(&self, body: Bytes) -> http::Result<Request<Full<Bytes>>> {
        let mut head = Request::post(&self.path)
            .header(header::HOST, &self.authority)
            .header(header::USER_AGENT, USER_AGENT)
            .header(
                header::CONTENT_TYPE,
                if self.is_json { "application/json" } else { "application/x-protobuf" },
            );
        if self.is_compressed {
            head = head.header(header::CONTENT_ENCODING, "gzip");
        }
        let mut request = head.body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        Ok(request)
    }
}

/// The library writes the missing minimum and maximum of a histogram as `null`, which OpenTelemetry's collector refuses.
fn remove_nulls(json: &mut Value) {
    match json {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

fn read_all(mut reader: impl Read) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    reader.read_to_end(&mut bytes)?;
    Ok(bytes.into())
}

const RESPONSE_BYTES_MAX: usize = 64 << 10;
