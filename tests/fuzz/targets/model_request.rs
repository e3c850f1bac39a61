//! Whatever a client sends, a provider gets valid JSON with the target's model and limit, and stores nothing.
#![cfg_attr(not(test), no_main)]

use std::collections::BTreeMap;
use std::time::Duration;

use graticule_node_base::cost::TierFactors;
use graticule_node_base::model::ModelApi;
use graticule_node_base::template::Template;
use graticule_node_models_core::{Endpoint, ModelRequest, Target};
use serde_json::value::RawValue;

#[cfg(not(test))]
libfuzzer_sys::fuzz_target!(|input: &[u8]| fuzz(input));

pub(crate) fn fuzz(input: &[u8]) {
    let template = Template::parse("{{text}} and {{text}}").unwrap();
    let system = Template::parse(&String::from_utf8_lossy(input)).ok();
    let prompt = ModelRequest::prompt("chat", system.as_ref(), &template, input);
    let endpoints =
        [Endpoint::ChatCompletions, Endpoint::Responses, Endpoint::Messages, Endpoint::Embeddings];
    for request in
        endpoints.map(|endpoint| ModelRequest::parse(endpoint, input)).into_iter().chain([prompt]).flatten()
    {
        assert!(request.estimate(None).total() > 0);
        for api in [ModelApi::OpenAi, ModelApi::Anthropic] {
            let target = Target {
                api,
                model: "large",
                output_tokens_max: Some(50),
                key: "",
                legacy_chat: None,
                tiers: TierFactors::default(),
            };
            let Ok(sent) = request.for_target(&target, Duration::ZERO) else { continue };
            let body: BTreeMap<String, &RawValue> = serde_json::from_slice(&sent.body).unwrap();
            assert_eq!(body["model"].get(), "\"large\"");
            assert_eq!(body.keys().filter(|key| key.to_uppercase() == "MODEL").count(), 1);
            if sent.path != "/embeddings" {
                let limits =
                    ["max_tokens", "max_completion_tokens", "max_output_tokens"].map(|key| body.get(key));
                let largest = limits.iter().flatten().map(|limit| limit.get().parse::<u64>().unwrap()).max();
                assert!(largest.unwrap() <= 50);
                assert!(api == ModelApi::Anthropic || body["store"].get() == "false");
            }
        }
    }
}
