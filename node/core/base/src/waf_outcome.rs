//! What the web application firewall has found for a request, as logs and metrics name it.

/// The result of the firewall for one request. Of the request, it contains only the names of fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WafOutcome {
    pub result: WafResult,
    /// `None` unless an engine has scored the request.
    pub verdict: Option<Verdict>,
}

/// The anomaly score of a request, and the rules that have matched.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    pub score: u32,
    /// In ascending order.
    pub rules: Vec<u32>,
    /// Empty if the engine does not explain its verdicts.
    pub matches: Vec<RuleMatch>,
}

/// What a rule looks for, and where it has found that.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct RuleMatch {
    pub rule: u32,
    pub message: String,
    /// A field as `skip_fields` names it, or a part of the request such as `path`. It never contains a value.
    pub field: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum WafResult {
    Passed,
    Blocked,
    /// The score has reached the threshold in detection mode.
    Detected,
    /// The engine cannot parse the request.
    Unreadable,
    TooLarge,
    /// The body is compressed.
    Encoded,
    /// Detection mode has stopped waiting for the end of the body.
    Streamed,
    /// The tenant has used up its share of the engines or of the memory for bodies.
    Overloaded,
    /// An engine has failed on this request or is too slow, which a client may have caused, or residency forbids its place.
    Unavailable,
    /// All engines are down, or the node has none.
    #[strum(serialize = "unavailable")]
    EngineDown,
}

impl From<WafResult> for WafOutcome {
    fn from(result: WafResult) -> Self {
        Self { result, verdict: None }
    }
}
