//! Requests and responses between any two formats.

use super::*;

pub(super) fn translated(
    client: Endpoint,
    provider: Endpoint,
    request: &Value,
) -> Result<ProviderRequest, ApiError> {
    let mut request = request.clone();
    request["model"] = "chat".into();
    ModelRequest::parse(client, request.to_string())?.for_target(&speaking(provider), NOW)
}

pub(super) fn sent(client: Endpoint, provider: Endpoint, request: &Value) -> Value {
    value(translated(client, provider, request).unwrap().body)
}

/// Returns a question in the format of `client`, with further `members`.
pub(super) fn question(client: Endpoint, members: &Value) -> Value {
    let mut request = members.clone();
    request[if client == Responses { "input" } else { "messages" }] =
        json!([{ "role": "user", "content": "Hi" }]);
    request
}

pub(super) fn answer(
    client: Endpoint,
    provider: Endpoint,
    members: &Value,
    body: &str,
) -> (String, Result<Tokens, ApiError>) {
    let (output, result) =
        deliver(translated(client, provider, &question(client, members)).unwrap().reader, body);
    (String::from_utf8(output).unwrap(), result)
}

pub(super) fn events(output: &str) -> Vec<Value> {
    output
        .lines()
        .filter_map(|line| line.strip_prefix("data: "))
        .filter(|data| *data != "[DONE]")
        .map(value)
        .collect()
}

pub(super) fn chunks(deltas: &[Value], finish_reason: &str) -> String {
    let choices = deltas
        .iter()
        .map(|delta| json!({ "delta": delta }))
        .chain([json!({ "finish_reason": finish_reason })]);
    let events: Vec<_> =
        choices.map(|choice| format!("data: {}\n\n", json!({ "choices": [choice] }))).collect();
    events.concat() + "data: [DONE]\n\n"
}

/// Returns the same tool loop in each format.
fn tool_loop(endpoint: Endpoint) -> Value {
    let schema = json!({ "type": "object", "properties": { "city": { "type": "string" } } });
    let image = "data:image/png;base64,AAAA";
    let arguments = r#"{"city":"Bonn"}"#;
    match endpoint {
        Messages => json!({
            "system": [{ "type": "text", "text": "Be brief." }],
            "messages": [
                { "role": "user", "content": [
                    { "type": "text", "text": "Here?" },
                    { "type": "image", "source": { "type": "base64", "media_type": "image/png", "data": "AAAA" } },
                ] },
                { "role": "assistant", "content": [
                    { "type": "text", "text": "Wait." },
                    { "type": "tool_use", "id": "a", "name": "weather", "input": { "city": "Bonn" } },
                    { "type": "tool_use", "id": "b", "name": "weather", "input": {} },
                ] },
                { "role": "user", "content": [
                    { "type": "tool_result", "tool_use_id": "a", "content": [{ "type": "text", "text": "rain" }] },
                    { "type": "tool_result", "tool_use_id": "b", "content": [{ "type": "text", "text": "sun" }] },
                ] },
            ],
            "tools": [{ "name": "weather", "input_schema": schema }],
            "tool_choice": { "type": "tool", "name": "weather", "disable_parallel_tool_use": true },
            "max_tokens": 19,
        }),
        Responses => json!({
            "instructions": "Be brief.",
            "input": [
                { "type": "message", "role": "user", "content": [
                    { "type": "input_text", "text": "Here?" }, { "type": "input_image", "image_url": image, "detail": "auto" },
                ] },
                { "type": "message", "role": "assistant", "content": "Wait." },
                { "type": "function_call", "call_id": "a", "name": "weather", "arguments": arguments },
                { "type": "function_call", "call_id": "b", "name": "weather", "arguments": "{}" },
                { "type": "function_call_output", "call_id": "a", "output": "rain" },
                { "type": "function_call_output", "call_id": "b", "output": "sun" },
            ],
            "tools": [{ "type": "function", "name": "weather", "parameters": schema, "strict": false }],
            "tool_choice": { "type": "function", "name": "weather" },
            "parallel_tool_calls": false, "max_output_tokens": 19, "store": false,
        }),
        _ => json!({
            "messages": [
                { "role": "system", "content": "Be brief." },
                { "role": "user", "content": [
                    { "type": "text", "text": "Here?" }, { "type": "image_url", "image_url": { "url": image } },
                ] },
                { "role": "assistant", "content": "Wait.", "tool_calls": [
                    { "type": "function", "id": "a", "function": { "name": "weather", "arguments": arguments } },
                    { "type": "function", "id": "b", "function": { "name": "weather", "arguments": "{}" } },
                ] },
                { "role": "tool", "tool_call_id": "a", "content": "rain" },
                { "role": "tool", "tool_call_id": "b", "content": "sun" },
            ],
            "tools": [{ "type": "function", "function": { "name": "weather", "parameters": schema } }],
            "tool_choice": { "type": "function", "function": { "name": "weather" } },
            "parallel_tool_calls": false, "max_completion_tokens": 19, "store": false,
        }),
    }
}

#[test]
fn tool_loop_with_an_image_is_the_same_in_every_format() {
    for client in FORMATS {
        for provider in FORMATS {
            let mut expected = tool_loop(provider);
            expected["model"] = "large".into();
            if (client, provider) == (Responses, ChatCompletions) {
                expected["messages"][1]["content"][1]["image_url"]["detail"] = "auto".into();
            }
            assert_eq!(sent(client, provider, &tool_loop(client)), expected, "{client:?} to {provider:?}");
        }
    }
}

#[test]
fn image_reaches_claude_with_the_type_of_its_content() {
    for (url, expected) in
        [("image/jpg;base64,/9j/4AAQ", "image/jpeg"), ("image/jpeg;base64,iVBORw0KGgoA", "image/png")]
    {
        let image = json!({ "type": "image_url", "image_url": { "url": format!("data:{url}") } });
        let sent =
            sent(ChatCompletions, Messages, &json!({ "messages": [{ "role": "user", "content": [image] }] }));
        assert_eq!(sent["messages"][0]["content"][0]["source"]["media_type"], expected);
    }
}

#[test]
fn text_and_usage_arrive_in_every_format_whole_and_streamed() {
    for (client, text) in
        [(ChatCompletions, "/choices/0/delta/content"), (Responses, "/delta"), (Messages, "/delta/text")]
    {
        for (provider, name) in [(ChatCompletions, "chat"), (Responses, "response"), (Messages, "message")] {
            for example_name in [format!("model_response/{name}"), format!("model_response/{name}-events")] {
                let (output, tokens) =
                    answer(client, provider, &json!({ "stream": true }), &example(&example_name));
                let events = events(&output);
                let texts =
                    events.iter().filter(|event| event["type"] != "response.function_call_arguments.delta");
                let texts = texts.filter(|event| event["type"] != "response.reasoning_summary_text.delta");
                assert_eq!(
                    texts.filter_map(|event| event.pointer(text)?.as_str()).collect::<String>(),
                    "Grüße 🌍"
                );
                assert_eq!(tokens.unwrap().total(), 107, "{client:?} from {example_name}");
            }
            let usage = &value(
                answer(client, provider, &json!({}), &example(&format!("model_response/{name}"))).0,
            )["usage"];
            let counts =
                ["prompt_tokens", "input_tokens", "cache_read_input_tokens", "cache_creation_input_tokens"];
            assert_eq!(counts.iter().filter_map(|key| usage[key].as_u64()).sum::<u64>(), 100);
        }
    }
}

#[test]
fn calls_whose_arguments_arrive_in_turns_become_blocks_that_follow_each_other() {
    let call = |index: u8, id: &str, name: &str, arguments: &str| json!({ "tool_calls": [{ "index": index, "id": id, "function": { "name": name, "arguments": arguments } }] });
    let deltas = [
        json!({ "content": "\n\n" }),
        call(0, "functions.a:0", "a", r#"{"x":"#),
        call(1, "b", "b", r#"{"y":"#),
        call(0, "", "", "1}"),
        call(1, "", "", "2}"),
        // Gemini gives every call the same index.
        call(1, "c", "c", ""),
    ];
    let (output, _) = answer(Messages, ChatCompletions, &json!({ "stream": true }), &chunks(&deltas, "stop"));
    let events = events(&output);
    let indexes: Vec<_> = events.iter().filter_map(|event| event["index"].as_u64()).collect();
    assert!(indexes.is_sorted() && indexes.last() == Some(&2), "{output}");
    let joined =
        |pointer| events.iter().filter_map(|event| event.pointer(pointer)?.as_str()).collect::<String>();
    assert_eq!(joined("/delta/partial_json"), r#"{"x":1}{"y":2}"#);
    assert_eq!([joined("/content_block/name"), joined("/delta/stop_reason")], ["abc", "tool_use"]);

    let block = &events[1]["content_block"];
    assert!(block["id"].as_str().unwrap().bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
    let next = json!({ "messages": [{ "role": "assistant", "content": [block] }] });
    assert_eq!(sent(Messages, ChatCompletions, &next)["messages"][0]["tool_calls"][0]["id"], "functions.a:0");
}

#[test]
fn output_that_must_be_discarded_is_an_error() {
    let message =
        example("model_response/message").replace(r#""stop_reason":"tool_use""#, r#""stop_reason":"REASON""#);
    let stream = example("model_response/message-events")
        .replace(r#""stop_reason":"tool_use""#, r#""stop_reason":"REASON""#);
    for client in [ChatCompletions, Responses] {
        for reason in ["schema_enforcement_failed", "not_yet_invented"] {
            for (is_stream, body) in [(false, &message), (true, &message), (true, &stream)] {
                let (output, result) = answer(
                    client,
                    Messages,
                    &json!({ "stream": is_stream }),
                    &body.replace("REASON", reason),
                );
                assert_eq!(result.unwrap_err().fault, Fault::Request);
                assert!(
                    !output.contains(r#""finish_reason":""#) && !output.contains("response.completed"),
                    "{output}"
                );
            }
        }
    }
    let broken = [
        json!({ "tool_calls": [{ "index": 0, "id": "a", "function": { "name": "a", "arguments": "{\"x\":" } }] }),
    ];
    for (reason, expected) in
        [("tool_calls", None), ("malformed_function_call", None), ("length", Some("max_tokens"))]
    {
        let (output, _) =
            answer(Messages, ChatCompletions, &json!({ "stream": true }), &chunks(&broken, reason));
        assert_eq!(events(&output).iter().find_map(|event| event["delta"]["stop_reason"].as_str()), expected);
    }
}

#[test]
fn whole_answer_lacks_calls_that_were_refused_or_cut_off() {
    for (reason, finish_reason, calls) in [("refusal", "content_filter", 0), ("max_tokens", "length", 1)] {
        let body = example("model_response/message")
            .replace(r#""stop_reason":"tool_use""#, &format!(r#""stop_reason":"{reason}""#));
        let choice = &value(answer(ChatCompletions, Messages, &json!({}), &body).0)["choices"][0];
        assert_eq!(choice["finish_reason"], finish_reason);
        assert_eq!(choice["message"]["tool_calls"].as_array().map_or(0, Vec::len), calls);
        assert_eq!(value(answer(Responses, Messages, &json!({}), &body).0)["status"], "incomplete");
    }
}

#[test]
fn reasoning_returns_to_the_format_that_it_came_from_and_to_no_other() {
    let blocks = json!([
        { "type": "thinking", "thinking": "Hm.\n", "signature": "c2ln" },
        { "type": "redacted_thinking", "data": "ZGF0YQ" },
        { "type": "text", "text": "Yes." },
    ]);
    let body = json!({ "content": blocks, "stop_reason": "end_turn" }).to_string();
    let next = json!({ "input": value(answer(Responses, Messages, &json!({}), &body).0)["output"] });
    assert_eq!(sent(Responses, Messages, &next)["messages"][0]["content"], blocks);
    assert_eq!(sent(Responses, Responses, &next)["input"], json!([next["input"][2]]));
    assert_eq!(
        sent(Responses, ChatCompletions, &next)["messages"],
        json!([{ "role": "assistant", "content": "Yes." }])
    );

    let reply = json!({ "role": "assistant", "content": "Yes.", "reasoning_content": "Hm." });
    let body = json!({ "choices": [{ "message": reply, "finish_reason": "stop" }] }).to_string();
    let content = |members| value(answer(Messages, ChatCompletions, &members, &body).0)["content"].take();
    let text = json!([{ "type": "text", "text": "Yes." }]);
    assert_eq!(content(json!({})), text);
    let next = json!({ "messages": [{ "role": "assistant", "content": content(json!({ "thinking": { "type": "adaptive" } })) }] });
    assert_eq!(sent(Messages, ChatCompletions, &next)["messages"][0], reply);
    assert_eq!(sent(Messages, Messages, &next)["messages"][0]["content"], text);
}

#[test]
fn signature_of_a_call_returns_with_it() {
    let call = json!({
        "type": "function", "id": "a", "function": { "name": "f", "arguments": "{}" },
        "extra_content": { "google": { "thought_signature": "c2ln" } },
    });
    let body = json!({ "choices": [{ "message": { "tool_calls": [call] }, "finish_reason": "tool_calls" }] })
        .to_string();
    let content = &value(answer(Messages, ChatCompletions, &json!({}), &body).0)["content"];
    let next = json!({ "messages": [{ "role": "assistant", "content": content }] });
    assert_eq!(sent(Messages, ChatCompletions, &next)["messages"][0]["tool_calls"][0], call);
}

#[test]
fn constraints_that_anthropic_cannot_enforce_move_to_the_description() {
    let properties = |stars| json!({ "minimum": { "type": "array", "minItems": 1, "items": stars } });
    let schema = json!({ "type": "object", "properties": properties(json!({ "type": "integer", "maximum": 5, "description": "Stars" })) });
    let request = question(
        Responses,
        &json!({ "text": { "format": { "type": "json_schema", "name": "r", "schema": schema } } }),
    );
    let stars = json!({ "type": "integer", "description": "Stars\n\n{\"maximum\":5}" });
    assert_eq!(
        sent(Responses, Messages, &request)["output_config"]["format"]["schema"],
        json!({ "type": "object", "properties": properties(stars), "additionalProperties": false })
    );
}

#[test]
fn schema_with_optional_properties_is_not_strict_for_openai() {
    for (required, is_strict) in [(json!(["a"]), true), (json!([]), false)] {
        let schema = json!({ "type": "object", "properties": { "a": {} }, "required": required, "additionalProperties": false });
        let request = question(
            Messages,
            &json!({ "output_config": { "format": { "type": "json_schema", "schema": schema } } }),
        );
        let expected = json!({ "name": "output", "schema": schema, "strict": is_strict });
        assert_eq!(sent(Messages, ChatCompletions, &request)["response_format"]["json_schema"], expected);
    }
}

#[test]
fn request_of_a_coding_agent_has_only_what_a_chat_server_knows() {
    let request = value(example("model_request/message"));
    let image = json!({ "type": "image_url", "image_url": { "url": "data:image/png;base64,AAAA" } });
    let tool = |name| json!({ "type": "function", "function": { "name": name, "parameters": { "type": "object" } } });
    let expected = json!({
        "model": "large", "max_completion_tokens": 50, "reasoning_effort": "high", "store": false,
        "stream": true, "stream_options": { "include_usage": true },
        "tools": [tool("Read"), tool("Fetch")],
        "messages": [
            { "role": "system", "content": "Be brief." },
            { "role": "user", "content": "Look.\n\n<system-reminder>\nIt is Monday.\n</system-reminder>" },
            { "role": "assistant", "content": null, "tool_calls": [
                { "type": "function", "id": "t1", "function": { "name": "Read", "arguments": "{}" } },
            ] },
            { "role": "tool", "tool_call_id": "t1", "content": "Error: Too dark." },
            { "role": "user", "content": [image] },
        ],
    });
    assert_eq!(sent(Messages, ChatCompletions, &request), expected);
}

#[test]
fn hints_are_lost_and_everything_else_is_named() {
    for members in [json!({ "seed": 1 }), json!({ "temperature": 1.5 }), json!({ "presence_penalty": 1 })] {
        let request = translated(ChatCompletions, Messages, &question(ChatCompletions, &members)).unwrap();
        assert!(request.is_approximate && value(request.body)["temperature"].as_f64() <= Some(1.0));
    }
    for (client, provider, members, param) in [
        (Responses, Messages, json!({ "tools": [{ "type": "web_search" }] }), "tools"),
        (Responses, ChatCompletions, json!({ "top_logprobs": 2 }), "top_logprobs"),
        (
            Messages,
            ChatCompletions,
            json!({ "tools": [{ "type": "web_search_20250305", "name": "web_search" }] }),
            "tools",
        ),
        (Messages, ChatCompletions, json!({ "max_tokens": 0 }), "max_tokens"),
        (Messages, Responses, json!({ "stop_sequences": vec!["END"; 33] }), "stop_sequences"),
        (ChatCompletions, Responses, json!({ "n": 2 }), "n"),
    ] {
        let error = translated(client, provider, &question(client, &members)).err().unwrap();
        assert_eq!((error.status.as_u16(), error.param.as_deref()), (400, Some(param)));
    }
}

#[test]
fn member_without_an_effect_neither_skips_nor_defers_a_target() {
    let safeguards =
        json!([{ "type": "dangerous_tool_use", "classifier_context": { "permission_mode": "auto" } }]);
    for (client, members) in [
        (
            Messages,
            json!({ "safeguards": safeguards, "billing_policy": { "bill_to": "self" }, "mcp_servers": [] }),
        ),
        (ChatCompletions, json!({ "n": 1, "stop": "", "functions": [], "reasoning_format": "parsed" })),
        (Responses, json!({ "client_metadata": { "a": "b" }, "truncation": "auto", "include": ["a"] })),
    ] {
        for provider in FORMATS.into_iter().filter(|provider| *provider != client) {
            let request = translated(client, provider, &question(client, &members)).unwrap();
            assert!(!request.is_approximate, "{members}");
            assert_eq!(value(request.body), sent(client, provider, &question(client, &json!({}))));
        }
    }
}

const FORMATS: [Endpoint; 3] = [ChatCompletions, Responses, Messages];
