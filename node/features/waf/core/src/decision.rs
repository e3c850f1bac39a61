//! Decides from an engine's reply, or the lack of one, whether a request is refused.

use graticule_node_base::Reason;
use graticule_node_base::waf_outcome::{WafOutcome, WafResult};
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Waf;

use crate::protocol::Reply;

/// Fails if a body has to be inspected and cannot be. Inspecting only its beginning would be easy to evade.
pub fn check_body(waf: &Waf, headers: &Headers, body: &[u8]) -> Result<(), WafResult> {
    if !waf.inspects_body || body.is_empty() {
        Ok(())
    } else if body.len() > waf.body_bytes_max as usize {
        Err(WafResult::TooLarge)
    } else if is_encoded(headers) {
        Err(WafResult::Encoded)
    } else {
        Ok(())
    }
}

fn is_encoded(headers: &Headers) -> bool {
    let mut codings = headers.in_any_spelling("content-encoding").map(|(_, value)| value.trim_ascii());
    codings.any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"))
}

pub fn judge(waf: &Waf, reply: Reply) -> WafOutcome {
    let Reply::Scored(verdict) = reply else { return WafResult::Unreadable.into() };
    let result = match (verdict.score >= waf.threshold, waf.blocks) {
        (false, _) => WafResult::Passed,
        (true, true) => WafResult::Blocked,
        (true, false) => WafResult::Detected,
    };
    WafOutcome { result, verdict: Some(verdict) }
}

/// Returns the reason to refuse a request with, if any.
pub fn refusal(waf: &Waf, result: WafResult) -> Option<Reason> {
    let reason = match result {
        WafResult::Passed | WafResult::Detected => return None,
        WafResult::EngineDown if waf.fails_open => return None,
        WafResult::Blocked => Reason::WafBlocked,
        WafResult::Unreadable => Reason::WafUnreadable,
        WafResult::TooLarge => Reason::BodyTooLarge,
        WafResult::Encoded => Reason::WafBodyEncoded,
        WafResult::Streamed => Reason::RequestTimeout,
        WafResult::Overloaded => Reason::Overloaded,
        WafResult::Unavailable | WafResult::EngineDown => Reason::WafUnavailable,
    };
    waf.blocks.then_some(reason)
}
