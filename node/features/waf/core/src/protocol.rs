//! The messages between a node and an engine. No other part of a node depends on how an engine works.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_base::waf_outcome::Verdict;
use graticule_node_http::headers::Headers;
use graticule_node_http::http1::read_response;
use graticule_node_policy::policy::Waf;
use http::Method;

use crate::copy::RequestCopy;

/// What an engine says about a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Scored(Verdict),
    /// It cannot parse the request.
    Unreadable,
}

/// Why a response is no reply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    #[error("it responds with status {0} instead of a verdict")]
    Status(u16),
    #[error("its response is not a valid verdict")]
    Malformed,
    #[error("it finds nothing in a request that the Core Rule Set blocks, so it lacks rules")]
    NoRules,
}

/// Returns the only message of a connection to an engine. With connections that stay open, a request could wait for
/// one process of the engine while another is idle.
pub fn encode(copy: RequestCopy, waf: &Waf) -> Bytes {
    let RequestCopy { method, target, mut headers, body } = copy;
    remove_control_headers(&mut headers);
    headers.append("x-graticule-waf-paranoia", waf.paranoia.to_string());
    if !waf.skip_rules.is_empty() {
        let rules: Vec<_> = waf.skip_rules.iter().map(u32::to_string).collect();
        headers.append("x-graticule-waf-skip", rules.join(" "));
    }
    if !body.is_empty() || !matches!(method, Method::GET | Method::HEAD) {
        headers.append("content-length", body.len().to_string());
    }
    let mut message = BytesMut::with_capacity(1_024 + body.len());
    for part in [method.as_str().as_bytes(), b" ", &target, b" HTTP/1.1\r\n"] {
        message.put_slice(part);
    }
    headers.write(&mut message);
    message.put_slice(b"connection: close\r\n\r\n");
    message.put_slice(&body);
    message.freeze()
}

/// Removes the headers that control an engine, in every spelling.
pub fn remove_control_headers(headers: &mut Headers) {
    let folded = |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    headers.retain(|name, _| !name.iter().take(CONTROL_PREFIX.len()).map(folded).eq(CONTROL_PREFIX.bytes()));
}

/// Reads what an engine has sent so far. Returns `None` if more is needed.
pub fn decode(received: &[u8]) -> Result<Option<Reply>, ProtocolError> {
    let Some((head, _)) = read_response(received, true).map_err(|_| ProtocolError::Malformed)? else {
        return if received.len() < REPLY_BYTES_MAX { Ok(None) } else { Err(ProtocolError::Malformed) };
    };
    match head.status.as_u16() {
        302 => {
            let verdict =
                head.headers.get_only("location").and_then(verdict).ok_or(ProtocolError::Malformed)?;
            Ok(Some(Reply::Scored(verdict)))
        }
        // nginx gives all but the first before it runs any rule.
        400 | 405 | 413 | 414 | 431 => Ok(Some(Reply::Unreadable)),
        status => Err(ProtocolError::Status(status)),
    }
}

fn verdict(location: &[u8]) -> Option<Verdict> {
    let location = str::from_utf8(location).ok()?;
    let (_, path) = location.strip_prefix("http://").unwrap_or(location).split_once('/')?;
    let (score, rules) = path.strip_prefix("verdict/")?.split_once('/')?;
    let rules = rules.strip_prefix('r').unwrap_or(rules).split('_').filter(|rule| !rule.is_empty());
    let rules: BTreeSet<u32> = rules.map(|rule| rule.parse().ok()).collect::<Option<_>>()?;
    Some(Verdict { score: score.parse().ok()?, rules: rules.into_iter().take(RULES_MAX).collect() })
}

/// Checks the reply to [`PROBE`].
pub fn check_probe(reply: &Reply) -> Result<(), ProtocolError> {
    match reply {
        Reply::Scored(verdict) if verdict.score > 0 => Ok(()),
        Reply::Scored(_) => Err(ProtocolError::NoRules),
        Reply::Unreadable => Err(ProtocolError::Malformed),
    }
}

/// The health check: a request that every version of the rules gives a score.
pub const PROBE: &[u8] =
    b"GET /?probe=/etc/passwd HTTP/1.1\r\nhost: waf-probe.invalid\r\nuser-agent: graticule\r\n\
    accept: */*\r\nx-graticule-waf-paranoia: 1\r\nconnection: close\r\n\r\n";

const CONTROL_PREFIX: &str = "x-graticule-waf-";
/// An engine repeats the id of a rule for each field that it matches.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// The number of rules that are recorded for one request.
const RULES_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn redirect(location: &str) -> Result<Option<Reply>, ProtocolError> {
        decode(format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\n").as_bytes())
    }

    #[test]
    fn verdict_has_each_rule_once() {
        let expected = Ok(Some(Reply::Scored(Verdict { score: 15, rules: vec![7, 9] })));
        assert_eq!(redirect("/verdict/15/r_9_7_9"), expected);
        assert_eq!(redirect("http://a.example:8480/verdict/15/7_9"), expected);
        assert_eq!(decode(b"HTTP/1.1 302 Found\r\nLocation: /verdict/0/r"), Ok(None));
    }

    #[test]
    fn nothing_else_looks_like_a_clean_request() {
        for location in
            ["/verdict//r", "/verdict/0", "/verdict/-1/r", "/verdict/0/r_x", "/a/verdict/0/r", "/"]
        {
            assert_eq!(redirect(location), Err(ProtocolError::Malformed), "{location}");
        }
        assert_eq!(
            decode(b"HTTP/1.1 200 OK\r\nlocation: /verdict/0/r\r\n\r\n"),
            Err(ProtocolError::Status(200))
        );
        assert_eq!(check_probe(&Reply::Scored(Verdict::default())), Err(ProtocolError::NoRules));
    }

    #[test]
    fn client_controls_neither_the_engine_nor_the_framing() {
        let headers = Headers::from_iter([
            ("host", "a"),
            ("x-graticule-waf-skip", "1"),
            ("x_graticule.waf_paranoia", "1"),
            ("content-length", "99"),
            ("transfer-encoding", "chunked"),
            ("x-forwarded-for", "192.0.2.1"),
        ]);
        let waf = Waf { paranoia: 2, skip_rules: [8, 9].into(), ..Waf::DEFAULT };
        assert_eq!(
            encode(RequestCopy::new(&Method::PUT, "/a?b", &headers, "xy".into(), &waf), &waf),
            "PUT /a?b HTTP/1.1\r\nhost: a\r\nx-graticule-waf-paranoia: 2\r\nx-graticule-waf-skip: 8 9\r\n\
             content-length: 2\r\nconnection: close\r\n\r\nxy"
        );
    }
}
