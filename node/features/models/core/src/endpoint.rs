//! The paths of the model API, and the list of models.

use graticule_node_base::model::{ModelApi, ModelFormat, ModelFormats};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::error::ApiError;

/// What a client calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Endpoint {
    ChatCompletions,
    Embeddings,
    Responses,
    Messages,
    /// The older completions, of a text instead of a conversation.
    Completions,
    Moderations,
    Compaction,
    /// Counts the input of a message.
    MessageTokens,
    /// Counts the input of a response.
    ResponseTokens,
    Speech,
    Transcriptions,
    Translations,
    ImageGenerations,
    ImageEdits,
    ImageVariations,
    /// The list of aliases.
    Models,
    /// The alias that [`Endpoint::alias_in`] returns.
    Model,
}

impl Endpoint {
    /// `path` is below the route's prefix and has no query. The error has status 404 or 405.
    pub fn of(method: &Method, path: &str) -> Result<Self, ApiError> {
        let path = relative(path);
        let (endpoint, expected) = match POSTED.into_iter().find(|endpoint| endpoint.path()[1..] == *path) {
            Some(endpoint) => (endpoint, Method::POST),
            None if path == "models" => (Self::Models, Method::GET),
            None if path.starts_with("models/") => (Self::Model, Method::GET),
            None => {
                let paths = POSTED.map(Self::path).join(", ");
                let message = format!("Unknown path; use {paths} or /models.");
                return Err(ApiError::new(StatusCode::NOT_FOUND, "unknown_url", message));
            }
        };
        if *method == expected { Ok(endpoint) } else { Err(ApiError::method_not_allowed(&expected)) }
    }

    /// Returns the alias in a path of [`Endpoint::Model`].
    pub fn alias_in(path: &str) -> &str {
        relative(path).strip_prefix("models/").unwrap_or_default()
    }

    /// Returns the format of errors for any path below the route's prefix, also an unknown one.
    pub fn api_of_path(path: &str) -> ModelApi {
        if relative(path).split('/').next() == Some("messages") {
            ModelApi::Anthropic
        } else {
            ModelApi::OpenAi
        }
    }

    pub fn api(self) -> ModelApi {
        if matches!(self, Self::Messages | Self::MessageTokens) {
            ModelApi::Anthropic
        } else {
            ModelApi::OpenAi
        }
    }

    /// Returns `None` unless it can be translated.
    pub fn format(self) -> Option<ModelFormat> {
        match self {
            Self::ChatCompletions => Some(ModelFormat::Chat),
            Self::Responses => Some(ModelFormat::Responses),
            Self::Messages => Some(ModelFormat::Messages),
            _ => None,
        }
    }

    /// Returns the format of the conversation in its requests, if they have one.
    pub(crate) fn conversation_format(self) -> Option<ModelFormat> {
        match self {
            Self::MessageTokens => Some(ModelFormat::Messages),
            Self::ResponseTokens | Self::Compaction => Some(ModelFormat::Responses),
            _ => self.format(),
        }
    }

    /// Returns the endpoint at which a provider serves this one, if it does. `preferred` takes precedence.
    pub fn at_provider(
        self,
        api: ModelApi,
        formats: ModelFormats,
        preferred: Option<ModelFormat>,
    ) -> Option<Self> {
        let Some(own) = self.format() else {
            let is_served =
                self.conversation_format().map_or(api == ModelApi::OpenAi, |format| formats.contains(format));
            return is_served.then_some(self);
        };
        let format =
            preferred.or(formats.contains(own).then_some(own)).or_else(|| formats.members().next())?;
        Some(match format {
            ModelFormat::Chat => Self::ChatCompletions,
            ModelFormat::Responses => Self::Responses,
            ModelFormat::Messages => Self::Messages,
        })
    }

    /// Returns the error for a target that lacks this endpoint.
    pub(crate) fn unserved(self) -> ApiError {
        ApiError::unsupported("model", &format!("has no provider that serves {}", self.path()))
    }

    /// Returns whether it only counts tokens, which is free.
    pub fn is_count(self) -> bool {
        matches!(self, Self::MessageTokens | Self::ResponseTokens)
    }

    /// Returns whether it is for audio or images.
    pub fn is_media(self) -> bool {
        self.is_image() || matches!(self, Self::Speech | Self::Transcriptions | Self::Translations)
    }

    pub(crate) fn is_image(self) -> bool {
        matches!(self, Self::ImageGenerations | Self::ImageEdits | Self::ImageVariations)
    }

    /// Returns the path below a provider's URL, which includes the version.
    pub fn path(self) -> &'static str {
        match self {
            Self::ChatCompletions => "/chat/completions",
            Self::Embeddings => "/embeddings",
            Self::Responses => "/responses",
            Self::Messages => "/messages",
            Self::Completions => "/completions",
            Self::Moderations => "/moderations",
            Self::Compaction => "/responses/compact",
            Self::MessageTokens => "/messages/count_tokens",
            Self::ResponseTokens => "/responses/input_tokens",
            Self::Speech => "/audio/speech",
            Self::Transcriptions => "/audio/transcriptions",
            Self::Translations => "/audio/translations",
            Self::ImageGenerations => "/images/generations",
            Self::ImageEdits => "/images/edits",
            Self::ImageVariations => "/images/variations",
            Self::Models | Self::Model => "/models",
        }
    }
}

/// One SDK appends `/v1` to its base URL and the other does not, so both must work with any prefix.
fn relative(path: &str) -> &str {
    let path = path.trim_matches('/');
    path.strip_prefix("v1/").unwrap_or(path)
}

/// Returns the response of [`Endpoint::Models`], with the fields of both formats.
pub fn model_list_body<'a>(aliases: impl IntoIterator<Item = &'a str>) -> Vec<u8> {
    let aliases: Vec<_> = aliases.into_iter().collect();
    let models: Vec<_> = aliases.iter().copied().map(model).collect();
    let list = json!({
        "object": "list", "data": models,
        "has_more": false, "first_id": aliases.first(), "last_id": aliases.last(),
    });
    list.to_string().into_bytes()
}

/// Returns the response of [`Endpoint::Model`], with the fields of both formats.
pub fn model_body(alias: &str) -> Vec<u8> {
    model(alias).to_string().into_bytes()
}

fn model(alias: &str) -> Value {
    json!({
        "id": alias, "object": "model", "created": 0, "owned_by": "graticule",
        "type": "model", "display_name": alias, "created_at": "1970-01-01T00:00:00Z",
    })
}

/// The value of the header `anthropic-version` that this crate implements.
pub const ANTHROPIC_VERSION: &str = "2023-06-01";
const POSTED: [Endpoint; 15] = [
    Endpoint::ChatCompletions,
    Endpoint::Responses,
    Endpoint::Messages,
    Endpoint::Embeddings,
    Endpoint::MessageTokens,
    Endpoint::ResponseTokens,
    Endpoint::Compaction,
    Endpoint::Completions,
    Endpoint::Moderations,
    Endpoint::Speech,
    Endpoint::Transcriptions,
    Endpoint::Translations,
    Endpoint::ImageGenerations,
    Endpoint::ImageEdits,
    Endpoint::ImageVariations,
];
