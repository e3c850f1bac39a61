//! Parses a client's request for a language model, and builds the request that each target receives.
//!
//! In the serving region, the proxy creates a `ModelRequest` with `parse` or `prompt`. For each attempt, it then calls
//! `for_listed_target` in `request/dropping.rs`, which wraps `for_target`. Every attempt starts from the original body.

mod adjustments;
mod advice;
mod attachments;
mod dropping;
mod family;
mod fields;
mod form;
mod hosted_tools;
mod inspection;

use std::time::Duration;

use graticule_node_base::Reason;
use graticule_node_base::cost::TierFactors;
use graticule_node_base::hosted_tool::HostedTools;
use graticule_node_base::model::{ModelApi, ModelFormat, ModelFormats, Tokens};
use graticule_node_base::template::Template;

pub use self::fields::{permitted_betas, permitted_openai_betas};
use self::form::Form;
use crate::adaptation::{Adaptation, Cap, Lesson, Offer, thinking_within};
use crate::conversation;
use crate::dispensable::is_default;
use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Delivery, Exchange};
use crate::formats::prompt_cache::{self, Caching};
use crate::formats::{self, Translator, seal};
use crate::json::{Array, MEMBERS_MAX, Object, ObjectWriter, Quoted};
use crate::response::ResponseReader;
use crate::sse;
use crate::stop::StopScanner;

/// A request that may be sent to providers. It lacks `Debug`, so that prompts cannot be logged.
pub struct ModelRequest<'a> {
    endpoint: Endpoint,
    /// Valid JSON, or a valid form.
    body: Box<dyn AsRef<[u8]> + Send + Sync + 'a>,
    alias: String,
    delivery: Delivery,
    keep_alive: &'static [u8],
    input_tokens: u64,
    /// The client's limit for each choice.
    output_tokens_max: Option<u64>,
    choices: u64,
    hosted_tools: HostedTools,
}

/// A model of a provider.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    pub api: ModelApi,
    pub formats: ModelFormats,
    /// What it has refused of this request.
    pub adaptation: Adaptation,
    /// The provider's name for the model.
    pub model: &'a str,
    pub output_tokens_max: Option<u64>,
    /// Is removed from the errors in a response. Empty if the provider takes no key.
    pub key: &'a str,
    /// Whether it lacks `store` and `max_completion_tokens`; `None` to go by the name of the model.
    pub legacy_chat: Option<bool>,
    /// The service tiers that have prices.
    pub tiers: TierFactors,
    pub profile: Profile<'a>,
}

/// What a target accepts from one tenant, by its settings and by experience.
#[derive(Clone, Copy, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Profile<'a> {
    /// The model's largest output limit. Unlike that of the alias, it is no default.
    pub output_tokens_max: Option<u64>,
    pub refuses_urls: bool,
    /// Whether a translation to Messages asks for caching.
    pub adds_breakpoints: bool,
    /// Stands for the tenant in the provider's prompt cache.
    pub cache_scope: u64,
    /// Whether every prompt begins with a label of that scope.
    pub adds_label: bool,
    /// Whether the target refuses `cache_salt`, which takes the place of the label in completions.
    pub refuses_salt: bool,
    /// Whether the model's `drop` has `stop`.
    pub drops_stop: bool,
    /// The changes to this tenant's earlier requests that have helped after the target refused a parameter.
    pub lessons: &'a [Lesson],
    /// A hash of the client's `anthropic-beta`, on which lessons can depend.
    pub betas: u64,
}

/// A POST.
pub struct ProviderRequest {
    /// Its path follows the provider's URL, which includes the version.
    pub endpoint: Endpoint,
    pub content_type: &'static str,
    pub body: Vec<u8>,
    pub reader: ResponseReader,
    /// Whether a hint for sampling, such as `seed`, was lost in the translation.
    pub is_approximate: bool,
    pub offer: Offer,
    /// What to remember if the target answers.
    pub lessons: Vec<Lesson>,
}

impl Target<'_> {
    /// Returns the largest output limit that both the alias and the model permit.
    fn ceiling(&self) -> Option<u64> {
        self.output_tokens_max.into_iter().chain(self.profile.output_tokens_max).min()
    }

    fn is_legacy(&self, endpoint: Endpoint) -> bool {
        endpoint == Endpoint::ChatCompletions
            && self.legacy_chat.unwrap_or_else(|| family::lacks_newer_chat_fields(self.model))
    }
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
        let bytes = (*body).as_ref();
        let equivalent = if endpoint.is_media() { media_fields(endpoint, bytes)? } else { None };
        let text = equivalent.as_deref().map_or_else(|| utf8(bytes), Ok)?;
        let fields = parse_body(text)?;
        let (input_tokens, hosted_tools) = inspection::inspect(text)?;
        let alias = fields.get("model").text().into_owned();
        if alias.is_empty() {
            return Err(ApiError::invalid("model", "must be the name of a model; GET /models lists them"));
        }
        let is_stream = flag(&fields, "stream")?;
        let delivery = match endpoint {
            Endpoint::Speech if fields.get("stream_format").text() == "sse" => {
                Delivery::Stream { includes_usage: false }
            }
            Endpoint::Speech => Delivery::Audio,
            _ if is_stream
                && (endpoint.format().is_some()
                    || endpoint.is_media()
                    || endpoint == Endpoint::Completions) =>
            {
                Delivery::Stream {
                    includes_usage: flag(&fields.get("stream_options").members(), "include_usage")?,
                }
            }
            _ => Delivery::Whole,
        };
        // With a limit of 0, Anthropic only fills its cache.
        let limit_min = u64::from(endpoint != Endpoint::Messages);
        let output_tokens_max = largest(&fields, &OUTPUT_LIMITS, limit_min, u32::MAX.into())?;
        let choices = largest(&fields, &["n", "best_of", "n_cmpl"], 1, CHOICES_MAX)?.unwrap_or(1);
        let keep_alive = sse::keep_alive(endpoint, &fields);
        Ok(Self {
            endpoint,
            body,
            alias,
            delivery,
            keep_alive,
            input_tokens,
            output_tokens_max,
            choices,
            hosted_tools,
        })
    }

    /// Returns what the client sent as `model`, which is any text.
    pub fn alias(&self) -> &str {
        &self.alias
    }

    /// Returns a hash that all requests of a conversation share; `None` if the endpoint has no conversations.
    pub fn conversation(&self) -> Option<u64> {
        self.endpoint.format()?;
        Some(conversation::of(&Object::parse(str::from_utf8((*self.body).as_ref()).ok()?).ok()?))
    }

    /// Returns the length of the body, after the variables of a prompt are substituted.
    pub fn body_bytes(&self) -> usize {
        (*self.body).as_ref().len()
    }

    /// Returns whether the client gets the response as it arrives.
    pub fn is_stream(&self) -> bool {
        matches!(self.delivery, Delivery::Stream { .. } | Delivery::Audio)
    }

    /// Returns the gateway's own count of tokens, if `error` says that no target has the endpoint for one.
    pub fn estimated_count(&self, error: &ApiError) -> Option<Vec<u8>> {
        let body = match self.endpoint {
            _ if !self.endpoint.is_count() || *error != self.endpoint.unserved() => return None,
            Endpoint::ResponseTokens => ObjectWriter::new().with("object", Quoted("response.input_tokens")),
            _ => ObjectWriter::new(),
        };
        Some(body.with("input_tokens", self.input_tokens).with("estimated", true).finish().into_bytes())
    }

    /// Returns the tokens to reserve, given the alias's limit.
    pub fn estimate(&self, output_tokens_max: Option<u64>) -> Tokens {
        let each = self.output_limit(output_tokens_max).unwrap_or(u64::MAX).min(RESERVED_OUTPUT_TOKENS_MAX);
        let output = match self.endpoint {
            _ if self.endpoint.is_count() => return Tokens::default(),
            Endpoint::Embeddings | Endpoint::Moderations => 0,
            _ => each * self.choices,
        };
        Tokens { input: self.input_tokens, output, is_estimated: true, ..Tokens::default() }
    }

    /// Edits or translates the original request. `now` is the time since the Unix epoch.
    /// An error has status 400 and concerns only this target.
    pub fn for_target(&self, target: &Target<'_>, now: Duration) -> Result<ProviderRequest, ApiError> {
        let adaptation = &target.adaptation;
        if adaptation.format.is_none()
            && !adaptation.refutes_lessons()
            && let Some(format) = Lesson::format_among(target.profile.lessons)
            && target.formats.contains(format)
            && (self.endpoint != Endpoint::Messages || !target.formats.contains(ModelFormat::Messages))
            && let Ok(request) = self.in_format(Some(format), target, now)
            // A model can need Responses for only some requests, and those lack hints such as `seed`.
            && !(request.is_approximate && format == ModelFormat::Responses)
        {
            return Ok(request);
        }
        self.in_format(adaptation.format, target, now)
    }

    fn in_format(
        &self,
        format: Option<ModelFormat>,
        target: &Target<'_>,
        now: Duration,
    ) -> Result<ProviderRequest, ApiError> {
        let Target { api, formats, adaptation, output_tokens_max, profile, .. } = *target;
        let client = self.endpoint;
        let provider = client.at_provider(api, formats, format).ok_or_else(|| client.unserved())?;
        let cap = match output_tokens_max {
            None => Cap::None,
            Some(limit) if target.is_legacy(provider) => Cap::ByOlderName(limit),
            Some(limit) => Cap::ByAnyName(limit),
        };
        let mut offer = Offer { client, provider, formats, adaptation, cap };
        let request = |content_type, tier, offer, translator: Option<Box<Translator>>| {
            let estimate = Tokens { tier, ..self.estimate(output_tokens_max) };
            let Self { delivery, keep_alive, .. } = *self;
            let exchange =
                Exchange { client, provider, delivery, keep_alive, estimate, key: target.key.into() };
            ProviderRequest {
                endpoint: provider,
                content_type,
                body: Vec::new(),
                is_approximate: false,
                reader: ResponseReader::new(exchange, translator),
                offer,
                lessons: Vec::new(),
            }
        };
        let original = (*self.body).as_ref();
        if Form::is_in(original) {
            let body = Form::parse(original)?.for_model(target.model);
            return Ok(ProviderRequest { body, ..request(form::CONTENT_TYPE, None, offer, None) });
        }
        let fields = parse_body(utf8(original)?)?;
        if profile.refuses_urls {
            attachments::refuse_urls(&fields)?;
        }
        let limit = self.output_limit(target.ceiling());
        let translation = match client.format().zip(provider.format()) {
            Some((from, to)) if from != to => {
                let adds_breakpoints = to == ModelFormat::Messages
                    && profile.adds_breakpoints
                    && Caching::is_expected(&fields, self.input_tokens);
                let caching = Caching { scope: profile.cache_scope, adds_breakpoints };
                Some(formats::translate(&fields, from, to, caching, limit, now)?)
            }
            _ => None,
        };
        let unsealed = match client.conversation_format() {
            Some(format) if translation.is_none() => seal::without_sealed(format, &fields),
            _ => None,
        };
        let fields = match (&translation, &unsealed) {
            (Some(translation), _) => translation.members.as_object(),
            (None, Some(unsealed)) => parse_body(unsealed)?,
            (None, None) => fields,
        };
        let body = self.edit(provider, &fields, target).with("model", Quoted(target.model)).finish();
        let (mut body, lessons) = offer.apply(body, profile.lessons, profile.betas)?;
        let tier = adjustments::selected_tier(&fields, &target.tiers, &offer.adaptation);
        let withholds_stop =
            provider == Endpoint::ChatCompletions && (profile.drops_stop || offer.adaptation.removes("stop"));
        let withheld_stops = if withholds_stop { StopScanner::of_chat(&fields) } else { None };
        if profile.drops_stop
            && withholds_stop
            && withheld_stops.is_none()
            && !is_default("stop", fields.get("stop"))
        {
            return Err(ApiError::unsupported(
                "stop",
                "cannot be combined with the other parameters for this model",
            ));
        }
        drop(fields);
        let (members, mut translator) =
            translation.map(|translation| (translation.members, translation.translator)).unzip();
        let members = members.unwrap_or_default();
        if let Some(stops) = members.stops.or(withheld_stops) {
            let includes_usage = self.delivery == Delivery::Stream { includes_usage: true };
            translator
                .get_or_insert_with(|| formats::chat_to_chat(includes_usage, limit, now))
                .stop_at(stops);
        }
        // The label comes last, so that no adaptation can remove it.
        if profile.adds_label && !(provider == Endpoint::Completions && profile.refuses_salt) {
            let labelled = prompt_cache::labelled(provider, &parse_body(&body)?, profile.cache_scope);
            body = labelled.unwrap_or(body);
        }
        let request = request("application/json", tier, offer, translator);
        Ok(ProviderRequest {
            body: body.into_bytes(),
            is_approximate: members.is_approximate,
            lessons,
            ..request
        })
    }

    /// Returns the limit for a body that has none under the names of `endpoint`, as after a translation.
    fn added_limit(&self, endpoint: Endpoint, fields: &Object<'_>, target: &Target<'_>) -> Option<u64> {
        let limit = match (self.output_limit(target.output_tokens_max), endpoint) {
            (Some(limit), Endpoint::Responses) => limit.max(RESPONSES_OUTPUT_TOKENS_MIN),
            (Some(limit), _) => limit,
            (None, Endpoint::Messages) if self.is_stream() && !fields.get("tools").is_null() => {
                AGENT_OUTPUT_TOKENS
            }
            (None, Endpoint::Messages) => DEFAULT_OUTPUT_TOKENS,
            (None, _) => return None,
        };
        Some(limit.min(target.ceiling().unwrap_or(u64::MAX)))
    }

    fn output_limit(&self, of_alias: Option<u64>) -> Option<u64> {
        self.output_tokens_max.into_iter().chain(of_alias).min()
    }

    /// Returns the body for `endpoint`, without `model`. `fields` are in its format.
    fn edit(&self, endpoint: Endpoint, fields: &Object<'_>, target: &Target<'_>) -> ObjectWriter {
        let is_legacy = target.is_legacy(endpoint);
        let limit_keys: &[&str] = match endpoint {
            Endpoint::ChatCompletions if is_legacy => &["max_tokens"],
            // Reasoning models reject `max_tokens`, so it is sent only if the client did.
            Endpoint::ChatCompletions => &["max_completion_tokens", "max_tokens"],
            Endpoint::Responses => &["max_output_tokens"],
            Endpoint::Messages | Endpoint::Completions => &["max_tokens"],
            Endpoint::Embeddings => return fields.without(&["model"]),
            _ => &[],
        };
        let needs_usage_option =
            matches!(endpoint, Endpoint::ChatCompletions | Endpoint::Completions) && self.is_stream();
        let mut body = ObjectWriter::new();
        for (key, value) in fields.iter() {
            match key {
                "model" | "store" => {}
                _ if endpoint == Endpoint::ChatCompletions && is_default(key, value) => {}
                "max_completion_tokens" if is_legacy => {}
                "stream_options" if needs_usage_option => {}
                "service_tier" | "speed" if !adjustments::may_select_tier(value, &target.tiers) => {}
                "thinking" => {
                    let lowered = target
                        .ceiling()
                        .filter(|limit| self.output_tokens_max.is_none_or(|own| own > *limit));
                    match lowered.and_then(|limit| thinking_within(value, limit)) {
                        Some(thinking) => body.add(key, thinking),
                        None => body.add(key, value),
                    }
                }
                _ if OUTPUT_LIMITS.contains(&key) => {
                    if let Some(limit) = value.as_u64() {
                        body.add(key, limit.min(target.ceiling().unwrap_or(u64::MAX)));
                    }
                }
                _ => body.add(key, value),
            }
        }
        if let Some(key) = limit_keys.first()
            && limit_keys.iter().all(|key| fields.get(key).is_null())
            && let Some(limit) = self.added_limit(endpoint, fields, target)
        {
            body.add(key, limit);
        }
        if needs_usage_option {
            let options = fields.get("stream_options").members().without(&["include_usage"]);
            body.add("stream_options", options.with("include_usage", true));
        }
        if matches!(endpoint, Endpoint::ChatCompletions | Endpoint::Responses | Endpoint::ImageEdits)
            && !is_legacy
        {
            body.add("store", false);
        }
        body
    }
}

/// Returns the JSON by which a request for audio or images is checked, unless that is its body.
fn media_fields(endpoint: Endpoint, body: &[u8]) -> Result<Option<String>, ApiError> {
    let form = if Form::is_in(body) { Some(Form::parse(body)?.to_json()) } else { None };
    let fields = parse_body(form.as_deref().map_or_else(|| utf8(body), Ok)?)?;
    // That of an image is no request to store anything.
    if endpoint.is_image() && fields.get("background").is_string() {
        return Ok(Some(fields.without(&["background"]).finish()));
    }
    drop(fields);
    Ok(form)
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
/// The same for a stream with tools. Codex sets no limit, and writes whole files in one call.
const AGENT_OUTPUT_TOKENS: u64 = 32_000;
/// Responses refuse less, and Claude Code tests a model with a limit of 1.
const RESPONSES_OUTPUT_TOKENS_MIN: u64 = 16;
const RESERVED_OUTPUT_TOKENS_MAX: u64 = 1024;
const CHOICES_MAX: u64 = 128;
/// A template can repeat a variable, and so multiply the size of a body.
const SUBSTITUTED_BYTES_MAX: usize = 16 << 20;
