//! The top-level members that a request can do without, whether a target's format lacks them or the target refuses them.
//!
//! Of the other members, the gateway takes over [stop sequences](crate::stop). All the rest keep a request from the target.

use crate::json::Json;

/// What a request loses together with a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Loss {
    /// The member concerns the price, the provider's records and checks, or the length of the answer.
    Nothing,
    /// The answer has the form that the client expects, but a target that takes the member is preferred.
    Hint,
}

/// One of the members in the table. It is a small index, because each attempt carries several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Dispensable(u8);

impl Dispensable {
    pub(crate) fn named(key: &str) -> Option<Self> {
        Some(Self(MEMBERS.iter().position(|(name, _)| *name == key)? as u8))
    }

    pub(crate) fn key(self) -> &'static str {
        MEMBERS[usize::from(self.0)].0
    }

    pub(crate) fn loss(self) -> Loss {
        MEMBERS[usize::from(self.0)].1
    }
}

/// Returns whether a member of a chat completion says only what every server does without it.
///
/// Frameworks send such defaults, and `OpenAI`'s newer models refuse these members with any value.
pub(crate) fn is_default(key: &str, value: Json<'_>) -> bool {
    match key {
        "n" => value.or("1").as_u64() == Some(1),
        "top_logprobs" => value.or("0").as_u64() == Some(0),
        "logprobs" => value.or("false").as_bool() == Some(false),
        "logit_bias" => value.or("{}").as_object().is_some_and(|biases| biases.iter().next().is_none()),
        "stop" => value.or("[]").raw() == r#""""# || value.or("[]").is_empty_array(),
        _ => false,
    }
}

const MEMBERS: [(&str, Loss); 37] = [
    ("access_programs", Loss::Hint),
    ("frequency_penalty", Loss::Hint),
    ("min_p", Loss::Hint),
    ("parallel_tool_calls", Loss::Hint),
    ("presence_penalty", Loss::Hint),
    ("reasoning", Loss::Hint),
    ("repetition_penalty", Loss::Hint),
    ("seed", Loss::Hint),
    ("temperature", Loss::Hint),
    ("thinking", Loss::Hint),
    ("top_k", Loss::Hint),
    ("top_p", Loss::Hint),
    ("billing_policy", Loss::Nothing),
    ("cache_control", Loss::Nothing),
    ("clear_thinking", Loss::Nothing),
    ("client_metadata", Loss::Nothing),
    ("context_management", Loss::Nothing),
    ("diagnostics", Loss::Nothing),
    ("include", Loss::Nothing),
    ("include_reasoning", Loss::Nothing),
    ("metadata", Loss::Nothing),
    ("prediction", Loss::Nothing),
    ("prompt_cache_key", Loss::Nothing),
    ("prompt_cache_options", Loss::Nothing),
    ("prompt_cache_retention", Loss::Nothing),
    ("reasoning_format", Loss::Nothing),
    // Asks Anthropic to rate tool calls. Without a rating, Claude Code does not take a call for safe.
    ("safeguards", Loss::Nothing),
    ("safety_identifier", Loss::Nothing),
    ("server_timeout_minutes", Loss::Nothing),
    ("service_tier", Loss::Nothing),
    ("speed", Loss::Nothing),
    ("store", Loss::Nothing),
    ("trace_id", Loss::Nothing),
    ("transforms", Loss::Nothing),
    ("truncation", Loss::Nothing),
    ("user", Loss::Nothing),
    ("verbosity", Loss::Nothing),
];
