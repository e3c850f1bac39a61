//! Preserves a model's reasoning across the turns of a conversation whose client and provider use different API formats.
//!
//! Providers attach a proof to their reasoning, such as a signature, and expect it back in the next turn. The client gets a
//! *seal* in the field where its own format has such a proof: `graticule.seal.ORIGIN:PROOF`. When the client sends that back, the
//! origin says where the provider expects the proof.

use std::sync::LazyLock;

use graticule_node_base::model::ModelFormat;
use memchr::memmem::Finder;

use crate::json::{Json, Object};

/// Where a provider has sent reasoning, and expects it back.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    ThinkingBlock,
    RedactedBlock,
    ReasoningItem,
    /// A member of a chat message, by its name.
    Member(&'static str),
    /// What Gemini attaches to a tool call.
    ThoughtSignature,
}

impl Origin {
    /// Returns the seal as a JSON string. `proof` is escaped.
    pub(super) fn seal(self, proof: &str) -> String {
        let name = ORIGINS.iter().find(|(_, origin)| *origin == self).map_or("", |(name, _)| name);
        format!("\"{MARK}{name}:{proof}\"")
    }

    /// Returns the origin and the escaped proof, unless the value is a provider's own.
    pub(super) fn unseal(seal: Json<'_>) -> Option<(Self, &str)> {
        let (name, proof) = seal.escaped().strip_prefix(MARK)?.split_once(':')?;
        ORIGINS.iter().find(|(known, _)| *known == name).map(|(_, origin)| (*origin, proof))
    }
}

/// Returns a request without its sealed reasoning, which a provider of the client's format rejects; `None` if it has none.
pub(crate) fn without_sealed(format: ModelFormat, fields: &Object<'_>) -> Option<String> {
    static FINDER: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(MARK));
    if format == ModelFormat::Chat {
        return None;
    }
    FINDER.find(fields.get(turns_key(format)).raw().as_bytes())?;
    without(format, fields, |proof| proof.escaped().starts_with(MARK))
}

/// Returns a request without the reasoning of earlier turns; `None` if it has none.
pub(crate) fn without_reasoning(format: ModelFormat, fields: &Object<'_>) -> Option<String> {
    without(format, fields, |_| true)
}

fn without(format: ModelFormat, fields: &Object<'_>, is_dropped: fn(Json<'_>) -> bool) -> Option<String> {
    let is_kept = |element: &Json<'_>| {
        let element = element.members();
        let key = match &*element.kind() {
            "reasoning" => "encrypted_content",
            "thinking" => "signature",
            "redacted_thinking" => "data",
            _ => return true,
        };
        !is_dropped(element.get(key))
    };
    let mut has_changed = false;
    let mut kept = Vec::new();
    for turn in fields.get(turns_key(format)).as_array()? {
        // `Some(None)` drops the whole turn.
        let edited = match format {
            ModelFormat::Responses => (!is_kept(&turn)).then_some(None),
            ModelFormat::Chat => {
                let message = turn.members();
                let has_reasoning = REASONING_KEYS.iter().any(|key| !message.get(key).is_null());
                has_reasoning.then(|| Some(message.without(&REASONING_KEYS).finish()))
            }
            ModelFormat::Messages => {
                let message = turn.members();
                let blocks = message.get("content").as_array().unwrap_or_default();
                let rest: Vec<_> = blocks.iter().copied().filter(is_kept).map(Json::raw).collect();
                let edit =
                    || message.without(&["content"]).with("content", format_args!("[{}]", rest.join(",")));
                (rest.len() < blocks.len()).then(|| (!rest.is_empty()).then(|| edit().finish()))
            }
        };
        has_changed |= edited.is_some();
        kept.extend(edited.unwrap_or_else(|| Some(turn.to_string())));
    }
    let key = turns_key(format);
    has_changed.then(|| fields.without(&[key]).with(key, format_args!("[{}]", kept.join(","))).finish())
}

fn turns_key(format: ModelFormat) -> &'static str {
    if format == ModelFormat::Responses { "input" } else { "messages" }
}

/// Servers have either in a chat message.
pub(super) const REASONING_KEYS: [&str; 2] = ["reasoning_content", "reasoning"];
const MARK: &str = "graticule.seal.";
const ORIGINS: [(&str, Origin); 6] = [
    ("thinking", Origin::ThinkingBlock),
    ("redacted", Origin::RedactedBlock),
    ("item", Origin::ReasoningItem),
    ("content", Origin::Member(REASONING_KEYS[0])),
    ("reasoning", Origin::Member(REASONING_KEYS[1])),
    ("thought", Origin::ThoughtSignature),
];
