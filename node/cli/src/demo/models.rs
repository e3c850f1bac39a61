//! The demo's model API: stand-in providers in the EU and the USA, which the backends serve, and their tenant.

use bytes::Bytes;
use graticule_node_models_core::stand_in;
use http::{Method, Response};
use http_body_util::{BodyExt, Collected, Full, Limited};
use hyper::body::Incoming;

/// Returns the table of the fleet document for the provider in `region`, if there is one.
pub(super) fn provider_table(region: &str, backend: std::net::SocketAddr) -> Option<String> {
    let (name, api, country) = match region {
        "eu-central" => ("stand-in-eu", "anthropic", "DE"),
        "us-east" => ("stand-in-us", "openai", "US"),
        _ => return None,
    };
    Some(format!(
        r#"
[providers.{name}]
api = "{api}"
url = "http://{backend}{PROVIDER_PREFIX}v1"
countries = ["country:{country}"]
prices.stand-in = {{ input = "2.50", output = "10" }}
"#
    ))
}

/// Answers a request whose `path` follows [`PROVIDER_PREFIX`].
pub(super) async fn answer(
    region: &str,
    method: &Method,
    path: &str,
    body: Incoming,
) -> Response<Full<Bytes>> {
    let body = Limited::new(body, PROMPT_BYTES_MAX).collect().await.map(Collected::to_bytes);
    stand_in::respond(region, method, path, &body.unwrap_or_default()).map(Full::from)
}

pub(super) const PROVIDER_PREFIX: &str = "/stand-in/";
pub(super) const HOST: &str = "assistant.example";
pub(super) const CHAT_PATH: &str = "/v1/chat/completions";
pub(super) const CHAT_BODY: &str =
    r#"{"model": "chat", "stream": true, "messages": [{"role": "user", "content": "Hello"}]}"#;
/// The tenant's residency, which forbids the first target, and the tables that follow it.
pub(super) const RULES: &str = r#"allow = ["set:EU"]

[models.chat]
targets = ["stand-in-us/stand-in", "stand-in-eu/stand-in"]
output_tokens_max = 256

[[route]]
path_prefix = "/v1"
model_api = true
access = "anyone"

[[route]]
path_prefix = "/summarise"
prompt = { model = "chat", system = "Summarise in two sentences.", user = "{{text}}" }
access = "anyone"

[budgets.tokens]
unit = "tokens"
rate = "60000/m"
"#;
/// More than a node sends by default.
const PROMPT_BYTES_MAX: usize = 32 << 20;
