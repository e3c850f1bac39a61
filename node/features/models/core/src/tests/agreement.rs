//! Requests, usage and errors as the official SDKs define them.

use graticule_node_base::cost::Cost;
use graticule_node_base::model::ServiceTier;
use http::StatusCode;

use super::*;

fn request(endpoint: Endpoint, members: &str, target: &Target<'_>) -> ProviderRequest {
    ModelRequest::parse(endpoint, body(members)).unwrap().for_target(target, NOW).unwrap()
}

fn charged(mut request: ProviderRequest, response: &str) -> Tokens {
    request.reader.push(response.as_bytes(), &mut Vec::new()).unwrap();
    request.reader.finish(&mut Vec::new()).unwrap();
    request.reader.tokens()
}

fn passed_error(status: u16, error: &Value, api: ModelApi) -> Value {
    let status = StatusCode::from_u16(status).unwrap();
    value(ApiError::from_provider(status, error.to_string().as_bytes(), KEY).body(api))["error"].take()
}

#[test]
fn only_a_name_that_begins_with_the_family_is_taken_for_it() {
    let has_store = |model| {
        let sent = value(request(ChatCompletions, "", &Target { model, ..target(OpenAi) }).body);
        sent.get("store").is_some()
    };
    for model in
        ["gpt-4o-australia", "orchestral", "project-gemini", "mistral-to-gpt-5", "gemini-o3", "geminids"]
    {
        assert!(has_store(model), "{model}");
    }
    for model in ["models/gemini-2.5-pro", "open-mixtral-8x7b", "Mistral-Large-2411", "us.deepseek.r1-v1:0"] {
        assert!(!has_store(model), "{model}");
    }
}

#[test]
fn thinking_budget_stays_below_a_lowered_limit() {
    let enabled = |budget: u64| json!({ "type": "enabled", "display": "omitted", "budget_tokens": budget });
    for (limit, budget, expected) in [
        (4000, 8000, enabled(3000)),
        (4000, 4000, enabled(3000)),
        (4000, 3999, enabled(3999)),
        (1025, 8000, enabled(1024)),
        (1024, 8000, json!({ "type": "disabled" })),
        // With interleaved thinking, a client may exceed its own limit.
        (9000, 20_000, enabled(20_000)),
    ] {
        let members = format!(r#""max_tokens":9000,"thinking":{}"#, enabled(budget));
        let target = Target { output_tokens_max: Some(limit), ..target(Anthropic) };
        assert_eq!(value(request(Messages, &members, &target).body)["thinking"], expected);
    }
}

#[test]
fn tier_is_sent_only_with_a_price_and_charged_as_reported() {
    let tiers = TierFactors::new(|tier| (tier == ServiceTier::Priority).then_some(Cost(2)));
    let priced = Target { tiers, ..target(OpenAi) };
    let sent = |members, target: &Target<'_>| value(request(Responses, members, target).body);
    assert_eq!(
        sent(r#""service_tier":"priority","speed":"fast""#, &target(OpenAi)),
        sent("", &target(OpenAi))
    );
    assert_eq!(sent(r#""service_tier":"ultrafast""#, &priced), sent("", &priced));
    assert_eq!(sent(r#""service_tier":"flex""#, &priced)["service_tier"], "flex");
    assert_eq!(sent(r#""service_tier":"fast""#, &priced)["service_tier"], "fast");
    for (reported, expected) in [(json!(null), Some(ServiceTier::Priority)), (json!("default"), None)] {
        let response = json!({ "output": [], "service_tier": reported, "usage": { "input_tokens": 1 } });
        let request = request(Responses, r#""service_tier":"fast""#, &priced);
        assert_eq!(charged(request, &response.to_string()).tier, expected);
    }
}

#[test]
fn stream_is_charged_for_compaction_and_for_the_long_writes_of_its_beginning() {
    let first = json!({
        "input_tokens": 900, "cache_read_input_tokens": 5000, "cache_creation_input_tokens": 70,
        "cache_creation": { "ephemeral_1h_input_tokens": 50, "ephemeral_5m_input_tokens": 20 },
    });
    let last = json!({
        "input_tokens": 20, "cache_read_input_tokens": 0, "output_tokens": 3,
        "server_tool_use": { "web_search_requests": 2 },
        "iterations": [
            { "type": "compaction", "input_tokens": 900, "cache_read_input_tokens": 5000, "output_tokens": 100 },
            { "type": "message", "input_tokens": 20, "cache_creation_input_tokens": 70, "output_tokens": 3 },
        ],
    });
    let events = [
        json!({ "type": "message_start", "message": { "usage": first } }),
        json!({ "type": "message_delta", "delta": { "stop_reason": "end_turn" }, "usage": last }),
        json!({ "type": "message_stop" }),
    ];
    let stream = events.map(|event| format!("data: {event}\n\n")).concat();
    let expected = Tokens {
        input: 900 + 5000 + 20 + 70,
        cached_input: 5000,
        cache_write: 70,
        cache_write_long: 50,
        output: 103,
        web_searches: 2,
        ..Tokens::default()
    };
    assert_eq!(charged(request(Messages, r#""stream":true"#, &target(Anthropic)), &stream), expected);
}

#[test]
fn recording_is_charged_by_its_tokens_or_its_length() {
    let reported = |usage: Value| {
        let mut meter = crate::meter::Meter::default();
        meter.report(OpenAi, crate::json::Json::parse(&usage.to_string()).unwrap());
        meter.tokens(1)
    };
    assert_eq!(reported(json!({ "type": "duration", "seconds": 6.2 })).audio_seconds, 7);
    let tokens = reported(
        json!({ "input_tokens": 9, "input_token_details": { "audio_tokens": 8 }, "output_tokens": 2 }),
    );
    assert_eq!([tokens.input, tokens.audio_input, tokens.output], [9, 8, 2]);
}

#[test]
fn details_that_exceed_their_total_are_not_charged_beyond_it() {
    let details =
        json!({ "cached_tokens": 4, "cache_write_tokens": 4, "audio_tokens": u64::MAX, "image_tokens": 9 });
    let usage = json!({
        "prompt_tokens": 10, "completion_tokens": 5,
        "prompt_tokens_details": details, "completion_tokens_details": details,
    });
    let response = json!({ "choices": [], "usage": usage }).to_string();
    let tokens = charged(request(ChatCompletions, "", &target(OpenAi)), &response);
    assert_eq!(
        [tokens.audio_input, tokens.image_input, tokens.audio_output, tokens.image_output],
        [2, 0, 5, 0]
    );
}

#[test]
fn values_that_name_nothing_stored_are_accepted_and_their_neighbours_refused() {
    for (accepted, refused) in [
        (
            r#""tools":[{"container":{"type":"auto"}}]"#,
            r#""tools":[{"container":{"type":"auto","file_ids":["f"]}}]"#,
        ),
        (r#""container":{"id":null}"#, r#""container":{"id":"c1"}"#),
        (r#""tools":[{"connector_id":"connector_gmail"}]"#, r#""tools":[{"connector_id":"connector_68df"}]"#),
        (r#""billing_policy":{"bill_to":"self"}"#, r#""billing_policy":{"bill_to":"user_profile"}"#),
        (
            r#""input":[{"type":"compaction_trigger","id":"i"}]"#,
            r#""input":[{"a":{"type":"compaction_trigger"},"id":"i"}]"#,
        ),
        (r#""input":[{"id":"i","type":"message","content":[]}]"#, r#""input":[{"id":"i","type":"message"}]"#),
        (r#""a":{"tabs":[{"url":"about:blank"}]}"#, r#""a":{"source":{"url":"file:///a"}}"#),
    ] {
        assert_eq!(send(Responses, OpenAi, &body(accepted)).err(), None);
        assert!(send(Responses, OpenAi, &body(refused)).is_err(), "{refused}");
    }
    assert_eq!(value(request(Messages, r#""max_tokens":0"#, &target(Anthropic)).body)["max_tokens"], 0);
    assert!(send(ChatCompletions, OpenAi, &body(r#""max_tokens":0"#)).is_err());
    assert!(send(Messages, Anthropic, &body(r#""n_predict":0"#)).is_err());
    // Servers of chat completions may take 0 for no limit.
    assert!(send(Messages, OpenAi, &body(r#""max_tokens":0"#)).is_err());
}

#[test]
fn refusal_names_the_setting_that_helps() {
    for (members, setting) in [
        (r#""input":[{"type":"item_reference","id":"i1"}]"#, "`store: false`"),
        (r#""input":[{"type":"reasoning","id":"i1","summary":[]}]"#, "reasoning.encrypted_content"),
        (r#""previous_response_id":"r1""#, "`store: false`"),
        (r#""background":true"#, "`background: false`"),
        (r#""prompt":{"id":"p1"}"#, "`instructions`"),
    ] {
        let message = send(Responses, OpenAi, &body(members)).err().unwrap().message;
        assert!(message.contains(setting), "{message}");
    }
}

#[test]
fn details_of_errors_are_kept_without_the_key_and_the_account() {
    let details =
        json!({ "error_code": "too_long", "tokens": [7, KEY], "workspace_id": "w1", "by": "projects/12" });
    let message = "Too long for your organization (4f1c2a9e-77b0) today";
    let error =
        json!({ "type": "error", "error": { "type": "new_error", "message": message, "details": details } });
    let kept = json!({ "error_code": "too_long", "tokens": [7, "[redacted]"], "by": "[redacted]" });
    for (api, kind) in [(Anthropic, "new_error"), (OpenAi, "invalid_request_error")] {
        let passed = passed_error(400, &error, api);
        assert_eq!([&passed["type"], &passed["details"]], [&json!(kind), &kept]);
        assert_eq!(passed["message"], "Too long for your organization [redacted] today");
    }
    let long =
        json!({ "error": { "message": "No", "echo": "a".repeat(9000), "innererror": { "code": "Policy" } } });
    let passed = passed_error(400, &long, OpenAi);
    assert_eq!(json!([passed["echo"], passed["innererror"]["code"]]), json!([null, "Policy"]));
}

#[test]
fn plain_text_is_kept_only_if_it_is_about_the_request() {
    let message = |status, body: &str| ApiError::from_provider(status, body.as_bytes(), KEY).message;
    assert_eq!(message(StatusCode::UNPROCESSABLE_ENTITY, "Missing field\n"), "Missing field");
    assert!(!message(StatusCode::BAD_REQUEST, "<html>internal</html>").contains("internal"));
    assert!(!message(StatusCode::BAD_GATEWAY, "internal host is down").contains("internal"));
}
