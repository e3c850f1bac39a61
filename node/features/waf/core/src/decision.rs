//! Decides from an engine's reply, or the lack of one, whether a request is refused.

use graticule_node_base::Reason;
use graticule_node_base::waf_outcome::{Verdict, WafOutcome, WafResult};
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::Waf;

/// Returns whether the body is compressed, so that it cannot be inspected.
pub fn is_encoded(headers: &Headers) -> bool {
    let mut codings = headers.in_any_spelling("content-encoding").map(|(_, value)| value.trim_ascii());
    codings.any(|coding| !coding.is_empty() && !coding.eq_ignore_ascii_case(b"identity"))
}

pub fn judge(waf: &Waf, verdict: Verdict) -> WafOutcome {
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
