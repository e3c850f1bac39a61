//! Stop sequences at targets that lack them.

use graticule_node_base::envelope::ParameterEdits;
use proptest::prelude::*;

use super::adaptations::after;
use super::translations::{answer, chunks, events, question, translated};
use super::*;
use crate::json::{Json, escape};
use crate::stop::StopScanner;

/// Returns a request to a chat target that has refused `stop`.
fn withheld(client: Endpoint, members: &str) -> ProviderRequest {
    let sent = after(client, OpenAi, members, &[(400, REFUSAL)]).unwrap();
    assert!(value(&sent.body)["stop"].is_null());
    sent
}

fn response_events(deltas: &[&str]) -> String {
    let delta =
        |text: &&str| json!({ "type": "response.output_text.delta", "output_index": 0, "delta": text });
    let item = json!({ "type": "message", "content": [{ "type": "output_text", "text": deltas.concat() }] });
    let usage = json!({ "input_tokens": 7, "output_tokens": 900 });
    let end = [
        json!({ "type": "response.output_item.done", "output_index": 0, "item": item }),
        json!({ "type": "response.completed", "response": { "status": "completed", "output": [item], "usage": usage } }),
    ];
    let events: Vec<_> =
        deltas.iter().map(delta).chain(end).map(|event| format!("data: {event}\n\n")).collect();
    events.concat()
}

/// Joins what the events of a stream have at a JSON pointer.
fn joined(output: &str, pointer: &str) -> String {
    events(output).iter().filter_map(|event| event.pointer(pointer)?.as_str()).collect()
}

proptest! {
    #[test]
    fn text_ends_before_the_first_complete_sequence_however_it_is_split(
        pieces in prop::collection::vec("[ab\n\"ü]{0,4}", 0..8),
        sequences in prop::collection::vec("[ab\n\"ü]{1,3}", 1..4),
    ) {
        let text = pieces.concat();
        let ending_at = |end: usize| sequences.iter().filter_map(|each| text.get(..end)?.strip_suffix(each.as_str())).min();
        let expected = (0..=text.len()).find_map(ending_at);

        let mut scanner = StopScanner::new(Json::parse(&json!(sequences).to_string()).unwrap()).unwrap();
        let mut passed = String::new();
        for piece in &pieces {
            if scanner.found().is_none() {
                passed += &scanner.scan(&escape(piece));
            }
        }
        prop_assert_eq!(passed + &scanner.release(), escape(expected.unwrap_or(&text)));
        prop_assert_eq!(scanner.found().is_some(), expected.is_some());
    }
}

#[test]
fn sequence_is_found_in_any_spelling_and_broken_text_passes() {
    let mut scanner = StopScanner::new(Json::parse(r#""/🌍""#).unwrap()).unwrap();
    assert_eq!(
        [r"\udc00 lone", r"a\/\ud83c", r"\udf0db"].map(|piece| scanner.scan(piece)),
        [r"\udc00 lone", "a", ""]
    );
    assert_eq!(scanner.found(), Some("/🌍"));
}

#[test]
fn stream_ends_at_the_sequence_and_is_charged_what_the_provider_reports() {
    let members = json!({ "stream": true, "stop_sequences": ["END"] });
    for (deltas, text, reason, sequence) in [
        (&["one E", "N", "D two"][..], "one ", "stop_sequence", "END"),
        (&["END"], "", "stop_sequence", "END"),
        (&["EN"], "EN", "end_turn", ""),
    ] {
        let (output, tokens) = answer(Messages, Responses, &members, &response_events(deltas));
        let found =
            ["/delta/text", "/delta/stop_reason", "/delta/stop_sequence"].map(|at| joined(&output, at));
        assert_eq!(found, [text, reason, sequence]);
        assert_eq!(tokens.unwrap(), Tokens { input: 7, output: 900, ..Tokens::default() });
    }
}

#[test]
fn stream_that_breaks_after_the_sequence_is_complete_with_an_estimate() {
    let members = json!({ "stream": true, "stop": "END" });
    let long = response_events(&[&["one END"][..], &["more"; 1000]].concat());
    let broken = format!("{}\n\n", long.lines().next().unwrap());
    for (body, expected) in [(long, (900, false)), (broken, (2, true))] {
        let (output, tokens) = answer(ChatCompletions, Responses, &members, &body);
        let found = ["/choices/0/delta/content", "/choices/0/finish_reason"].map(|at| joined(&output, at));
        assert_eq!(found, ["one ", "stop"]);
        assert!(output.ends_with("data: [DONE]\n\n"));
        assert_eq!(tokens.map(|tokens| (tokens.output, tokens.is_estimated)), Ok(expected));
    }
}

#[test]
fn only_text_is_searched_and_only_calls_before_the_sequence_pass() {
    let call = |id| json!({ "tool_calls": [{ "index": 0, "id": id, "function": { "name": "f", "arguments": "{\"END\":1}" } }] });
    let text = |text| json!({ "content": text });
    let deltas = [json!({ "reasoning_content": "END" }), text("EN"), call("a"), text("D END"), call("b")];
    let sent = withheld(ChatCompletions, r#""stream":true,"stop":"END""#);
    let output = String::from_utf8(deliver(sent.reader, chunks(&deltas, "length")).0).unwrap();
    let found = ["reasoning_content", "content", "tool_calls/0/id", "tool_calls/0/function/arguments"]
        .map(|member| joined(&output, &format!("/choices/0/delta/{member}")));
    assert_eq!(found, ["END", "END ", "a", r#"{"END":1}"#]);
    assert_eq!(joined(&output, "/choices/0/finish_reason"), "tool_calls");
}

#[test]
fn dropped_sequences_that_nobody_would_enforce_are_refused() {
    let request = ModelRequest::parse(ChatCompletions, body(r#""stop":["END"],"n":2"#)).unwrap();
    let edits = ParameterEdits { drop: vec!["stop".into()], set: Vec::new() };
    assert!(request.for_listed_target(&target(OpenAi), Some(&edits), NOW).is_err());
}

#[test]
fn whole_answer_is_cut_after_a_refusal_by_a_lesson_and_by_the_setting() {
    let request = ModelRequest::parse(ChatCompletions, body(r#""stop":["END"]"#)).unwrap();
    let refused = withheld(ChatCompletions, r#""stop":"other""#);
    let profile = Profile { lessons: &refused.lessons, ..Profile::default() };
    let edits = ParameterEdits { drop: vec!["stop".into()], set: Vec::new() };
    for (sent, pointer) in [
        (withheld(ChatCompletions, r#""stop":"END""#), "/choices/0/message/content"),
        (withheld(Messages, r#""stop_sequences":["END"]"#), "/content/0/text"),
        (
            request.for_target(&Target { profile, ..target(OpenAi) }, NOW).unwrap(),
            "/choices/0/message/content",
        ),
        (
            request.for_listed_target(&target(OpenAi), Some(&edits), NOW).unwrap(),
            "/choices/0/message/content",
        ),
    ] {
        let completion =
            json!({ "choices": [{ "message": { "content": "one END two" }, "finish_reason": "length" }] });
        let (output, _) = deliver(sent.reader, completion.to_string());
        assert_eq!(value(output).pointer(pointer).unwrap(), "one ");
    }
}

#[test]
fn gateway_takes_sequences_that_a_format_or_model_cannot() {
    let blank = question(ChatCompletions, &json!({ "stop": ["END", "\n"] }));
    let sent = translated(ChatCompletions, Messages, &blank).unwrap();
    assert!(!sent.is_approximate && value(sent.body)["stop_sequences"].is_null());
    let message = json!({ "content": [{ "type": "text", "text": "one\ntwo" }], "stop_reason": "end_turn" });
    assert_eq!(value(deliver(sent.reader, message.to_string()).0)["choices"][0]["message"]["content"], "one");

    let too_many = (400, "Invalid 'stop': array too long. Expected an array with maximum length 4.");
    let sent = after(Messages, OpenAi, r#""stop_sequences":["a","b","c","d","e"]"#, &[too_many]).unwrap();
    assert!(value(sent.body)["stop"].is_null());
}

#[test]
fn refusal_stands_if_cutting_the_answer_would_lose_a_part_of_it() {
    for member in [r#""n":2"#, r#""logprobs":true"#, r#""tools":[{"type":"custom","custom":{"name":"a"}}]"#] {
        let members = format!(r#""stop":"END",{member}"#);
        assert!(after(ChatCompletions, OpenAi, &members, &[(400, REFUSAL)]).is_none(), "{member}");
    }
}

const REFUSAL: &str = "Unsupported parameter: 'stop' is not supported with this model.";
