//! Writes a whole response as events, for a client whose `stream` the provider has ignored.

use crate::endpoint::Endpoint;
use crate::json::{Array, Object, ObjectWriter, Quoted};
use crate::sse::{DONE, write_event};

pub(crate) fn write(endpoint: Endpoint, response: &Object<'_>, includes_usage: bool, out: &mut Vec<u8>) {
    match endpoint {
        Endpoint::Messages => write_message(response, out),
        Endpoint::Responses => write_response(response, out),
        Endpoint::ChatCompletions => write_completion(response, includes_usage, out),
        Endpoint::Completions => {
            write_event(out, "", response.without(&[]));
            write_event(out, "", DONE);
        }
        _ => write_media(endpoint, response, out),
    }
}

fn write_media(endpoint: Endpoint, response: &Object<'_>, out: &mut Vec<u8>) {
    let mut write = |kind, event: ObjectWriter| write_event(out, kind, event.with("type", Quoted(kind)));
    let usage = || ObjectWriter::new().copying("usage", response);
    if endpoint == Endpoint::Speech {
        write("speech.audio.delta", ObjectWriter::new().with("audio", response.get("audio_data")));
        write("speech.audio.done", usage());
    } else if endpoint.is_image() {
        let kind = if endpoint == Endpoint::ImageGenerations {
            "image_generation.completed"
        } else {
            "image_edit.completed"
        };
        for (index, image) in response.get("data").objects().enumerate() {
            let event = if index == 0 { usage() } else { ObjectWriter::new() };
            write(kind, event.copying("b64_json", &image).copying("url", &image));
        }
    } else {
        write("transcript.text.delta", ObjectWriter::new().with("delta", response.get("text")));
        write("transcript.text.done", usage().copying("text", response));
    }
}

fn write_completion(completion: &Object<'_>, includes_usage: bool, out: &mut Vec<u8>) {
    let chunk = || {
        completion.without(&["object", "choices", "usage"]).with("object", Quoted("chat.completion.chunk"))
    };
    let mut choices = Vec::new();
    for choice in completion.get("choices").objects() {
        let message = choice.get("message").members();
        let calls = message
            .get("tool_calls")
            .objects()
            .filter(|call| !call.get("function").is_null() || !call.kind().is_empty())
            .enumerate();
        let calls: Vec<_> =
            calls.map(|(index, call)| call.without(&["index"]).with("index", index)).collect();
        let mut delta = message.without(&["tool_calls"]);
        if !calls.is_empty() {
            delta.add("tool_calls", Array(&calls));
        }
        choices.push(choice.without(&["message"]).with("delta", delta));
    }
    write_event(out, "", chunk().with("choices", Array(&choices)));
    if includes_usage {
        write_event(out, "", chunk().with("choices", "[]").copying("usage", completion));
    }
    write_event(out, "", DONE);
}

fn write_message(message: &Object<'_>, out: &mut Vec<u8>) {
    let mut write = |kind, event: ObjectWriter| write_event(out, kind, event.with("type", Quoted(kind)));
    let empty =
        message.without(&["content", "stop_reason"]).with("content", "[]").with("stop_reason", "null");
    write("message_start", ObjectWriter::new().with("message", empty));
    for (index, block) in message.get("content").objects().enumerate() {
        let event = || ObjectWriter::new().with("index", index);
        let (start, delta) = match &*block.kind() {
            "text" => (
                block.without(&["text"]).with("text", Quoted("")),
                Some(ObjectWriter::of_kind("text_delta").copying("text", &block)),
            ),
            "tool_use" => (
                block.without(&["input"]).with("input", "{}"),
                Some(
                    ObjectWriter::of_kind("input_json_delta")
                        .with("partial_json", Quoted(block.get("input").or("{}").raw())),
                ),
            ),
            _ => (block.without(&[]), None),
        };
        write("content_block_start", event().with("content_block", start));
        if let Some(delta) = delta {
            write("content_block_delta", event().with("delta", delta));
        }
        write("content_block_stop", event());
    }
    let delta = ObjectWriter::new()
        .copying("stop_reason", message)
        .copying("stop_sequence", message)
        .copying("stop_details", message);
    write("message_delta", ObjectWriter::new().with("delta", delta).copying("usage", message));
    write("message_stop", ObjectWriter::new());
}

fn write_response(response: &Object<'_>, out: &mut Vec<u8>) {
    let mut sequence_number = 0;
    let mut write = |kind, event: ObjectWriter| {
        write_event(out, kind, event.with("type", Quoted(kind)).with("sequence_number", sequence_number));
        sequence_number += 1;
    };
    let empty = response
        .without(&["output", "status", "usage"])
        .with("output", "[]")
        .with("status", Quoted("in_progress"));
    write("response.created", ObjectWriter::new().with("response", empty));
    let mut parts_left = STREAMED_PARTS_MAX;
    for (index, item) in response.get("output").objects().enumerate() {
        let event = || ObjectWriter::new().with("output_index", index);
        let has_deltas = item.kind() == "message" && item.get("id").raw().len() <= REPEATED_ID_BYTES_MAX;
        let start =
            if has_deltas { item.without(&["content"]).with("content", "[]") } else { item.without(&[]) };
        write("response.output_item.added", event().with("item", start));
        for (index, part) in
            item.get("content").objects().take(if has_deltas { parts_left } else { 0 }).enumerate()
        {
            parts_left -= 1;
            let event = || event().with("item_id", item.get("id")).with("content_index", index);
            write(
                "response.content_part.added",
                event().with("part", part.without(&["text"]).with("text", Quoted(""))),
            );
            if part.kind() == "output_text" {
                write(
                    "response.output_text.delta",
                    event().with("delta", part.get("text")).with("logprobs", "[]"),
                );
                write("response.output_text.done", event().copying("text", &part).with("logprobs", "[]"));
            }
            write("response.content_part.done", event().with("part", part.without(&[])));
        }
        write("response.output_item.done", event().with("item", item.without(&[])));
    }
    let last = if response.get("status").text() == "incomplete" {
        "response.incomplete"
    } else {
        "response.completed"
    };
    write(last, ObjectWriter::new().with("response", response.without(&[])));
}

// These limit how much larger the events can be than the body. Parts beyond them arrive with their item.
const STREAMED_PARTS_MAX: usize = 1024;
const REPEATED_ID_BYTES_MAX: usize = 1024;
