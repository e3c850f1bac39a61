//! Reads what a collector says about a request. Its texts may quote a header, and must be redacted for the log.

use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceResponse;
use prost::Message;
use serde_json::Value;

/// The default stands for a full success.
#[derive(Debug, Default)]
pub(super) struct PartialSuccess {
    pub(super) rejected: i64,
    /// A warning if no record is rejected. It may be empty.
    pub(super) reason: String,
}

impl PartialSuccess {
    /// Reads either encoding, because not every service responds in that of the request.
    pub(super) fn read(body: &[u8]) -> Self {
        let partial = match serde_json::from_slice(body) {
            Ok(response) => Self::from_json(&response),
            Err(_) => Self::from_protobuf(body),
        };
        partial.unwrap_or_default()
    }

    /// The library's types cannot read the number as a string, which is how collectors write it.
    fn from_json(response: &Value) -> Option<Self> {
        let partial =
            response.get("partialSuccess").or_else(|| response.get("partial_success"))?.as_object()?;
        let member =
            |prefix: &str| partial.iter().find(|(key, _)| key.starts_with(prefix)).map(|(_, value)| value);
        let rejected =
            member("rejected").and_then(|count| count.as_i64().or_else(|| count.as_str()?.parse().ok()));
        let reason = member("error").and_then(Value::as_str).unwrap_or_default();
        Some(Self { rejected: rejected.unwrap_or(0), reason: reason.to_owned() })
    }

    /// The responses for all signals have the same layout.
    fn from_protobuf(body: &[u8]) -> Option<Self> {
        let partial = ExportTraceServiceResponse::decode(body).ok()?.partial_success?;
        Some(Self { rejected: partial.rejected_spans, reason: partial.error_message })
    }
}

/// Returns the reason in the body of an HTTP error. OTLP prescribes a `google.rpc.Status`, but the gateways in front of
/// hosted services send any text.
pub(super) fn refusal_reason(body: &[u8]) -> String {
    let message = match serde_json::from_slice::<Value>(body) {
        Ok(json) => MESSAGES.iter().find_map(|at| json.pointer(at)?.as_str()).map(str::to_owned),
        Err(_) => tonic_types::Status::decode(body).ok().map(|status| status.message),
    };
    message
        .filter(|message| !message.is_empty())
        .unwrap_or_else(|| String::from_utf8_lossy(body).into_owned())
}

const MESSAGES: [&str; 2] = ["/message", "/error/message"];
