//! The messages between a node and an engine. No other part of a node depends on how an engine works.

use std::collections::BTreeSet;

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_base::waf_outcome::Verdict;
use graticule_node_http::headers::Headers;
use graticule_node_http::http1::read_response;
use graticule_node_policy::policy::{RuleRange, Waf};
use http::Method;

use crate::copy::RequestCopy;

/// What an engine says about a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    Scored(Verdict, Details),
    /// It cannot parse the request.
    Unreadable,
}

/// What an engine adds to a verdict on request. Engines that an earlier release has configured add nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Details {
    pub reports: Vec<Report>,
    /// In the reply to a probe, all rules that can be skipped.
    pub known_rules: BTreeSet<u32>,
}

/// Where a rule has matched last.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub rule: u32,
    pub message: String,
    /// Such as `ARGS:json.text`. It can contain any data of the request, so it must not be recorded.
    pub variable: String,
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
pub fn encode(copy: &RequestCopy, waf: &Waf) -> Bytes {
    let RequestCopy { method, target, body, .. } = copy;
    let mut headers = copy.headers.clone();
    remove_control_headers(&mut headers);
    headers.append("x-graticule-waf-paranoia", waf.paranoia.to_string());
    headers.append("x-graticule-waf-details", "matches");
    if !waf.skip_rules.is_empty() {
        let rules: Vec<_> = waf.skip_rules.iter().copied().flat_map(patterns).collect();
        headers.append("x-graticule-waf-skip", rules.join(" "));
    }
    if !body.is_empty() || !matches!(*method, Method::GET | Method::HEAD) {
        headers.append("content-length", body.len().to_string());
    }
    let mut message = BytesMut::with_capacity(1_024 + body.len());
    for part in [method.as_str().as_bytes(), b" ", target, b" HTTP/1.1\r\n"] {
        message.put_slice(part);
    }
    headers.write(&mut message);
    message.put_slice(b"connection: close\r\n\r\n");
    message.put_slice(body);
    message.freeze()
}

/// Returns ids in which `x` stands for any last digits, and which together cover exactly this range.
fn patterns(range: RuleRange) -> Vec<String> {
    let (mut next, last) = range.ids().into_inner();
    let mut patterns = Vec::new();
    while next <= last {
        let fits =
            |digits: &u32| next.is_multiple_of(10_u32.pow(*digits)) && last - next >= 10_u32.pow(*digits) - 1;
        let digits = (1..7).take_while(fits).last().unwrap_or(0);
        patterns.push(format!("{}{}", next / 10_u32.pow(digits), "x".repeat(digits as usize)));
        next += 10_u32.pow(digits);
    }
    patterns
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
        302 => head.headers.get_only("location").and_then(scored).map(Some).ok_or(ProtocolError::Malformed),
        // nginx gives all but the first before it runs any rule.
        400 | 405 | 413 | 414 | 431 => Ok(Some(Reply::Unreadable)),
        status => Err(ProtocolError::Status(status)),
    }
}

fn scored(location: &[u8]) -> Option<Reply> {
    let location = str::from_utf8(location).ok()?;
    let (_, path) = location.strip_prefix("http://").unwrap_or(location).split_once('/')?;
    let mut segments = path.strip_prefix("verdict/")?.split('/');
    let score = segments.next()?.parse().ok()?;
    let rules = segments.next()?;
    let rules = ids(rules.strip_prefix('r').unwrap_or(rules))?.into_iter().take(RULES_MAX).collect();
    let mut details = Details::default();
    for segment in segments {
        match segment.split_at_checked(1)? {
            ("m", reports) => {
                details.reports = reports.split('_').filter_map(report).take(RULES_MAX).collect();
            }
            ("k", known) => details.known_rules = ids(known)?,
            _ => {}
        }
    }
    Some(Reply::Scored(Verdict { score, rules, matches: Vec::new() }, details))
}

fn ids(text: &str) -> Option<BTreeSet<u32>> {
    text.split('_').filter(|id| !id.is_empty()).map(|id| id.parse().ok()).collect()
}

/// Reads `ID|MESSAGE|VARIABLE` in hexadecimal digits.
fn report(digits: &str) -> Option<Report> {
    let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
    let bytes: Vec<_> = digits.as_bytes().chunks(2).map(byte).collect::<Option<_>>()?;
    let text = String::from_utf8_lossy(&bytes);
    let mut parts = text.splitn(3, '|');
    Some(Report {
        rule: parts.next()?.parse().ok()?,
        message: parts
            .next()?
            .chars()
            .filter(|character| !character.is_control())
            .take(MESSAGE_CHARS_MAX)
            .collect(),
        variable: parts.next()?.to_owned(),
    })
}

/// Checks the reply to [`PROBE`].
pub fn check_probe(reply: &Reply) -> Result<(), ProtocolError> {
    match reply {
        Reply::Scored(verdict, _) if verdict.score > 0 => Ok(()),
        Reply::Scored(..) => Err(ProtocolError::NoRules),
        Reply::Unreadable => Err(ProtocolError::Malformed),
    }
}

/// The health check: a request that every version of the rules gives a score.
pub const PROBE: &[u8] =
    b"GET /?probe=/etc/passwd HTTP/1.1\r\nhost: waf-probe.invalid\r\nuser-agent: graticule\r\n\
    accept: */*\r\nx-graticule-waf-paranoia: 1\r\nx-graticule-waf-details: rules\r\nconnection: close\r\n\r\n";

const CONTROL_PREFIX: &str = "x-graticule-waf-";
/// An engine repeats the id of a rule for each field that it matches.
const REPLY_BYTES_MAX: usize = 1 << 20;
/// The number of rules that are recorded for one request.
const RULES_MAX: usize = 64;
const MESSAGE_CHARS_MAX: usize = 160;

#[cfg(test)]
mod tests {
    use super::*;

    fn redirect(location: &str) -> Result<Option<Reply>, ProtocolError> {
        decode(format!("HTTP/1.1 302 Found\r\nLocation: {location}\r\n\r\n").as_bytes())
    }

    #[test]
    fn verdict_has_each_rule_once() {
        let verdict = Verdict { score: 15, rules: vec![7, 9], matches: Vec::new() };
        let expected = Ok(Some(Reply::Scored(verdict, Details::default())));
        assert_eq!(redirect("/verdict/15/r_9_7_9"), expected);
        assert_eq!(redirect("http://a.example:8480/verdict/15/7_9"), expected);
        assert_eq!(decode(b"HTTP/1.1 302 Found\r\nLocation: /verdict/0/r"), Ok(None));
    }

    #[test]
    fn details_follow_the_rules() {
        let Ok(Some(Reply::Scored(_, details))) = redirect("/verdict/5/r_7/m_377c617c623a7c_zz/k_7_8") else {
            panic!("no verdict");
        };
        assert_eq!(details.reports, [Report { rule: 7, message: "a".into(), variable: "b:|".into() }]);
        assert_eq!(details.known_rules, [7, 8].into());
    }

    #[test]
    fn patterns_cover_exactly_their_range() {
        let of = |first, last| patterns(RuleRange::new(first, last).unwrap()).join(" ");
        assert_eq!(of(942_100, 942_100), "942100");
        assert_eq!(of(941_000, 942_999), "941xxx 942xxx");
        assert_eq!(of(942_089, 942_210), "942089 94209x 9421xx 94220x 942210");
        assert_eq!(of(9_000_000, 9_999_999), "9xxxxxx");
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
        assert_eq!(
            check_probe(&Reply::Scored(Verdict::default(), Details::default())),
            Err(ProtocolError::NoRules)
        );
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
        let waf = Waf {
            paranoia: 2,
            skip_rules: [8, 9].map(|id| RuleRange::new(id, id).unwrap()).into(),
            ..Waf::DEFAULT
        };
        assert_eq!(
            encode(&RequestCopy::of_head(&Method::PUT, "/a?b", &headers, &waf).with_body("xy".into()), &waf),
            "PUT /a?b HTTP/1.1\r\nhost: a\r\nx-graticule-waf-paranoia: 2\r\nx-graticule-waf-details: matches\r\n\
             x-graticule-waf-skip: 8 9\r\ncontent-length: 2\r\nconnection: close\r\n\r\nxy"
        );
    }
}
