//! A client's request, and what each target gets of it.

mod adjustments;
mod advice;
mod conversation;
mod family;
mod fields;
mod inspection;

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::{ModelApi, Tokens};
use graticule_node_base::template::Template;

pub use self::fields::{permitted_betas, permitted_openai_betas};
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Delivery, Exchange};
use crate::formats::anthropic;
use crate::json::{Array, MEMBERS_MAX, Object, ObjectWriter, Quoted};
use crate::response::ResponseReader;

/// A request that may be sent to providers. It lacks `Debug`, so that prompts cannot be logged.
pub struct ModelRequest<'a> {
    endpoint: Endpoint,
    /// Valid JSON.
    body: Box<dyn AsRef<[u8]> + Send + Sync + 'a>,
    alias: String,
    delivery: Delivery,
    input_tokens: u64,
    /// The client's limit for each choice.
    output_tokens_max: Option<u64>,
    choices: u64,
}

/// A model of a provider.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub api: ModelApi,
    /// The provider's name for the model.
    pub model: &'a str,
    pub output_tokens_max: Option<u64>,
    /// Is removed from the errors in a response. Empty if the provider takes no key.
    pub key: &'a str,
    /// Whether it lacks `store` and `max_completion_tokens`; `None` to go by the name of the model.
    pub legacy_chat: Option<bool>,
    /// The service tiers that have prices.
    pub tiers: TierFactors,
}

/// A POST of `application/json`.
pub struct ProviderRequest {
    /// Follows the provider's URL, which includes the version: `/messages`.
    pub path: &'static str,
    pub body: Vec<u8>,
    pub reader: ResponseReader,
}

impl<'a> ModelRequest<'a> {
    /// Checks what the gateway relies on, and leaves the rest to the provider.
    pub fn parse(endpoint: Endpoint, body: impl AsRef<[u8]> + Send + Sync + 'a) -> Result<Self, ApiError> {
        Self::read(endpoint, Box::new(body))
    }

    /// Returns the request of a prompt route, whose response is `{"output": ..}`.
    /// `variables` is the client's body, which may be empty if the templates have none.
    pub fn prompt(
        alias: &str,
        system: Option<&Template>,
        user: &Template,
        variables: &[u8],
    ) -> Result<Self, ApiError> {
        let variables = if variables.is_empty() { Object::default() } else { parse_body(utf8(variables)?)? };
        let mut substituted_bytes = 0;
        let mut value_of = |name: &str| {
            let value = variables.get(name);
            substituted_bytes += value.raw().len();
            if substituted_bytes > SUBSTITUTED_BYTES_MAX {
                return Err(ApiError::from_reason(Reason::BodyTooLarge));
            }
            match value.raw().as_bytes() {
                b"null" => Err(ApiError::invalid(name, "is missing; the prompt needs this variable")),
                [b'[' | b'{', ..] => Err(ApiError::invalid(name, "must be a string, a number or a boolean")),
                [b'"', ..] => serde_json::from_str(value.raw())
                    .map_err(|_| ApiError::invalid(name, "is not valid Unicode")),
                _ => Ok(value.to_string()),
            }
        };
        let mut messages = Vec::new();
        for (role, template) in system.map(|system| ("system", system)).into_iter().chain([("user", user)]) {
            let content = template.render(&mut value_of)?;
            messages.push(ObjectWriter::new().with("role", Quoted(role)).with("content", Quoted(&content)));
        }
        let body =
            ObjectWriter::new().with("model", Quoted(alias)).with("messages", Array(&messages)).finish();
        Ok(Self { delivery: Delivery::Output, ..Self::parse(Endpoint::ChatCompletions, body)? })
    }

    fn read(endpoint: Endpoint, body: Box<dyn AsRef<[u8]> + Send + Sync + 'a>) -> Result<Self, ApiError> {
        let text = utf8((*body).as_ref())?;
        let fields = parse_body(text)?;
        let input_tokens = inspection::inspect(text)?;
        let alias = fields.get("model").text().into_owned();
        if alias.is_empty() {
            return Err(ApiError::invalid("model", "must be the name of a model; GET /models lists them"));
        }
        let delivery = if flag(&fields, "stream")? && endpoint != Endpoint::Embeddings {
            Delivery::Stream {
                includes_usage: flag(&fields.get("stream_options").members(), "include_usage")?,
            }
        } else {
            Delivery::Whole
        };
        // With a limit of 0, Anthropic only fills its cache.
        let limit_min = u64::from(endpoint != Endpoint::Messages);
        let output_tokens_max = largest(&fields, &OUTPUT_LIMITS, limit_min, u32::MAX.into())?;
        let choices = largest(&fields, &["n", "best_of", "n_cmpl"], 1, CHOICES_MAX)?.unwrap_or(1);
        Ok(Self { endpoint, body, alias, delivery, input_tokens, output_tokens_max, choices })
    }

    /// Returns what the client sent as `model`, which is any text.
    pub fn alias(&self) -> &str {
        &self.alias
    }

    /// Returns the length of the body, after the variables of a prompt are substituted.
    pub fn body_bytes(&self) -> usize {
        (*self.body).as_ref().len()
    }

    pub fn is_stream(&self) -> bool {
        matches!(self.delivery, Delivery::Stream { .. })
    }

    /// Returns the tokens to reserve, given the alias's limit.
    pub fn estimate(&self, output_tokens_max: Option<u64>) -> Tokens {
        let each = self.output_limit(output_tokens_max).unwrap_or(u64::MAX).min(RESERVED_OUTPUT_TOKENS_MAX);
        let output = if self.endpoint == Endpoint::Embeddings { 0 } else { each * self.choices };
        Tokens { input: self.input_tokens, output, is_estimated: true, ..Tokens::default() }
    }

    /// Edits or translates the original request. `now` is the time since the Unix epoch.
    /// An error has status 400 and concerns only targets of this format.
    pub fn for_target(&self, target: &Target<'_>, now: Duration) -> Result<ProviderRequest, ApiError> {
        let fields = parse_body(utf8((*self.body).as_ref())?)?;
        let (provider, body) = if self.endpoint.api() == target.api {
            (self.endpoint, self.edit(&fields, target))
        } else if self.endpoint == Endpoint::ChatCompletions && target.api == ModelApi::Anthropic {
            let limit = self.output_limit(target.output_tokens_max).unwrap_or(DEFAULT_OUTPUT_TOKENS);
            (Endpoint::Messages, anthropic::request::to_messages(&fields)?.with("max_tokens", limit))
        } else {
            let predicate = format!("has no provider that serves {}", self.endpoint.path());
            return Err(ApiError::unsupported("model", &predicate));
        };
        let reader = ResponseReader::new(Exchange {
            client: self.endpoint,
            provider,
            delivery: self.delivery,
            estimate: Tokens {
                tier: adjustments::selected_tier(&fields, &target.tiers),
                ..self.estimate(target.output_tokens_max)
            },
            key: target.key.into(),
            created: now.as_secs(),
        });
        let body = body.with("model", Quoted(target.model)).finish().into_bytes();
        Ok(ProviderRequest { path: provider.path(), body, reader })
    }

    fn output_limit(&self, of_alias: Option<u64>) -> Option<u64> {
        self.output_tokens_max.into_iter().chain(of_alias).min()
    }

    /// Returns the body for a target of the client's format, without `model`.
    fn edit(&self, fields: &Object<'_>, target: &Target<'_>) -> ObjectWriter {
        let is_legacy = self.endpoint == Endpoint::ChatCompletions
            && target.legacy_chat.unwrap_or_else(|| family::lacks_newer_chat_fields(target.model));
        let limit_keys: &[&str] = match self.endpoint {
            Endpoint::ChatCompletions if is_legacy => &["max_tokens"],
            // Reasoning models reject `max_tokens`, so it is sent only if the client did.
            Endpoint::ChatCompletions => &["max_completion_tokens", "max_tokens"],
            Endpoint::Responses => &["max_output_tokens"],
            Endpoint::Messages => &["max_tokens"],
            Endpoint::Embeddings | Endpoint::Models | Endpoint::Model => return fields.without(&["model"]),
        };
        let needs_usage_option = self.endpoint == Endpoint::ChatCompletions && self.is_stream();
        let mut body = ObjectWriter::new();
        for (key, value) in fields.iter() {
            match key {
                "model" | "store" => {}
                "max_completion_tokens" if is_legacy => {}
                "stream_options" if needs_usage_option => {}
                "service_tier" | "speed" if !adjustments::may_select_tier(value, &target.tiers) => {}
                "thinking" => {
                    let lowered = target
                        .output_tokens_max
                        .filter(|limit| self.output_tokens_max.is_none_or(|own| own > *limit));
                    match lowered.and_then(|limit| adjustments::thinking_within(value, limit)) {
                        Some(thinking) => body.add(key, thinking),
                        None => body.add(key, value),
                    }
                }
                _ if OUTPUT_LIMITS.contains(&key) => {
                    if let Some(limit) = value.as_u64() {
                        body.add(key, limit.min(target.output_tokens_max.unwrap_or(u64::MAX)));
                    }
                }
                _ => body.add(key, value),
            }
        }
        let required = (self.endpoint == Endpoint::Messages).then_some(DEFAULT_OUTPUT_TOKENS);
        if limit_keys.iter().all(|key| fields.get(key).is_null())
            && let Some(limit) = self.output_limit(target.output_tokens_max).or(required)
        {
            body.add(limit_keys[0], limit);
        }
        if needs_usage_option {
            let options = fields.get("stream_options").members().without(&["include_usage"]);
            body.add("stream_options", options.with("include_usage", true));
        }
        if target.api == ModelApi::OpenAi && !is_legacy {
            body.add("store", false);
        }
        body
    }
}

fn utf8(body: &[u8]) -> Result<&str, ApiError> {
    str::from_utf8(body).map_err(|_| ApiError::invalid_body("The body must be uncompressed JSON in UTF-8."))
}

fn parse_body(body: &str) -> Result<Object<'_>, ApiError> {
    Object::parse(body).map_err(|error| {
        ApiError::invalid_body(if error.is_data() {
            format!("The body must be a JSON object of at most {MEMBERS_MAX} members.")
        } else {
            format!("The body is not valid JSON: {error}.")
        })
    })
}

/// Some servers take `1` or `"yes"` for true, and would then disagree with the gateway.
fn flag(fields: &Object<'_>, key: &str) -> Result<bool, ApiError> {
    fields.get(key).or("false").as_bool().ok_or_else(|| ApiError::invalid(key, "must be true or false"))
}

/// Returns the largest of the counts `keys`. Some servers take 0 or -1 for no limit.
fn largest(fields: &Object<'_>, keys: &[&str], min: u64, max: u64) -> Result<Option<u64>, ApiError> {
    let mut largest = None;
    for (key, value) in fields.iter().filter(|(key, value)| keys.contains(key) && !value.is_null()) {
        let min = if key == "max_tokens" { min } else { 1 };
        let Some(count) = value.as_u64().filter(|count| (min..=max).contains(count)) else {
            return Err(ApiError::invalid(key, &format!("must be an integer from {min} to {max}")));
        };
        largest = largest.max(Some(count));
    }
    Ok(largest)
}

/// The last two are extensions of self-hosted servers, where they take precedence.
const OUTPUT_LIMITS: [&str; 5] =
    ["max_tokens", "max_completion_tokens", "max_output_tokens", "n_predict", "max_new_tokens"];
/// For Anthropic's format, which requires a limit.
const DEFAULT_OUTPUT_TOKENS: u64 = 4096;
const RESERVED_OUTPUT_TOKENS_MAX: u64 = 1024;
const CHOICES_MAX: u64 = 128;
/// A template can repeat a variable, and so multiply the size of a body.
const SUBSTITUTED_BYTES_MAX: usize = 16 << 20;
