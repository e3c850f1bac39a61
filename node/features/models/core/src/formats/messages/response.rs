//! Reads and writes Anthropic's messages and their events.

use std::fmt::Display;
use std::time::Duration;

use graticule_node_base::model::Tokens;

use super::call_id::for_client;
use crate::error::ApiError;
use crate::exchange::unusable;
use crate::formats::answer::{Answer, Block, Ending, Kind, Writer, reasoning_tokens, unescaped};
use crate::formats::seal::Origin;
use crate::json::{Array, Escaped, Object, ObjectWriter, Quoted, escape};
use crate::sse::write_event;

pub(in crate::formats) fn read_whole(message: &Object<'_>, answer: &mut Answer) {
    answer.begin(message.get("id"), message.get("model"));
    for (index, block) in (0..).zip(message.get("content").objects()) {
        read_block(&block, Some(index), answer);
        answer.finish_call(Some(index));
    }
    read_ending(message, message, answer);
}

pub(in crate::formats) fn read_event(kind: &str, event: &Object<'_>, answer: &mut Answer) {
    let key = event.get("index").as_u64();
    match kind {
        "content_block_delta" => {
            let delta = event.get("delta").members();
            match delta.get("type").escaped() {
                "input_json_delta" => answer.extend_call(key, "", delta.get("partial_json").escaped()),
                "thinking_delta" => answer.add_text(THINKING, key, delta.get("thinking").escaped()),
                "signature_delta" => {
                    answer.add_proof(Origin::ThinkingBlock, key, delta.get("signature").escaped());
                }
                _ => answer.add_text(Kind::Text, None, delta.get("text").escaped()),
            }
        }
        "message_start" => {
            let message = event.get("message").members();
            answer.begin(message.get("id"), message.get("model"));
        }
        "content_block_start" => read_block(&event.get("content_block").members(), key, answer),
        "content_block_stop" => answer.finish_call(key),
        "message_delta" => read_ending(&event.get("delta").members(), event, answer),
        "message_stop" => answer.ending = answer.ending.or(Some(Ending::Complete)),
        _ => {}
    }
}

/// Text has no key, so that the blocks into which citations split it become one.
fn read_block(block: &Object<'_>, key: Option<u64>, answer: &mut Answer) {
    match &*block.kind() {
        "text" => answer.add_text(Kind::Text, None, block.get("text").escaped()),
        "thinking" => {
            answer.add_text(THINKING, key, block.get("thinking").escaped());
            answer.add_proof(Origin::ThinkingBlock, key, block.get("signature").escaped());
        }
        "redacted_thinking" => answer.add_proof(Origin::RedactedBlock, key, block.get("data").escaped()),
        "tool_use" => {
            answer.add_call(key, block.get("id").escaped(), block.get("name").escaped());
            let input = block.get("input");
            let members = input.raw().strip_prefix('{').map(str::trim_ascii_start);
            if members.is_some_and(|members| members != "}") {
                answer.extend_call(key, "", &escape(input.raw()));
            }
        }
        _ => {}
    }
}

fn read_ending(reason: &Object<'_>, counts: &Object<'_>, answer: &mut Answer) {
    answer.reasoning_tokens = answer.reasoning_tokens.max(reasoning_tokens(counts.get("usage")));
    answer.ending = match reason.get("stop_reason").escaped() {
        "" => return,
        "end_turn" | "stop_sequence" | "tool_use" => Some(Ending::Complete),
        "max_tokens" | "pause_turn" => Some(Ending::OutputLimit),
        "model_context_window_exceeded" => Some(Ending::ContextFull),
        "refusal" => Some(Ending::Filtered),
        _ => Some(Ending::Discarded),
    };
}

pub(in crate::formats) struct BlockWriter {
    /// Clients that have not asked for it expect text in the first block.
    shows_reasoning: bool,
    /// Makes the id unique. Claude Code merges messages that have the same.
    now: Duration,
    /// How many blocks are closed.
    index: usize,
}

impl BlockWriter {
    pub(in crate::formats) fn new(shows_reasoning: bool, now: Duration) -> Self {
        Self { shows_reasoning, now, index: 0 }
    }

    fn message(&self, answer: &Answer) -> ObjectWriter {
        ObjectWriter::of_kind("message")
            .with("id", format_args!("\"msg_{:x}_{}\"", self.now.as_nanos(), answer.id))
            .with("role", Quoted("assistant"))
            .with("model", Escaped(&answer.model))
    }

    fn write(&self, kind: &str, members: impl Display, out: &mut Vec<u8>) {
        write_event(out, kind, format_args!(r#"{{"type":"{kind}","index":{}{members}}}"#, self.index));
    }

    fn write_delta(&self, kind: &str, key: &str, value: impl Display, out: &mut Vec<u8>) {
        self.write(
            "content_block_delta",
            format_args!(r#","delta":{{"type":"{kind}","{key}":{value}}}"#),
            out,
        );
    }
}

impl Writer for BlockWriter {
    fn whole(&mut self, answer: &Answer, tokens: &Tokens) -> Result<String, ApiError> {
        let whole_block = |block: &Block| match block.kind {
            Kind::Call => {
                block.input().map(|input| content_block(block, &input, "")).ok_or_else(invalid_arguments)
            }
            Kind::Reasoning(origin) => Ok(content_block(block, &block.text, &origin.seal(&block.proof))),
            Kind::Text | Kind::Refusal => Ok(content_block(block, &block.text, "")),
        };
        let blocks: Vec<_> = answer.blocks.iter().map(whole_block).collect::<Result<_, _>>()?;
        let message = with_ending(self.message(answer).with("content", Array(&blocks)), answer);
        Ok(message.with("usage", usage(answer, tokens)).finish())
    }

    /// The other formats report the input at the end, where the SDKs also read it.
    fn begin(&mut self, answer: &Answer, out: &mut Vec<u8>) {
        let message = self.message(answer).with("content", "[]").with("stop_reason", "null");
        let message =
            message.with("stop_sequence", "null").with("usage", r#"{"input_tokens":0,"output_tokens":0}"#);
        write_event(out, "message_start", ObjectWriter::of_kind("message_start").with("message", message));
    }

    fn open(&mut self, block: &Block, out: &mut Vec<u8>) {
        let empty = match block.kind {
            Kind::Call => content_block(block, "{}", ""),
            Kind::Reasoning(origin @ Origin::ThoughtSignature) => {
                content_block(block, "", &origin.seal(&block.proof))
            }
            _ => content_block(block, "", r#""""#),
        };
        self.write("content_block_start", format_args!(r#","content_block":{empty}"#), out);
    }

    fn append(&mut self, block: &Block, escaped: &str, out: &mut Vec<u8>) {
        let (kind, key) = match block.kind {
            Kind::Text | Kind::Refusal => ("text_delta", "text"),
            Kind::Reasoning(_) => ("thinking_delta", "thinking"),
            Kind::Call => ("input_json_delta", "partial_json"),
        };
        self.write_delta(kind, key, Escaped(escaped), out);
    }

    fn close(&mut self, block: &Block, is_complete: bool, out: &mut Vec<u8>) -> Result<(), ApiError> {
        match block.kind {
            // The SDKs would complete the JSON, and run the tool with what they have.
            Kind::Call if is_complete && block.input().is_none() => return Err(invalid_arguments()),
            Kind::Reasoning(origin) if origin != Origin::ThoughtSignature => {
                self.write_delta("signature_delta", "signature", origin.seal(&block.proof), out);
            }
            _ => {}
        }
        self.write("content_block_stop", "", out);
        self.index += 1;
        Ok(())
    }

    fn end(&mut self, answer: &Answer, tokens: &Tokens, out: &mut Vec<u8>) {
        let delta =
            ObjectWriter::of_kind("message_delta").with("delta", with_ending(ObjectWriter::new(), answer));
        write_event(out, "message_delta", delta.with("usage", usage(answer, tokens)));
        write_event(out, "message_stop", ObjectWriter::of_kind("message_stop"));
    }

    fn shows(&self, block: &Block) -> bool {
        match block.kind {
            // Gemini rejects a call without it.
            Kind::Reasoning(Origin::ThoughtSignature) => true,
            Kind::Reasoning(_) => self.shows_reasoning,
            _ => !block.is_padding(),
        }
    }
}

/// `content` is escaped text, or the input of a call. `seal` is JSON.
fn content_block(block: &Block, content: &str, seal: &str) -> ObjectWriter {
    match block.kind {
        Kind::Text | Kind::Refusal => ObjectWriter::of_kind("text").with("text", Escaped(content)),
        Kind::Reasoning(Origin::ThoughtSignature) => {
            ObjectWriter::of_kind("redacted_thinking").with("data", seal)
        }
        Kind::Reasoning(_) => {
            ObjectWriter::of_kind("thinking").with("thinking", Escaped(content)).with("signature", seal)
        }
        Kind::Call => ObjectWriter::of_kind("tool_use")
            .with("id", Quoted(&for_client(&unescaped(&block.call_id))))
            .with("name", Escaped(&block.name))
            .with("input", content),
    }
}

fn with_ending(object: ObjectWriter, answer: &Answer) -> ObjectWriter {
    let reason = match answer.ending {
        Some(Ending::Complete) if answer.has(Kind::Refusal) => "refusal",
        Some(Ending::Complete) if answer.has(Kind::Call) => "tool_use",
        Some(Ending::Complete) if !answer.stop_sequence.is_empty() => {
            return object
                .with("stop_reason", Quoted("stop_sequence"))
                .with("stop_sequence", Escaped(&answer.stop_sequence));
        }
        Some(Ending::Complete) => "end_turn",
        Some(Ending::OutputLimit) => "max_tokens",
        Some(Ending::ContextFull) => "model_context_window_exceeded",
        Some(Ending::Filtered | Ending::Discarded) | None => "refusal",
    };
    object.with("stop_reason", Quoted(reason)).with("stop_sequence", "null")
}

fn usage(answer: &Answer, tokens: &Tokens) -> ObjectWriter {
    let uncached = tokens.input.saturating_sub(tokens.cached_input).saturating_sub(tokens.cache_write);
    ObjectWriter::new()
        .with("input_tokens", uncached)
        .with("cache_read_input_tokens", tokens.cached_input)
        .with("cache_creation_input_tokens", tokens.cache_write)
        .with("output_tokens", tokens.output)
        .with("output_tokens_details", ObjectWriter::new().with("thinking_tokens", answer.reasoning_tokens))
}

fn invalid_arguments() -> ApiError {
    unusable("The model has called a tool with arguments that are no JSON object. Try again.")
}

const THINKING: Kind = Kind::Reasoning(Origin::ThinkingBlock);
