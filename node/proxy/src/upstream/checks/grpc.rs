//! A client of the gRPC health checking protocol.

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_routing::pool::CheckFailure;
use graticule_node_runtime::executor::LocalExecutor;
use graticule_node_runtime::task;
use graticule_node_runtime::world::Stream;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Method, Response, StatusCode};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::TokioIo;

use super::{broken, request};

/// Calls `grpc.health.v1.Health/Check` for `service`, which is empty for the server as a whole.
pub(super) async fn check_service(
    stream: Stream,
    service: &str,
    (host, tls): (&str, bool),
) -> Result<(), CheckFailure> {
    let scheme = if tls { "https" } else { "http" };
    let request = request(Method::POST, &format!("{scheme}://{host}/grpc.health.v1.Health/Check"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(Full::new(encode_health_request(service)))
        .map_err(broken)?;
    let handshake = http2::handshake(LocalExecutor, TokioIo::new(stream));
    let (mut sender, connection) = handshake.await.map_err(broken)?;
    let _driver = task::spawn("health check", async move { drop(connection.await) });
    check_health_response(sender.send_request(request).await.map_err(broken)?).await
}

async fn check_health_response(response: Response<Incoming>) -> Result<(), CheckFailure> {
    if response.status() != StatusCode::OK {
        return Err(CheckFailure::Status(response.status().as_u16()));
    }
    if let Some(status) = failed(response.headers()) {
        return Err(CheckFailure::Grpc(Some(status)));
    }
    let body = Limited::new(response.into_body(), ANSWER_BYTES_MAX).collect().await.map_err(broken)?;
    if let Some(status) = body.trailers().and_then(failed) {
        return Err(CheckFailure::Grpc(Some(status)));
    }
    if is_serving(&body.to_bytes()) { Ok(()) } else { Err(CheckFailure::Grpc(None)) }
}

/// Returns the gRPC status if it is an error.
fn failed(fields: &HeaderMap) -> Option<u32> {
    let status = fields.get("grpc-status")?.to_str().ok()?.parse().unwrap_or(UNKNOWN);
    (status != 0).then_some(status)
}

/// Encodes `HealthCheckRequest { service }` as one gRPC message.
fn encode_health_request(service: &str) -> Bytes {
    let mut message = BytesMut::new();
    if !service.is_empty() {
        // Field 1, a string, with its length as a varint.
        message.put_u8(0x0a);
        let mut length = service.len();
        while length >= 0x80 {
            message.put_u8((length & 0x7f) as u8 | 0x80);
            length >>= 7;
        }
        message.put_u8(length as u8);
        message.put_slice(service.as_bytes());
    }
    let mut framed = BytesMut::with_capacity(5 + message.len());
    framed.put_u8(0);
    framed.put_u32(message.len() as u32);
    framed.put_slice(&message);
    framed.freeze()
}

/// Returns whether a response consists of one message, `HealthCheckResponse { status: SERVING }`.
fn is_serving(answer: &[u8]) -> bool {
    answer == [0, 0, 0, 0, 2, 0x08, 1]
}

/// The maximum length of a response. Longer ones fail the check.
const ANSWER_BYTES_MAX: usize = 4 * 1024;
/// The status `UNKNOWN`, which replaces a `grpc-status` that is not a number.
const UNKNOWN: u32 = 2;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_one_message_with_service_in_first_field() {
        assert_eq!(&encode_health_request("")[..], [0, 0, 0, 0, 0]);
        assert_eq!(&encode_health_request("a.B")[..], [0, 0, 0, 0, 5, 0x0a, 3, b'a', b'.', b'B']);
        let long = encode_health_request(&"x".repeat(200));
        assert_eq!(&long[..8], [0, 0, 0, 0, 203, 0x0a, 0xc8, 0x01]);
    }

    #[test]
    fn only_serving_status_passes() {
        assert!(is_serving(&[0, 0, 0, 0, 2, 8, 1]));
        for answer in [&[0, 0, 0, 0, 2, 8, 2][..], &[0, 0, 0, 0, 0], &[], &[1, 0, 0, 0, 2, 8, 1]] {
            assert!(!is_serving(answer));
        }
    }
}
