//! One change of a request, and the settings on which a target's need for it may depend.

use std::hash::{DefaultHasher, Hash, Hasher};

use graticule_node_base::model::ModelFormat;

use super::limit::{self, LIMITS, THINKING_TOKENS_MIN};
use super::repair::{Repair, uses_of_hint};
use crate::dispensable::Dispensable;
use crate::formats::seal::without_reasoning;
use crate::json::{Array, Object, ObjectWriter};
use crate::stop::StopScanner;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Drop(Dispensable),
    /// Leaves `stop` to the gateway.
    WithholdStop,
    /// Uses the other name of the limit of a chat completion.
    RenameLimit,
    /// Leaves the limit to a model whose own is lower.
    DropLimit,
    /// Takes its place if the alias has a limit, and can be repeated.
    HalveLimit,
    /// To what the provider has named as the model's maximum.
    LowerLimit(u32),
    RaiseLimit(u32),
    DropEffort,
    /// Uses a budget in place of adaptive thinking, or the reverse.
    SwitchThinking,
    LoosenTools,
    ForgetReasoning,
    Repair(Repair),
}

/// How the alias's `output_tokens_max` is enforced. No change may undo that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cap {
    None,
    ByAnyName(u64),
    /// The provider may ignore `max_completion_tokens`.
    ByOlderName(u64),
}

impl Change {
    pub(super) fn named(word: &str, format: ModelFormat) -> Option<Self> {
        Some(match word {
            "max_tokens"
            | "max_completion_tokens"
            | "max_output_tokens"
            | "maxoutputtokens"
            | "max_new_tokens" => Self::RenameLimit,
            "effort" | "reasoning_effort" => Self::DropEffort,
            "strict" => Self::LoosenTools,
            "reasoning_content" | "signature" | "encrypted_content" | "invalid_encrypted_content" => {
                Self::ForgetReasoning
            }
            "reasoning" if format == ModelFormat::Chat => Self::ForgetReasoning,
            "stop" if format == ModelFormat::Chat => Self::WithholdStop,
            // Responses are stored by default.
            "store" if format == ModelFormat::Responses => return None,
            _ => Self::Drop(Dispensable::named(word)?),
        })
    }

    pub(super) fn respects(self, cap: Cap) -> bool {
        match (self, cap) {
            (Self::DropLimit, Cap::ByAnyName(_) | Cap::ByOlderName(_))
            | (Self::RenameLimit, Cap::ByOlderName(_)) => false,
            (Self::RaiseLimit(minimum), Cap::ByAnyName(cap) | Cap::ByOlderName(cap)) => {
                u64::from(minimum) <= cap
            }
            _ => true,
        }
    }

    /// Returns a hash of the settings that may have caused the refusal. A model that refuses a temperature while it
    /// reasons, or one level of effort, accepts them in other requests. `betas` is a hash of `anthropic-beta`.
    pub(super) fn circumstances(self, format: ModelFormat, fields: &Object<'_>, betas: u64) -> u64 {
        let has = |key| !fields.get(key).is_null();
        let inner = |key, member| fields.get(key).members().get(member).raw();
        let reasoning = [
            fields.get("reasoning_effort").raw(),
            inner("reasoning", "effort"),
            inner("output_config", "effort"),
            inner("thinking", "type"),
        ];
        let hasher = &mut DefaultHasher::new();
        format.into_str().hash(hasher);
        match self {
            Self::Drop(member) => {
                let key = member.key();
                let value = fields.get(key);
                match key {
                    "user" | "metadata" | "safety_identifier" | "prompt_cache_key" => {
                        value.is_string().hash(hasher);
                    }
                    // Their contents change with each request.
                    "client_metadata" | "prediction" | "trace_id" => {}
                    // Anthropic refuses it without its beta.
                    "speed" => (value.raw(), betas).hash(hasher),
                    "thinking" => (value.raw(), reasoning, inner("tool_choice", "type")).hash(hasher),
                    _ if value.as_f64().is_some() => {
                        (reasoning, key == "top_p" && has("temperature")).hash(hasher);
                    }
                    _ => value.raw().hash(hasher),
                }
            }
            Self::WithholdStop => {
                fields.get("stop").as_array().is_some_and(|all| all.len() > USUAL_STOPS_MAX).hash(hasher);
            }
            Self::RenameLimit => LIMITS.map(has).hash(hasher),
            Self::DropLimit | Self::HalveLimit | Self::RaiseLimit(_) => limit::of(fields).hash(hasher),
            Self::LowerLimit(_) if format == ModelFormat::Messages => betas.hash(hasher),
            Self::DropEffort => (reasoning, has("tools")).hash(hasher),
            Self::SwitchThinking => inner("thinking", "type").hash(hasher),
            Self::LoosenTools | Self::Repair(Repair::DescribePatterns) => {
                fields.get("tools").raw().hash(hasher);
            }
            Self::Repair(Repair::NarrowBetas | Repair::DropBetas) => betas.hash(hasher),
            Self::Repair(Repair::DropHint(index)) => (betas, uses_of_hint(fields, index)).hash(hasher),
            Self::LowerLimit(_) | Self::ForgetReasoning | Self::Repair(_) => {}
        }
        hasher.finish()
    }

    /// Returns `None` if the request has nothing to change.
    pub(super) fn apply(self, format: ModelFormat, fields: &Object<'_>) -> Option<String> {
        let without =
            |keys: &[&str]| keys.iter().any(|key| !fields.get(key).is_null()).then(|| fields.without(keys));
        let changed = match self {
            // Ollama calls the effort so.
            Self::Drop(member) if member.key() == "thinking" && fields.get("thinking").is_null() => {
                without(&["reasoning_effort", "reasoning"])?
            }
            Self::Drop(member) => without(&[member.key()])?,
            Self::WithholdStop if StopScanner::of_chat(fields).is_none() => return None,
            Self::WithholdStop => fields.without(&["stop"]),
            Self::DropLimit => without(&LIMITS)?,
            Self::HalveLimit => limit::changed(fields, |limit| limit / 2)?,
            Self::LowerLimit(maximum) => limit::changed(fields, |limit| limit.min(maximum.into()))?,
            Self::RaiseLimit(minimum) => limit::changed(fields, |limit| limit.max(minimum.into()))?,
            Self::RenameLimit if format != ModelFormat::Chat => return None,
            Self::RenameLimit => {
                let [old, new] = if fields.get(LIMITS[0]).is_null() {
                    [LIMITS[1], LIMITS[0]]
                } else {
                    [LIMITS[0], LIMITS[1]]
                };
                without(&[old, new])?.with(new, fields.get(new).or(fields.get(old).raw()))
            }
            Self::DropEffort if format == ModelFormat::Messages => {
                let config = fields.get("output_config").members().without(&["effort"]);
                let rest = without(&["output_config"])?;
                if config.is_empty() { rest } else { rest.with("output_config", config) }
            }
            Self::DropEffort => without(&["reasoning_effort", "reasoning"])?,
            Self::SwitchThinking => {
                let rest = without(&["thinking"])?;
                let budget = fields.get("max_tokens").as_u64().unwrap_or(0) / 2;
                match &*fields.get("thinking").members().kind() {
                    "enabled" => rest.with("thinking", ObjectWriter::of_kind("adaptive")),
                    "adaptive" if budget >= THINKING_TOKENS_MIN => {
                        rest.with("thinking", ObjectWriter::of_kind("enabled").with("budget_tokens", budget))
                    }
                    _ => rest,
                }
            }
            Self::LoosenTools => {
                let loosened = |tool: Object<'_>| match tool.get("function").as_object() {
                    Some(function) => {
                        tool.without(&["function"]).with("function", function.without(&["strict"]))
                    }
                    None => tool.without(&["strict"]),
                };
                let tools: Vec<_> = fields.get("tools").objects().map(loosened).collect();
                without(&["tools"])?.with("tools", Array(&tools))
            }
            Self::ForgetReasoning => return without_reasoning(format, fields),
            Self::Repair(repair) => repair.apply(format, fields)?,
        };
        Some(changed.finish())
    }
}

/// `OpenAI` refuses more.
const USUAL_STOPS_MAX: usize = 4;
