//! Tests through the public interface. The longer examples are the seeds of the fuzz targets.

mod agreement;
mod errors;
mod failover;
mod requests;
mod responses;

use std::time::Duration;

use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::ModelApi::{Anthropic, OpenAi};
use graticule_node_base::model::{ModelApi, Tokens};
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
        model: "large",
        output_tokens_max: Some(50),
        key: KEY,
        legacy_chat: None,
        tiers: TierFactors::default(),
    }
}

fn send(endpoint: Endpoint, api: ModelApi, body: &str) -> Result<ProviderRequest, ApiError> {
    ModelRequest::parse(endpoint, body.as_bytes())?.for_target(&target(api), NOW)
}

fn value(json: impl AsRef<[u8]>) -> Value {
    serde_json::from_slice(json.as_ref()).unwrap()
}

const KEY: &str = "sk-ab12cd34ef56gh78wxyz";
const NOW: Duration = Duration::from_secs(1_000_000_001);
