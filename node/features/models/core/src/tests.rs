//! Tests through the public interface. The longer examples are the seeds of the fuzz targets.

mod adaptations;
mod agents;
mod agreement;
mod errors;
mod failover;
mod hosted_tools;
mod lessons;
mod passage;
mod prompt_cache;
mod repairs;
mod requests;
mod responses;
mod stops;
mod translations;

use std::time::Duration;

use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::ModelApi::{Anthropic, OpenAi};
use graticule_node_base::model::{ModelApi, ModelFormat, ModelFormats, Tokens};
use graticule_node_base::template::Template;
use serde_json::{Value, json};

use crate::Endpoint::{ChatCompletions, Embeddings, Messages, Responses};
use crate::*;

fn example(name: &str) -> String {
    std::fs::read_to_string(format!("{}/../../../../tests/fuzz/seeds/{name}", env!("CARGO_MANIFEST_DIR")))
        .unwrap()
}

/// Returns a request with further `members`.
fn body(members: &str) -> String {
    let comma = if members.is_empty() { "" } else { "," };
    format!(r#"{{"model":"chat","messages":[{{"role":"user","content":"12345678"}}]{comma}{members}}}"#)
}

fn target(api: ModelApi) -> Target<'static> {
    Target {
        api,
        formats: ModelFormats::of(api),
        adaptation: Adaptation::default(),
        model: "large",
        output_tokens_max: Some(50),
        key: KEY,
        legacy_chat: None,
        tiers: TierFactors::default(),
        profile: Profile::default(),
    }
}

/// Returns a target that speaks only the format of `endpoint`.
fn speaking(endpoint: Endpoint) -> Target<'static> {
    let format: Option<ModelFormat> = endpoint.format();
    Target { formats: format.into_iter().collect(), ..target(endpoint.api()) }
}

/// Returns what the client gets for the provider's whole `body`, and what it is charged.
fn deliver(mut reader: ResponseReader, body: impl AsRef<[u8]>) -> (Vec<u8>, Result<Tokens, ApiError>) {
    let mut output = Vec::new();
    let result = reader.push(body.as_ref(), &mut output).and_then(|()| reader.finish(&mut output));
    (output, result.map(|()| reader.tokens()))
}

fn send(endpoint: Endpoint, api: ModelApi, body: &str) -> Result<ProviderRequest, ApiError> {
    ModelRequest::parse(endpoint, body.as_bytes())?.for_target(&target(api), NOW)
}

fn value(json: impl AsRef<[u8]>) -> Value {
    serde_json::from_slice(json.as_ref()).unwrap()
}

const KEY: &str = "sk-ab12cd34ef56gh78wxyz";
const NOW: Duration = Duration::from_secs(1_000_000_001);
