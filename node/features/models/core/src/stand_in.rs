//! A provider without a model, for the demo and the simulator. Every answer says so.

use graticule_node_base::model::Tokens;
use http::header::CONTENT_TYPE;
use http::{HeaderValue, Method, Response, StatusCode};
use serde_json::{Value, json};

use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::json::Object;
use crate::request::ModelRequest;
use crate::response::replay;

/// Answers a request in either format, naming `place`. A success has its [`Tokens`] as an extension.
pub fn respond(place: &str, method: &Method, path: &str, body: &[u8]) -> Response<Vec<u8>> {
    Endpoint::of(method, path).and_then(|endpoint| answer(place, endpoint, body)).unwrap_or_else(|error| {
        let mut response = with_type("application/json", error.body(Endpoint::api_of_path(path)));
        *response.status_mut() = error.status;
        response
    })
}

fn answer(place: &str, endpoint: Endpoint, body: &[u8]) -> Result<Response<Vec<u8>>, ApiError> {
    let request = ModelRequest::parse(endpoint, body)?;
    let input = request.estimate(None).input;
    let text = format!(
        "This is a stand-in provider in {place}, not a language model. Your prompt has about {input} tokens."
    );
    let output = if endpoint == Endpoint::Embeddings { 0 } else { text.split(' ').count() as u64 };
    let tokens = Tokens { input, output, ..Tokens::default() };
    let mut whole = whole_response(endpoint, &text, &tokens)?;
    whole["id"] = "stand-in".into();
    whole["model"] = request.alias().into();
    let whole = format!("{whole}\n");
    let mut response = if request.is_stream() {
        let mut events = Vec::new();
        replay::write(endpoint, &Object::parse(&whole).unwrap_or_default(), true, &mut events);
        with_type("text/event-stream", events)
    } else {
        with_type("application/json", whole.into_bytes())
    };
    response.extensions_mut().insert(tokens);
    Ok(response)
}

fn whole_response(endpoint: Endpoint, text: &str, tokens: &Tokens) -> Result<Value, ApiError> {
    let Tokens { input, output, .. } = tokens;
    match endpoint {
        Endpoint::ChatCompletions => Ok(json!({
            "object": "chat.completion", "created": 0,
            "choices": [{ "index": 0, "message": { "role": "assistant", "content": text }, "finish_reason": "stop" }],
            "usage": { "prompt_tokens": input, "completion_tokens": output, "total_tokens": tokens.total() },
        })),
        Endpoint::Messages => Ok(json!({
            "type": "message", "role": "assistant", "stop_reason": "end_turn",
            "content": [{ "type": "text", "text": text }],
            "usage": { "input_tokens": input, "output_tokens": output },
        })),
        Endpoint::Responses => Ok(json!({
            "object": "response", "created_at": 0, "status": "completed",
            "output": [{
                "type": "message", "id": "stand-in", "role": "assistant", "status": "completed",
                "content": [{ "type": "output_text", "text": text, "annotations": [] }],
            }],
            "usage": { "input_tokens": input, "output_tokens": output, "total_tokens": tokens.total() },
        })),
        Endpoint::Embeddings => Ok(json!({
            "object": "list", "note": text,
            "data": [{ "object": "embedding", "index": 0, "embedding": [1.0, 0.0] }],
            "usage": { "prompt_tokens": input, "total_tokens": input },
        })),
        _ => {
            let message = format!("A stand-in provider does not serve {}.", endpoint.path());
            Err(ApiError::new(StatusCode::NOT_FOUND, "unknown_url", message))
        }
    }
}

fn with_type(content_type: &'static str, body: Vec<u8>) -> Response<Vec<u8>> {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
