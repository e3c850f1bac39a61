//! A client of the gRPC health checking protocol.

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_routing::pool::CheckFailure;
use graticule_node_runtime::world::Stream;
use graticule_node_tls::http_client;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Method, StatusCode, Version};

use super::{broken, request};

/// Calls `grpc.health.v1.Health/Check` for `service`, which is empty for the server as a whole.
pub(super) async fn check_service(stream: Stream, origin: &str, service: &str) -> Result<(), CheckFailure> {
    let head = request(Method::POST, &format!("{origin}/grpc.health.v1.Health/Check"))
        .version(Version::HTTP_2)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers");
    let response = http_client::send(stream, head, encode_health_request(service)).await.map_err(broken)?;
    if response.status() != StatusCode::OK {
        return Err(CheckFailure::Status(response.status().as_u16()));
    }
    if let Some(status) = failed(response.headers()) {
        return Err(CheckFailure::Grpc(Some(status)));
    }
    let body = response.collect(RESPONSE_BYTES_MAX).await.map_err(broken)?.into_body();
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
fn is_serving(body: &[u8]) -> bool {
    body == [0, 0, 0, 0, 2, 0x08, 1]
}

/// The maximum length of a response. Longer ones fail the check.
const RESPONSE_BYTES_MAX: usize = 4 * 1024;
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
        for body in [&[0, 0, 0, 0, 2, 8, 2][..], &[0, 0, 0, 0, 0], &[], &[1, 0, 0, 0, 2, 8, 1]] {
            assert!(!is_serving(body));
        }
    }
}
