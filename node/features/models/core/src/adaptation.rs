//! Changes a request of which a target has refused a parameter, so that the same target can serve it.
//!
//! Providers name the parameter only in their message, which can quote the request. So a client can cause any change, and
//! none may lift a limit of the tenant. Nothing is remembered for other requests.

mod repair;

use graticule_node_base::model::{ModelFormat, ModelFormats};
use http::StatusCode;

use self::repair::Repair;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::fault::Fault;
use crate::formats::seal::without_reasoning;
use crate::json::{Array, Object, ObjectWriter};

/// What a target has refused of one request so far.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Adaptation {
    /// In the order of the refusals.
    changes: [Option<Change>; CHANGES_MAX],
    /// Takes the place of a format that the provider lacks for this model.
    pub(crate) format: Option<ModelFormat>,
    /// What the provider has named as the model's maximum.
    pub(crate) output_tokens_max: Option<u64>,
}

/// How a request was sent to a target.
#[derive(Clone, Copy)]
pub struct Offer {
    pub(crate) client: Endpoint,
    pub(crate) provider: Endpoint,
    pub(crate) formats: ModelFormats,
    pub(crate) adaptation: Adaptation,
    pub(crate) cap: Cap,
}

/// How the alias's `output_tokens_max` is enforced. No change may undo that.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cap {
    None,
    ByAnyName,
    /// The provider may ignore `max_completion_tokens`.
    ByOlderName,
}

/// What may help after an error of a provider.
#[derive(Debug, PartialEq, Eq)]
pub enum Remedy {
    /// The same target may serve the request with this.
    Adapt(Adaptation),
    /// The provider lacks the endpoint, which says nothing about its health. The error is for the client.
    Unserved(ApiError),
    /// The request was translated, so another target may accept what this one calls invalid.
    NextTarget,
    None,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    /// Drops the parameter with this index in [`DISPENSABLE`].
    Drop(u8),
    /// Uses the other name of the limit of a chat completion.
    RenameLimit,
    /// Leaves the limit to a model whose own is lower.
    DropLimit,
    /// Takes its place if the alias has a limit, and can be repeated.
    HalveLimit,
    DropEffort,
    /// Uses a budget in place of adaptive thinking, or the reverse.
    SwitchThinking,
    LoosenTools,
    ForgetReasoning,
    Repair(Repair),
}

impl Offer {
    /// `status` and `body` are the provider's own, and `error` is what they mean.
    pub fn remedy(&self, status: StatusCode, body: &[u8], error: &ApiError) -> Remedy {
        let body = String::from_utf8_lossy(&body[..body.len().min(SEARCHED_BYTES_MAX)]).to_ascii_lowercase();
        let blames_model = !self.client.is_count() && (body.contains("model") || body.contains("deployment"));
        let lacks_path =
            matches!(status.as_u16(), 405 | 501) || (status == StatusCode::NOT_FOUND && !blames_model);
        let Some(format) = self.provider.format() else {
            let is_unserved = lacks_path && self.provider != Endpoint::Embeddings;
            return if is_unserved { Remedy::Unserved(self.client.unserved()) } else { Remedy::None };
        };
        let is_rejected = matches!(status.as_u16(), 400 | 422) && !error.fault.is_of_provider();
        let lacks_format = is_rejected && FORMAT_UNSERVED.iter().any(|phrase| body.contains(phrase));
        let other_format = match format {
            ModelFormat::Responses if lacks_path || lacks_format => Some(ModelFormat::Chat),
            ModelFormat::Chat
                if lacks_format || status.is_client_error() && body.contains("v1/responses") =>
            {
                Some(ModelFormat::Responses)
            }
            _ => None,
        };
        if self.adaptation.format.is_none() && other_format.is_some_and(|other| self.formats.contains(other))
        {
            Remedy::Adapt(Adaptation { format: other_format, ..Adaptation::default() })
        } else if !is_rejected || error.fault == Fault::Filtered {
            Remedy::None
        } else if let Some(adaptation) = self.adapted(format, error) {
            Remedy::Adapt(adaptation)
        } else if self.client != self.provider && error.fault == Fault::Request {
            Remedy::NextTarget
        } else {
            Remedy::None
        }
    }

    /// Returns a line of `anthropic-beta` without what the target has refused; `None` if nothing is left.
    pub fn accepted_betas(&self, line: &str) -> Option<String> {
        let is_kept = |beta: &&str| {
            let mut changes = self.adaptation.changes.iter().flatten();
            changes.all(|change| !matches!(change, Change::Repair(repair) if !repair.keeps_beta(beta)))
        };
        let kept: Vec<_> = line.split(',').filter(is_kept).collect();
        (!kept.is_empty()).then(|| kept.join(","))
    }

    /// Only the first parameter that an error names counts, so the same error never leads to a change of a second one.
    fn adapted(&self, format: ModelFormat, error: &ApiError) -> Option<Adaptation> {
        let text = [error.param.as_deref().unwrap_or_default(), &error.message, &error.code]
            .join(" ")
            .to_ascii_lowercase();
        let has = |phrases: &[&str]| phrases.iter().any(|phrase| text.contains(phrase));
        let mut words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let named = words.find_map(|word| Change::named(word, format));
        let is_limit_too_high = named == Some(Change::RenameLimit) && has(LIMIT_TOO_HIGH);
        let repair = match Repair::for_error(&text, self.client) {
            Some(repair @ Repair::NarrowBetas) if self.adaptation.has(Change::Repair(repair)) => {
                Some(Repair::DropBetas)
            }
            repair => repair,
        };
        let change = match named {
            _ if let Some(repair) = repair => Change::Repair(repair),
            _ if has(TOOLS_UNENFORCEABLE) => Change::LoosenTools,
            _ if is_limit_too_high && format == ModelFormat::Messages => {
                let maximum =
                    text.split_once("> ")?.1.split(|letter: char| !letter.is_ascii_digit()).next()?;
                let output_tokens_max = Some(maximum.parse().ok().filter(|maximum| *maximum > 0)?);
                let is_first = self.adaptation.output_tokens_max.is_none();
                return is_first.then_some(Adaptation { output_tokens_max, ..self.adaptation });
            }
            _ if is_limit_too_high => Change::DropLimit,
            // Messages need a limit, for which clients choose a large one.
            None if self.client == Endpoint::Messages
                && format != ModelFormat::Messages
                && has(LIMIT_BEYOND_CONTEXT) =>
            {
                Change::DropLimit
            }
            Some(_) if has(UNREADABLE_REASONING) => Change::ForgetReasoning,
            _ if !has(REFUSED) => return None,
            Some(_) if has(&["cannot both"]) && has(&["top_p"]) => Change::named("top_p", format)?,
            Some(_)
                if has(&["adaptive"])
                    && !has(&["temperature", "top_"])
                    && !self.adaptation.has(Change::SwitchThinking) =>
            {
                Change::SwitchThinking
            }
            change => change?,
        };
        let change = match change {
            Change::DropLimit if self.cap != Cap::None => Change::HalveLimit,
            Change::RenameLimit if self.cap == Cap::ByOlderName => return None,
            _ if self.adaptation.has(change) => return None,
            _ => change,
        };
        let mut adaptation = self.adaptation;
        *adaptation.changes.iter_mut().find(|place| place.is_none())? = Some(change);
        Some(adaptation)
    }
}

impl Adaptation {
    /// Applies the changes to a finished body. Fails if one changes nothing, so that the target would only refuse it again.
    pub(crate) fn apply(&self, provider: Endpoint, mut body: String) -> Result<String, ApiError> {
        for change in self.changes.iter().flatten() {
            let fields = Object::parse(&body).ok().zip(provider.format());
            let changed = fields.and_then(|(fields, format)| change.apply(format, &fields));
            body = changed
                .ok_or_else(|| ApiError::unsupported("model", "refuses a parameter of the request"))?;
        }
        Ok(body)
    }

    fn has(&self, change: Change) -> bool {
        self.changes.contains(&Some(change))
    }
}

impl Change {
    fn named(word: &str, format: ModelFormat) -> Option<Self> {
        Some(match word {
            "max_tokens" | "max_completion_tokens" | "max_output_tokens" => Self::RenameLimit,
            "effort" | "reasoning_effort" => Self::DropEffort,
            "strict" => Self::LoosenTools,
            "reasoning_content" | "signature" | "encrypted_content" | "invalid_encrypted_content" => {
                Self::ForgetReasoning
            }
            "reasoning" if format == ModelFormat::Chat => Self::ForgetReasoning,
            // Responses are stored by default.
            "store" if format == ModelFormat::Responses => return None,
            _ => Self::Drop(DISPENSABLE.iter().position(|name| *name == word)? as u8),
        })
    }

    /// Returns `None` if the request has nothing to change.
    fn apply(self, format: ModelFormat, fields: &Object<'_>) -> Option<String> {
        let without =
            |keys: &[&str]| keys.iter().any(|key| !fields.get(key).is_null()).then(|| fields.without(keys));
        let changed = match self {
            // Ollama calls the effort so.
            Self::Drop(index)
                if DISPENSABLE[usize::from(index)] == "thinking" && fields.get("thinking").is_null() =>
            {
                without(&["reasoning_effort", "reasoning"])?
            }
            Self::Drop(index) => without(&[DISPENSABLE[usize::from(index)]])?,
            Self::DropLimit => without(&LIMITS)?,
            Self::HalveLimit => {
                let (key, limit) = LIMITS.iter().find_map(|key| Some((key, fields.get(key).as_u64()?)))?;
                without(&LIMITS)?.with(key, Some(limit / 2).filter(|half| *half > 0)?)
            }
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

/// Without one of these, an answer still has the form that the client expects.
const DISPENSABLE: [&str; 19] = [
    "temperature",
    "top_p",
    "top_k",
    "frequency_penalty",
    "presence_penalty",
    "seed",
    "verbosity",
    "thinking",
    "reasoning",
    "parallel_tool_calls",
    "context_management",
    "include",
    "store",
    "user",
    "metadata",
    "safety_identifier",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
];
const LIMITS: [&str; 3] = ["max_tokens", "max_completion_tokens", "max_output_tokens"];
const REFUSED: &[&str] = &[
    "unsupported",
    "not support",
    "n't support",
    "deprecated",
    "not permitted",
    "unrecognized",
    "unknown param",
    "unknown_param",
    "unknown name",
    "unknown field",
    "cannot both",
    "may only be",
    "may not be",
    "must be unset",
    "too many strict",
    "must be verified",
    "must start with a thinking block",
    "does not match any of the expected tags",
];
/// Azure says so with status 400.
const FORMAT_UNSERVED: [&str; 3] =
    ["operationnotsupported", "requested operation is unsupported", "responses api is enabled only"];
const TOOLS_UNENFORCEABLE: &[&str] =
    &["grammar is too large", "too complex for compilation", "disallowed feature structured_outputs"];
const UNREADABLE_REASONING: &[&str] = &["invalid `signature`", "invalid_encrypted_content"];
const LIMIT_TOO_HIGH: &[&str] = &[
    "is too large",
    "maximum allowed",
    "cannot be greater than",
    "is [1, ",
    "must be less than or equal to",
];
const LIMIT_BEYOND_CONTEXT: &[&str] =
    &["in the completion", "for the completion", "output tokens and your prompt"];
/// Anthropic refuses a smaller budget.
const THINKING_TOKENS_MIN: u64 = 1024;
const CHANGES_MAX: usize = 8;
const SEARCHED_BYTES_MAX: usize = 1024;
