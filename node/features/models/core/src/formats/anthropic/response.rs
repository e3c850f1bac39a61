//! Translates Anthropic's messages and their events to chat completions.

use std::fmt::Display;

use crate::error::ApiError;
use crate::exchange::{Exchange, malformed};
use crate::json::{Array, Json, Object, ObjectWriter, Quoted};
use crate::meter::Meter;
use crate::sse::{DONE, write_event};

/// Translates a whole message, which `meter` has read.
pub(crate) fn completion(message: &Object<'_>, exchange: &Exchange, meter: &Meter) -> String {
    let text = escaped_text(message.get("content"));
    let tool_uses = message.get("content").objects().filter(|block| block.kind() == "tool_use");
    let calls: Vec<_> = tool_uses.map(|block| tool_call(&block, block.get("input").or("{}").raw())).collect();
    let mut reply = ObjectWriter::new().with("role", Quoted("assistant")).with("refusal", "null");
    if text.is_empty() && !calls.is_empty() {
        reply.add("content", "null");
    } else {
        reply.add("content", format_args!("\"{text}\""));
    }
    if !calls.is_empty() {
        reply.add("tool_calls", Array(&calls));
    }
    let reason = finish_reason(message.get("stop_reason").escaped(), !calls.is_empty());
    format!(
        r#"{{{},"choices":[{{"index":0,"message":{reply},"logprobs":null,"finish_reason":"{reason}"}}],"usage":{}}}"#,
        head("chat.completion", message, exchange),
        usage(exchange, meter),
    )
}

/// Joins the text of `content`, a string or blocks, for use between the quotes of a JSON string.
pub(crate) fn escaped_text(content: Json<'_>) -> String {
    let blocks = content.objects().filter(|block| block.kind() == "text");
    blocks.map(|block| block.get("text").escaped()).chain([content.escaped()]).collect()
}

/// Translates the events of one message.
#[derive(Default)]
pub(crate) struct ChunkWriter {
    /// The members that every chunk repeats.
    head: String,
    /// Chunks number the tool calls, while events number all blocks.
    calls: Vec<Call>,
    stop_reason: String,
}

struct Call {
    block: Option<u64>,
    has_arguments: bool,
}

impl ChunkWriter {
    pub(crate) fn translate(
        &mut self,
        kind: &str,
        event: &Object<'_>,
        exchange: &Exchange,
        meter: &Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let block = event.get("index").as_u64();
        let call = self.calls.iter().rposition(|call| call.block == block);
        let delta = event.get("delta").members();
        match (kind, call) {
            ("message_start", _) => {
                self.head = head("chat.completion.chunk", &event.get("message").members(), exchange);
                if self.head.len() > HEAD_BYTES_MAX {
                    return Err(malformed());
                }
                self.write(r#"{"role":"assistant","content":""}"#, "null", out);
            }
            ("content_block_start", _) => {
                self.start_block(block, &event.get("content_block").members(), out)?;
            }
            ("content_block_delta", Some(call)) if delta.kind() == "input_json_delta" => {
                self.write_arguments(call, delta.get("partial_json").escaped(), out);
            }
            ("content_block_delta", _) => self.write_text(delta.get("text"), out),
            ("content_block_stop", Some(call)) => self.end_call(call, out),
            ("message_delta", _) if delta.get("stop_reason").is_string() => {
                self.stop_reason = delta.get("stop_reason").escaped().into();
            }
            // The finish reason waits for the last event, so that a stream that breaks has none.
            ("message_stop", _) => {
                for call in 0..self.calls.len() {
                    self.end_call(call, out);
                }
                self.write("{}", Quoted(finish_reason(&self.stop_reason, !self.calls.is_empty())), out);
                if exchange.includes_usage() {
                    let usage = usage(exchange, meter);
                    write_event(out, "", format_args!(r#"{{{},"choices":[],"usage":{usage}}}"#, self.head));
                }
                write_event(out, "", DONE);
            }
            _ => {}
        }
        Ok(())
    }

    fn start_block(
        &mut self,
        block: Option<u64>,
        content: &Object<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        if content.kind() != "tool_use" {
            self.write_text(content.get("text"), out);
            return Ok(());
        }
        if self.calls.len() == TOOL_CALLS_MAX {
            return Err(ApiError::bad_gateway("The provider's response has too many tool calls."));
        }
        let input = content.get("input");
        let has_arguments = input.members().iter().next().is_some();
        let call =
            tool_call(content, if has_arguments { input.raw() } else { "" }).with("index", self.calls.len());
        self.calls.push(Call { block, has_arguments });
        self.write(format_args!(r#"{{"tool_calls":[{call}]}}"#), "null", out);
        Ok(())
    }

    /// Clients parse the arguments, so they must not stay empty.
    fn end_call(&mut self, call: usize, out: &mut Vec<u8>) {
        if !self.calls[call].has_arguments {
            self.write_arguments(call, "{}", out);
        }
    }

    fn write_arguments(&mut self, call: usize, escaped: &str, out: &mut Vec<u8>) {
        if !escaped.is_empty() {
            self.calls[call].has_arguments = true;
            let delta = format_args!(
                r#"{{"tool_calls":[{{"index":{call},"function":{{"arguments":"{escaped}"}}}}]}}"#
            );
            self.write(delta, "null", out);
        }
    }

    fn write_text(&self, text: Json<'_>, out: &mut Vec<u8>) {
        if !text.escaped().is_empty() {
            self.write(format_args!(r#"{{"content":{text}}}"#), "null", out);
        }
    }

    fn write(&self, delta: impl Display, finish_reason: impl Display, out: &mut Vec<u8>) {
        let choice = format_args!(r#"{{"index":0,"delta":{delta},"finish_reason":{finish_reason}}}"#);
        write_event(out, "", format_args!(r#"{{{},"choices":[{choice}]}}"#, self.head));
    }
}

fn head(object: &str, message: &Object<'_>, exchange: &Exchange) -> String {
    let id = message.get("id").escaped();
    let model = message.get("model").escaped();
    format!(r#""id":"{id}","object":"{object}","created":{},"model":"{model}""#, exchange.created)
}

fn tool_call(block: &Object<'_>, arguments: &str) -> ObjectWriter {
    let function = ObjectWriter::new().copying("name", block).with("arguments", Quoted(arguments));
    ObjectWriter::of_kind("function").copying("id", block).with("function", function)
}

fn finish_reason(stop_reason: &str, has_calls: bool) -> &'static str {
    match stop_reason {
        "max_tokens" | "model_context_window_exceeded" | "pause_turn" => "length",
        "refusal" => "content_filter",
        _ if has_calls => "tool_calls",
        _ => "stop",
    }
}

fn usage(exchange: &Exchange, meter: &Meter) -> ObjectWriter {
    let tokens = meter.tokens(exchange.estimate.input);
    ObjectWriter::new()
        .with("prompt_tokens", tokens.input)
        .with("completion_tokens", tokens.output)
        .with("total_tokens", tokens.total())
        .with("prompt_tokens_details", ObjectWriter::new().with("cached_tokens", tokens.cached_input))
}

const TOOL_CALLS_MAX: usize = 1024;
/// Limits how much larger the output can be than the input.
const HEAD_BYTES_MAX: usize = 1024;
