//! The paths of the model API, and the list of models.

use graticule_node_base::model::ModelApi;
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
    /// The list of aliases.
    Models,
    /// The alias that [`Endpoint::alias_in`] returns.
    Model,
}

impl Endpoint {
    /// `path` is below the route's prefix and has no query. The error has status 404 or 405.
    pub fn of(method: &Method, path: &str) -> Result<Self, ApiError> {
        let (endpoint, expected) = match relative(path) {
            "chat/completions" => (Self::ChatCompletions, Method::POST),
            "embeddings" => (Self::Embeddings, Method::POST),
            "responses" => (Self::Responses, Method::POST),
            "messages" => (Self::Messages, Method::POST),
            "models" => (Self::Models, Method::GET),
            other if other.starts_with("models/") => (Self::Model, Method::GET),
            _ => {
                let message =
                    "Unknown path; use /chat/completions, /embeddings, /responses, /messages or /models.";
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
        if self == Self::Messages { ModelApi::Anthropic } else { ModelApi::OpenAi }
    }

    /// Returns the path below a provider's URL, which includes the version.
    pub fn path(self) -> &'static str {
        match self {
            Self::ChatCompletions => "/chat/completions",
            Self::Embeddings => "/embeddings",
            Self::Responses => "/responses",
            Self::Messages => "/messages",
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
