//! What providers get of a request, and what is refused.

use super::*;

fn sent(endpoint: Endpoint, api: ModelApi, members: &str) -> Value {
    value(send(endpoint, api, &body(members)).unwrap().body)
}

fn refused_param(api: ModelApi, members: &str) -> String {
    let error = send(ChatCompletions, api, &body(members)).err().expect(members);
    assert_eq!(error.status, 400);
    error.param.expect(members)
}

#[test]
fn unknown_fields_pass_as_written() {
    let unknown = r#""extra":{"z": 1.50, "a":[123456789012345678901234567890,"\u00e9"]}"#;
    for endpoint in [ChatCompletions, Embeddings, Responses, Messages] {
        let request = send(endpoint, endpoint.api(), &body(unknown)).unwrap();
        assert_eq!(value(&request.body)["model"], "large");
        assert!(String::from_utf8(request.body).unwrap().contains(unknown));
    }
}

#[test]
fn usage_is_always_requested_and_nothing_is_stored() {
    let members = r#""stream":true,"store":true,"stream_options":{"include_usage":false,"other":1}"#;
    let chat = sent(ChatCompletions, OpenAi, members);
    assert_eq!(chat["stream_options"], json!({ "include_usage": true, "other": 1 }));
    assert_eq!(chat["store"], false);
    assert_eq!(sent(Responses, OpenAi, "")["store"], false);
    assert!(sent(ChatCompletions, OpenAi, "").get("stream_options").is_none());
}

#[test]
fn legacy_servers_get_max_tokens_and_no_store() {
    let body = body(r#""store":true,"max_completion_tokens":9"#);
    let request = ModelRequest::parse(ChatCompletions, body.as_bytes()).unwrap();
    for (model, legacy_chat, expected) in [
        ("gemini-flash", None, json!([9, null, null])),
        ("mistral-large", None, json!([9, null, null])),
        ("large", Some(true), json!([9, null, null])),
        ("mistral-large", Some(false), json!([null, 9, false])),
    ] {
        let sent =
            value(request.for_target(&Target { model, legacy_chat, ..target(OpenAi) }, NOW).unwrap().body);
        assert_eq!(json!([sent["max_tokens"], sent["max_completion_tokens"], sent["store"]]), expected);
    }
}

#[test]
fn output_limit_is_lowered_under_the_clients_key() {
    for (endpoint, members, key, expected) in [
        (ChatCompletions, r#""max_tokens":null"#, "max_completion_tokens", json!(50)),
        (ChatCompletions, r#""max_tokens":9"#, "max_tokens", json!(9)),
        (ChatCompletions, r#""max_tokens":9"#, "max_completion_tokens", Value::Null),
        (ChatCompletions, r#""max\u005ftokens":900"#, "max_tokens", json!(50)),
        (ChatCompletions, r#""n_predict":900"#, "n_predict", json!(50)),
        (Responses, r#""max_tokens":900"#, "max_output_tokens", json!(50)),
        (Messages, r#""max_tokens":900"#, "max_tokens", json!(50)),
    ] {
        assert_eq!(sent(endpoint, endpoint.api(), members)[key], expected, "{members}");
    }
}

#[test]
fn keys_that_a_provider_could_read_differently_are_refused() {
    for (members, param) in [
        (r#""model":"other""#, "model"),
        (r#""mod\u0065l":"other""#, "model"),
        (r#""Model":"other""#, "Model"),
        (r#""ſtore":true"#, "ſtore"),
        (r#""maxTokens":900"#, "maxTokens"),
        (r#""max_tokens":-1"#, "max_tokens"),
        (r#""max_tokens":"900""#, "max_tokens"),
        (r#""stream":1"#, "stream"),
        (r#""models":["other"]"#, "models"),
        (r#""inference_geo":"us""#, "inference_geo"),
        (r#""tools":[{"model":"other"}]"#, "model"),
        (r#""extra_body":{"store":true}"#, "store"),
    ] {
        assert_eq!(refused_param(OpenAi, members), param);
    }
}

#[test]
fn references_to_stored_state_are_refused() {
    for (members, param) in [
        (r#""previous_response_id":"r1""#, "previous_response_id"),
        (r#""conversation":{"id":"c1"}"#, "conversation"),
        (r#""background":true"#, "background"),
        (r#""prompt":{"id":"p1"}"#, "prompt"),
        (r#""input":[{"id":"i1"}]"#, "input"),
        (r#""input":[{"type":"item_reference","id":"i1","content":"a"}]"#, "input"),
        (r#""input":[{"type":"reasoning","id":"i1","summary":[],"content":[]}]"#, "input"),
        (r#""input":[{"content":[{"file_id":"f1"}]}]"#, "file_id"),
        (r#""input":[{"content":[{"image_url":"gs://bucket/a"}]}]"#, "image_url"),
        (r#""input":[{"audio":{"id":"a1"}}]"#, "audio"),
        (r#""tools":[{"vector_store_ids":["v1"]}]"#, "vector_store_ids"),
        (r#""tools":[{"container":"c1"}]"#, "container"),
        (r#""extra_body":{"google":{"cachedContent":"c1"}}"#, "cachedContent"),
        (r#""thread":{"type":"create"}"#, "thread"),
        (r#""thread":{"type":"continue","previous_message_id":"m1"}"#, "thread"),
        (r#""extra_body":{"Thread":{}}"#, "Thread"),
        (r#""diagnostics":{"previous_message_id":"m1"}"#, "previous_message_id"),
        (r#""resumption":{"type":"enabled","token":"t1"}"#, "resumption"),
        (r#""fallback_credit_token":"t1""#, "fallback_credit_token"),
        (r#""prompt_cache_options":{"comparison_response_id":"r1"}"#, "comparison_response_id"),
        (r#""tools":[{"type":"mcp","tunnel_id":"t1"}]"#, "tunnel_id"),
        (r#""audio":{"voice":{"id":"voice_1"}}"#, "voice"),
        (r#""audio":{"voice":"voice_1"}"#, "voice"),
        (r#""input":[{"id":"i1","content":""}]"#, "input"),
        (r#""input":[{"content":[{"audio_url":"s3://bucket/a"}]}]"#, "audio_url"),
        (r#""a":{"url":"https://u@GenerativeLanguage.googleapis.com:443/v1beta/files/a"}"#, "url"),
        (r#""Metadata":{"file_id":"f1"}"#, "file_id"),
        (r#""workspace_id":"w1""#, "workspace_id"),
    ] {
        assert_eq!(refused_param(OpenAi, members), param);
    }
}

#[test]
fn unknown_field_is_refused_if_it_has_the_name_and_the_value_of_an_id() {
    for (members, param) in [
        (r#""assistant_id":"a1""#, "assistant_id"),
        (r#""tools":[{"library_ids":["l1"]}]"#, "library_ids"),
        (r#""a":{"b":{"memoryId":"m1"}}"#, "memoryId"),
        (r#""SESSION_ID":"s1""#, "SESSION_ID"),
    ] {
        assert_eq!(refused_param(OpenAi, members), param);
    }
    for members in [
        r#""stop_token_ids":[1,2],"return_token_ids":true,"agent_id":null"#,
        r#""grid":"a","request_id":"r1","metadata":{"order_id":"o1"}"#,
        r#""client_metadata":{"x-installation-id":"i1"},"input":[{"internal_chat_message_metadata_passthrough":{"turn_id":"t1"}}]"#,
        r#""diagnostics":{"previous_message_id":null}"#,
    ] {
        assert_eq!(send(ChatCompletions, OpenAi, &body(members)).err(), None);
    }
}

#[test]
fn the_same_words_are_free_in_schemas_and_arguments() {
    for members in [
        r#""background":false,"previous_response_id":null,"metadata":{"model":"a"}"#,
        r#""tools":[{"parameters":{"properties":{"file_id":{},"Model":{}}}}]"#,
        r#""input":[{"type":"tool_use","call_id":"t1","input":{"id":1,"file_id":"f1","url":"s3://a"}}]"#,
        r#""input":[{"type":"reasoning","id":"i1","encrypted_content":"abc"}]"#,
    ] {
        assert_eq!(send(Responses, OpenAi, &body(members)).err(), None);
    }
}

#[test]
fn malformed_and_excessive_bodies_are_refused() {
    let deep = body(&format!(r#""a":{}{}"#, "[".repeat(100_000), "]".repeat(100_000)));
    let wide = body(&[r#""a":1"#; 300].join(","));
    for body in ["", "[]", "{}", r#"{"model":1}"#, r#"{"model":"a"}{}"#, &deep, &wide] {
        assert_eq!(send(ChatCompletions, OpenAi, body).err().unwrap().status, 400);
    }
}

#[test]
fn estimate_counts_text_attachments_and_choices() {
    let image = format!(r#""input":[{{"image_url":"data:image/png;base64,{}"}}]"#, "A".repeat(100_000));
    for (endpoint, members, limit, expected) in [
        (ChatCompletions, "", None, [2, 1024]),
        (ChatCompletions, r#""n":3,"max_tokens":90"#, Some(50), [2, 150]),
        (Responses, &image, Some(4096), [1002, 1024]),
        (Embeddings, r#""input":[[7,8,9]]"#, None, [5, 0]),
    ] {
        let tokens = ModelRequest::parse(endpoint, body(members).as_bytes()).unwrap().estimate(limit);
        assert_eq!([tokens.input, tokens.output], expected);
    }
}

#[test]
fn translation_separates_system_messages_joins_tool_results_and_drops_empty_text() {
    let request = send(ChatCompletions, Anthropic, &example("model_request/chat")).unwrap();
    let text = |text| json!({ "type": "text", "text": text });
    let expected = json!({
        "model": "large", "max_tokens": 50, "stream": true, "temperature": 0.5, "stop_sequences": ["END"],
        "metadata": { "user_id": "u1" },
        "system": [text("Be brief."), text("Use tools.")],
        "messages": [
            { "role": "user", "content": [
                text("Weather?"),
                { "type": "image", "source": { "type": "base64", "media_type": "image/png", "data": "AA/A" } },
                { "type": "image", "source": { "type": "url", "url": "https://a.example/b.png" } },
            ] },
            { "role": "assistant", "content": [
                { "type": "tool_use", "id": "f_2e1", "name": "weather", "input": { "city": "Bonn" } },
                { "type": "tool_use", "id": "f_3a1", "name": "time", "input": {} },
            ] },
            { "role": "user", "content": [
                { "type": "tool_result", "tool_use_id": "f_2e1", "content": [text("rain")] },
                { "type": "tool_result", "tool_use_id": "f_3a1" },
            ] },
        ],
        "tools": [
            { "name": "weather", "description": "Now.", "input_schema": { "type": "object", "required": ["city"] } },
            { "name": "time", "input_schema": { "type": "object" } },
        ],
        "tool_choice": { "type": "any", "disable_parallel_tool_use": true },
        "output_config": { "format": { "type": "json_schema", "schema": { "type": "object", "additionalProperties": false } } },
    });
    assert_eq!(request.endpoint, Messages);
    assert_eq!(value(request.body), expected);
}

#[test]
fn each_target_gets_the_original_request_and_anthropic_a_limit() {
    let body = body(r#""stop":"END""#);
    let request = ModelRequest::parse(ChatCompletions, body.as_bytes()).unwrap();
    let [first, second] = [Anthropic, OpenAi].map(|api| {
        value(request.for_target(&Target { output_tokens_max: None, ..target(api) }, NOW).unwrap().body)
    });
    assert_eq!(first["max_tokens"], 4096);
    assert_eq!(
        second,
        json!({ "model": "large", "messages": value(&body)["messages"], "stop": "END", "store": false })
    );
}

#[test]
fn translation_names_what_it_cannot_express() {
    for (param, value) in [
        ("n", "2"),
        ("logprobs", "true"),
        ("stop", r#"["\n",1]"#),
        ("response_format", r#"{"type":"grammar"}"#),
        ("tools", r#"[{"type":"custom"}]"#),
    ] {
        assert_eq!(refused_param(Anthropic, &format!(r#""{param}":{value}"#)), param);
    }
    let defaults = r#""n":1,"top_p":1.0,"presence_penalty":0.0,"seed":null,"logit_bias":{},"tools":[],"user":"a@b.example""#;
    assert_eq!(sent(ChatCompletions, Anthropic, defaults), sent(ChatCompletions, Anthropic, ""));
    assert!(send(Embeddings, Anthropic, &body("")).is_err());
}

#[test]
fn arguments_of_a_tool_cannot_break_out_of_their_block() {
    let body = example("model_request/chat").replace(r#""arguments":"""#, r#""arguments":"{},\"a\":{}""#);
    let block = &value(send(ChatCompletions, Anthropic, &body).unwrap().body)["messages"][1]["content"][1];
    assert_eq!(block["input"], json!({ "invalid_json": r#"{},"a":{}"# }));
    assert!(block["a"].is_null());
}

#[test]
fn variables_of_a_prompt_stay_literal() {
    let system = Template::parse("Use {{count}} words.").unwrap();
    let user = Template::parse("{{text}}").unwrap();
    let prompt = |variables: Value| {
        ModelRequest::prompt("chat", Some(&system), &user, variables.to_string().as_bytes())
    };
    let text = "\"}],\"model\":\"other\" \\ \n{{count}}";
    let request = prompt(json!({ "text": text, "count": 3, "model": "other" })).unwrap();
    assert_eq!(request.alias(), "chat");
    assert_eq!(
        value(request.for_target(&target(OpenAi), NOW).unwrap().body)["messages"],
        json!([{ "role": "system", "content": "Use 3 words." }, { "role": "user", "content": text }])
    );
    let missing = prompt(json!({ "count": 3 })).err().unwrap();
    assert_eq!(missing.status, 400);
    assert_eq!(missing.param.unwrap(), "text");
}

#[test]
fn repeated_variables_have_a_size_limit() {
    let user = Template::parse(&"{{a}}".repeat(64)).unwrap();
    let variables = json!({ "a": "a".repeat(300_000) }).to_string();
    assert_eq!(ModelRequest::prompt("chat", None, &user, variables.as_bytes()).err().unwrap().status, 413);
}
