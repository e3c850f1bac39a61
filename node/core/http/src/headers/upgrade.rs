//! Converts upgrades between HTTP/2, which uses an extended `CONNECT`, and HTTP/1.1, which uses the
//! `Upgrade` header.

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use graticule_node_base::Reason;
use http::header::HeaderName;
use http::{Method, StatusCode};

use super::Headers;

/// Converts an extended `CONNECT` for `protocol` (RFC 8441) to an upgrade request of HTTP/1.1.
///
/// A WebSocket needs a key in HTTP/1.1 only. It is generated from the random number `random` and
/// returned. The server's response must [prove](is_websocket_accepted) with it that the server supports
/// the protocol.
pub fn connect_to_upgrade(
    method: &mut Method,
    headers: &mut Headers,
    protocol: &str,
    random: u128,
) -> Result<Option<String>, Reason> {
    if !is_forwardable(protocol) {
        return Err(Reason::NotSupported);
    }
    *method = Method::GET;
    headers.insert("upgrade", protocol);
    let key = is_websocket(protocol).then(|| STANDARD.encode(random.to_be_bytes()));
    if let Some(key) = &key {
        headers.insert(KEY, key);
    }
    Ok(key)
}

/// Returns whether a 101 response contains the `Sec-WebSocket-Accept` that belongs to the key of the
/// request.
pub fn is_websocket_accepted(headers: &Headers, key: &str) -> bool {
    headers.get(ACCEPT) == Some(websocket_accept(key).as_bytes())
}

/// Converts a 101 response of HTTP/1.1 to the response to an extended `CONNECT`: a success, after which
/// the connection's data is sent in DATA frames.
pub fn upgrade_response_to_connect(status: &mut StatusCode, headers: &mut Headers) {
    *status = StatusCode::OK;
    headers.remove("upgrade");
    headers.remove(ACCEPT);
}

/// The part of an HTTP/1.1 upgrade request that is not in the headers of an extended `CONNECT`.
#[derive(Debug)]
pub struct UpgradeConversion {
    /// The protocol as the client spells it.
    protocol: String,
    key: Option<String>,
}

/// Extracts what an extended `CONNECT` for the same protocol needs from an upgrade request of HTTP/1.1
/// (RFC 8441).
///
/// The method `CONNECT` replaces the original one, so only `GET` requests can be converted
/// (`NotSupported`). A WebSocket request needs a valid key, because this node has to compute the
/// response to it (`BadRequest`).
pub fn upgrade_to_connect(method: &Method, headers: &Headers) -> Result<UpgradeConversion, Reason> {
    let protocol = headers.get("upgrade").and_then(|protocol| str::from_utf8(protocol).ok());
    let protocol = protocol.ok_or(Reason::BadRequest)?.to_owned();
    if *method != Method::GET || !is_forwardable(&protocol) {
        return Err(Reason::NotSupported);
    }
    let key = if is_websocket(&protocol) { Some(websocket_key(headers)?) } else { None };
    Ok(UpgradeConversion { protocol, key })
}

impl UpgradeConversion {
    /// Returns whether the extended `CONNECT` contains this header of the upgrade request.
    #[inline]
    pub fn has_header(name: &[u8]) -> bool {
        !matches!(name, b"connection" | b"content-length" | b"sec-websocket-key" | b"upgrade")
    }

    /// Returns the value of `:protocol`.
    pub fn protocol(&self) -> &str {
        // HTTP/1.1 ignores case; RFC 8441 uses this spelling.
        if is_websocket(&self.protocol) { WEBSOCKET } else { &self.protocol }
    }

    /// Converts a successful response to a 101 response of HTTP/1.1, which needs `Sec-WebSocket-Accept`
    /// for a WebSocket.
    pub fn answer(self, status: &mut StatusCode, headers: &mut Headers) {
        *status = StatusCode::SWITCHING_PROTOCOLS;
        headers.insert("upgrade", self.protocol);
        if let Some(key) = self.key {
            headers.insert(ACCEPT, websocket_accept(&key));
        }
    }
}

/// Returns whether upgrades to this protocol are forwarded. Protocols that would hide further requests
/// are not.
fn is_forwardable(protocol: &str) -> bool {
    !super::hop_by_hop::hides_requests(protocol) && HeaderName::from_bytes(protocol.as_bytes()).is_ok()
}

fn is_websocket(protocol: &str) -> bool {
    protocol.eq_ignore_ascii_case(WEBSOCKET)
}

/// Returns the key of a WebSocket request, which must be unique: 16 bytes in base64 (RFC 6455, section
/// 4.1).
fn websocket_key(headers: &Headers) -> Result<String, Reason> {
    let mut keys = headers.get_all(KEY);
    let (Some(key), None) = (keys.next(), keys.next()) else { return Err(Reason::BadRequest) };
    let letters = key.strip_suffix(b"==").ok_or(Reason::BadRequest)?;
    let is_key = letters.len() == KEY_LETTERS && letters.iter().all(|letter| ALPHABET.contains(letter));
    match str::from_utf8(key) {
        Ok(key) if is_key => Ok(key.to_owned()),
        _ => Err(Reason::BadRequest),
    }
}

/// Returns the `Sec-WebSocket-Accept` for a key (RFC 6455, section 4.2.2).
pub fn websocket_accept(key: &str) -> String {
    STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), WEBSOCKET_GUID].concat()))
}

const KEY: &str = "sec-websocket-key";
const ACCEPT: &str = "sec-websocket-accept";
const WEBSOCKET: &str = "websocket";
const WEBSOCKET_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
const KEY_LETTERS: usize = 22;
const ALPHABET: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

#[cfg(test)]
mod tests {
    use super::*;

    fn upgrade_request(lines: &[(&str, &str)]) -> (Method, Headers) {
        (Method::GET, lines.iter().copied().collect())
    }

    #[test]
    fn connect_is_converted_to_an_upgrade_request() {
        let mut method = Method::CONNECT;
        let mut headers = Headers::new();
        let key = connect_to_upgrade(&mut method, &mut headers, "websocket", 1).unwrap();
        assert_eq!((method, headers.get("upgrade")), (Method::GET, Some(&b"websocket"[..])));
        assert_eq!(websocket_key(&headers).ok(), key);
        let mut method = Method::CONNECT;
        let mut headers = Headers::new();
        assert_eq!(connect_to_upgrade(&mut method, &mut headers, "echo", 1), Ok(None));
        assert!(!headers.contains("sec-websocket-key"));
    }

    #[test]
    fn protocols_that_would_hide_requests_are_not_supported() {
        for protocol in ["h2c", "HTTP/2.0", "TLS/1.2", "a, b", ""] {
            let mut method = Method::CONNECT;
            let mut headers = Headers::new();
            let to_http1 = connect_to_upgrade(&mut method, &mut headers, protocol, 0);
            assert_eq!(to_http1, Err(Reason::NotSupported), "{protocol}");
            let (method, headers) = upgrade_request(&[("upgrade", protocol)]);
            let to_http2 = upgrade_to_connect(&method, &headers);
            assert_eq!(to_http2.unwrap_err(), Reason::NotSupported, "{protocol}");
        }
    }

    #[test]
    fn headers_of_http_1_are_removed_from_the_response() {
        let mut status = StatusCode::SWITCHING_PROTOCOLS;
        let mut headers = Headers::new();
        headers.insert("upgrade", "websocket");
        headers.insert("sec-websocket-accept", "x");
        headers.insert("sec-websocket-protocol", "chat");
        upgrade_response_to_connect(&mut status, &mut headers);
        assert_eq!((status, headers.len()), (StatusCode::OK, 1));
    }

    #[test]
    fn upgrade_request_is_converted_to_connect_and_its_response_back() {
        let (method, headers) = upgrade_request(&[
            ("connection", "upgrade"),
            ("content-length", "0"),
            ("upgrade", "WebSocket"),
            ("sec-websocket-key", KEY),
            ("sec-websocket-version", "13"),
            ("cookie", "a=b"),
        ]);
        let upgrade = upgrade_to_connect(&method, &headers).unwrap();
        assert_eq!(upgrade.protocol(), "websocket");
        let sent: Vec<_> =
            headers.iter().map(|(name, _)| name).filter(|name| UpgradeConversion::has_header(name)).collect();
        assert_eq!(sent, [&b"sec-websocket-version"[..], b"cookie"]);

        let mut status = StatusCode::OK;
        let mut headers = upgrade_request(&[("sec-websocket-protocol", "chat")]).1;
        upgrade.answer(&mut status, &mut headers);
        assert_eq!(status, StatusCode::SWITCHING_PROTOCOLS);
        // The accept value of the example in RFC 6455, section 1.3.
        let answered = [
            ("sec-websocket-protocol", "chat"),
            ("upgrade", "WebSocket"),
            ("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo="),
        ];
        assert_eq!(headers, upgrade_request(&answered).1);
    }

    #[test]
    fn websocket_accept_must_match_the_key() {
        let proves = |lines| is_websocket_accepted(&upgrade_request(lines).1, KEY);
        assert!(proves(&[("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")]));
        assert!(!proves(&[("sec-websocket-accept", "s3pPLMBiTxaQ9kYGzzhZRbK+xOp=")]));
        assert!(!proves(&[("sec-websocket-accept", KEY)]));
        assert!(!proves(&[]));
    }

    #[test]
    fn websocket_request_needs_one_key_of_sixteen_bytes() {
        let upgrade = ("upgrade", "websocket");
        for keys in [
            &[][..],
            &[("sec-websocket-key", "")],
            &[("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ")],
            &[("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZSE=")],
            &[("sec-websocket-key", "dGhlIHNhbXBsZSBub25j!Q==")],
        ] {
            let (method, mut headers) = upgrade_request(keys);
            headers.insert(upgrade.0, upgrade.1);
            assert_eq!(upgrade_to_connect(&method, &headers).unwrap_err(), Reason::BadRequest, "{keys:?}");
        }
        let (method, headers) =
            upgrade_request(&[upgrade, ("sec-websocket-key", KEY), ("sec-websocket-key", KEY)]);
        assert_eq!(upgrade_to_connect(&method, &headers).unwrap_err(), Reason::BadRequest);
    }

    #[test]
    fn only_get_requests_are_converted_to_connect() {
        let (_, headers) = upgrade_request(&[("upgrade", "echo")]);
        assert_eq!(upgrade_to_connect(&Method::POST, &headers).unwrap_err(), Reason::NotSupported);
    }

    /// The key of the example in RFC 6455, section 1.3.
    const KEY: &str = "dGhlIHNhbXBsZSBub25jZQ==";
}
