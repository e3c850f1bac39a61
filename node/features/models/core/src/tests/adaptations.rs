//! What a target gets after it has refused a request.

use http::StatusCode;

use super::*;

pub(super) fn remedy(sent: &ProviderRequest, status: u16, message: &str) -> Remedy {
    let status = StatusCode::from_u16(status).unwrap();
    let body = json!({ "error": { "message": message } }).to_string();
    sent.offer.remedy(status, body.as_bytes(), &ApiError::from_provider(status, body.as_bytes(), KEY))
}

/// Returns the request after these refusals; `None` if it is not repeated after each.
pub(super) fn after(
    client: Endpoint,
    api: ModelApi,
    members: &str,
    refusals: &[(u16, &str)],
) -> Option<ProviderRequest> {
    let body = if client == Responses { body(members).replace("messages", "input") } else { body(members) };
    let request = ModelRequest::parse(client, body).unwrap();
    let send = |adaptation| {
        request.for_target(&Target { adaptation, output_tokens_max: None, ..target(api) }, NOW).ok()
    };
    refusals.iter().try_fold(send(Adaptation::default())?, |sent, (status, message)| {
        match remedy(&sent, *status, message) {
            Remedy::Adapt(adaptation) => send(adaptation),
            _ => None,
        }
    })
}

#[test]
fn refused_parameter_is_changed() {
    let adaptive = r#""max_tokens":4000,"thinking":{"type":"adaptive"}"#;
    let sampling = r#""temperature":0.5,"top_p":0.5"#;
    let use_other = "Unsupported parameter: 'max_tokens'. Use 'max_completion_tokens' instead.";
    let beyond_context = "This model's maximum context length is 8192 tokens. However, you requested 32010 tokens \
        (10 in the messages, 32000 in the completion).";
    for (client, api, members, message, expected) in [
        (
            ChatCompletions,
            Anthropic,
            sampling,
            "`temperature` is deprecated for this model.",
            json!({ "temperature": null, "top_p": 0.5 }),
        ),
        (
            Messages,
            Anthropic,
            sampling,
            "`temperature` and `top_p` cannot both be specified.",
            json!({ "temperature": 0.5, "top_p": null }),
        ),
        (
            ChatCompletions,
            OpenAi,
            r#""max_tokens":9"#,
            use_other,
            json!({ "max_tokens": null, "max_completion_tokens": 9 }),
        ),
        (
            Messages,
            OpenAi,
            r#""max_tokens":9"#,
            "max_completion_tokens: Extra inputs are not permitted",
            json!({ "max_tokens": 9, "max_completion_tokens": null }),
        ),
        (ChatCompletions, OpenAi, "", "Unknown name \"store\": Cannot find field.", json!({ "store": null })),
        (
            Messages,
            OpenAi,
            r#""output_config":{"effort":"low"}"#,
            "Unrecognized request argument supplied: reasoning_effort",
            json!({ "reasoning_effort": null }),
        ),
        (
            Messages,
            Anthropic,
            adaptive,
            "adaptive thinking is not supported on this model",
            json!({ "thinking": { "type": "enabled", "budget_tokens": 2000 } }),
        ),
        (
            ChatCompletions,
            Anthropic,
            r#""max_tokens":9000"#,
            "max_tokens: 9000 > 8192, which is the maximum allowed number of output tokens",
            json!({ "max_tokens": 8192 }),
        ),
        (
            Messages,
            OpenAi,
            r#""max_tokens":32000"#,
            "'max_tokens' or 'max_completion_tokens' is too large: 32000.",
            json!({ "max_completion_tokens": null }),
        ),
        (
            Messages,
            Anthropic,
            r#""safeguards":[{"type":"dangerous_tool_use"}]"#,
            "safeguards: Extra inputs are not permitted",
            json!({ "safeguards": null }),
        ),
        (Messages, OpenAi, r#""max_tokens":32000"#, beyond_context, json!({ "max_completion_tokens": null })),
    ] {
        let sent = value(after(client, api, members, &[(400, message)]).expect(message).body);
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(sent[key], *value, "{message}");
        }
    }
}

#[test]
fn request_is_not_repeated_without_a_change_that_is_safe() {
    let twice = (400, "Unsupported value: 'max_tokens' is too large, and so is 'user'.");
    for (client, members, refusals) in [
        (
            ChatCompletions,
            r#""temperature":5"#,
            &[(400, "Invalid 'temperature': decimal above maximum value.")][..],
        ),
        (ChatCompletions, "", &[(400, "Unsupported parameter: 'temperature'.")]),
        (ChatCompletions, r#""temperature":0"#, &[(500, "Unsupported parameter: 'temperature'.")]),
        (ChatCompletions, r#""stop":"a","n":2"#, &[(400, "Unsupported parameter: 'stop'.")]),
        (ChatCompletions, r#""stream":true"#, &[(400, "Unknown parameter: 'stream_options'.")]),
        (ChatCompletions, r#""max_tokens":1"#, &[(400, "max_tokens must be greater than 15")]),
        (ChatCompletions, r#""max_tokens":9,"user":"a""#, &[twice, twice]),
        (Responses, "", &[(400, "Unsupported parameter: 'store'.")]),
    ] {
        assert!(after(client, OpenAi, members, refusals).is_none(), "{refusals:?}");
    }
}

#[test]
fn defaults_that_newer_models_refuse_are_never_sent() {
    let sent = |members| send(ChatCompletions, OpenAi, &body(members)).unwrap().body;
    assert_eq!(sent(r#""n":1,"stop":[ ],"logprobs":false,"top_logprobs":null,"logit_bias":{}"#), sent(""));
    assert_eq!(value(sent(r#""n":2"#))["n"], 2);
}

#[test]
fn refusal_of_one_check_of_tool_calls_teaches_nothing() {
    let refusal = (400, "safeguards: Extra inputs are not permitted");
    let sent = after(Messages, Anthropic, r#""safeguards":[{"type":"a"}]"#, &[refusal]).unwrap();
    assert!(value(&sent.body)["safeguards"].is_null() && sent.lessons.is_empty());
}

#[test]
fn refused_service_tier_is_not_charged() {
    let request = ModelRequest::parse(ChatCompletions, body(r#""service_tier":"priority""#)).unwrap();
    let priced = Target { tiers: TierFactors::new(|_| "2".parse().ok()), ..target(OpenAi) };
    let first = request.for_target(&priced, NOW).unwrap();
    assert!(first.reader.tokens().tier.is_some());
    let Remedy::Adapt(adaptation) = remedy(&first, 400, "Unsupported parameter: 'service_tier'.") else {
        panic!("it is not repeated")
    };
    let second = request.for_target(&Target { adaptation, ..priced }, NOW).unwrap();
    assert!(second.reader.tokens().tier.is_none() && value(second.body)["service_tier"].is_null());
}

/// A client can cause such an error once, as with the URL of an image that fails only the first time.
#[test]
fn limit_of_the_alias_is_never_lifted() {
    let request = ModelRequest::parse(ChatCompletions, body("")).unwrap();
    let mut target = target(OpenAi);
    for expected in [50, 25, 12] {
        let sent = request.for_target(&target, NOW).unwrap();
        assert_eq!(value(&sent.body)["max_completion_tokens"], expected);
        let Remedy::Adapt(adaptation) = remedy(&sent, 400, "max_tokens is too large") else {
            panic!("at {expected}")
        };
        target.adaptation = adaptation;
    }
    let legacy = Target { legacy_chat: Some(true), adaptation: Adaptation::default(), ..target };
    assert_eq!(
        remedy(&request.for_target(&legacy, NOW).unwrap(), 400, "max_tokens is unsupported"),
        Remedy::None
    );
}

#[test]
fn provider_without_one_format_gets_the_other() {
    let endpoint = |client, refusals| after(client, OpenAi, "", refusals).map(|sent| sent.endpoint);
    let only_responses =
        (404, "This model is only supported in v1/responses and not in v1/chat/completions.");
    assert_eq!(endpoint(Responses, &[(404, "Not Found")]), Some(ChatCompletions));
    assert_eq!(endpoint(Responses, &[(400, "tool type namespace not supported")]), Some(ChatCompletions));
    assert_eq!(endpoint(Responses, &[(404, "The model `large` does not exist")]), None);
    assert_eq!(endpoint(ChatCompletions, std::slice::from_ref(&only_responses)), Some(Responses));
    assert!(after(ChatCompletions, OpenAi, "", &[only_responses, (404, "Not Found")]).is_none());
}

#[test]
fn only_a_translated_request_goes_on_after_an_error_that_names_nothing() {
    for (api, expected) in [(Anthropic, Remedy::NextTarget), (OpenAi, Remedy::None)] {
        assert_eq!(
            remedy(&after(ChatCompletions, api, "", &[]).unwrap(), 400, "Roles must alternate."),
            expected
        );
    }
}
