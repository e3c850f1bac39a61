//! Reads and writes chat completions and their chunks.

use std::fmt::Display;
use std::time::Duration;

use graticule_node_base::model::Tokens;

use crate::error::ApiError;
use crate::formats::answer::{Answer, Block, Ending, Kind, Writer, reasoning_tokens};
use crate::formats::seal::{Origin, REASONING_KEYS};
use crate::json::{Array, Escaped, Object, ObjectWriter, Quoted, escape, is_blank};
use crate::sse::{DONE, write_event};

pub(in crate::formats) fn read_whole(completion: &Object<'_>, now: Duration, answer: &mut Answer) {
    read(completion, "message", now, answer);
    if !answer.has_begun {
        answer.ending = Some(Ending::Discarded);
    }
}

pub(in crate::formats) fn read_chunk(chunk: &Object<'_>, now: Duration, answer: &mut Answer) {
    read(chunk, "delta", now, answer);
}

fn read(completion: &Object<'_>, key: &str, now: Duration, answer: &mut Answer) {
    answer.reasoning_tokens = answer.reasoning_tokens.max(reasoning_tokens(completion.get("usage")));
    let Some(choice) = completion.get("choices").objects().next() else { return };
    answer.begin(completion.get("id"), completion.get("model"));
    let message = choice.get(key).members();
    // Some servers send the same text under both names.
    if let Some(key) = REASONING_KEYS.into_iter().find(|key| !message.get(key).escaped().is_empty()) {
        answer.add_text(Kind::Reasoning(Origin::Member(key)), None, message.get(key).escaped());
    }
    let content = message.get("content");
    answer.add_text(Kind::Text, None, content.escaped());
    for part in content.objects().filter(|part| part.kind() == "text") {
        answer.add_text(Kind::Text, None, part.get("text").escaped());
    }
    answer.add_text(Kind::Refusal, None, message.get("refusal").escaped());
    for call in message.get("tool_calls").objects() {
        read_call(&call, key == "message", now, answer);
    }
    let reason = choice.get("finish_reason").escaped();
    if !reason.is_empty() && answer.ending.is_none_or(|ending| ending == Ending::Complete) {
        answer.ending = Some(ending(reason));
        // vLLM names the sequence.
        choice.get("stop_reason").escaped().clone_into(&mut answer.stop_sequence);
    }
}

/// Servers differ: some give all calls the index 0, some repeat the id and the name, and some send no id.
fn read_call(call: &Object<'_>, is_whole: bool, now: Duration, answer: &mut Answer) {
    let key = call.get("index").as_u64();
    let id = call.get("id").escaped();
    let function = call.get("function").members();
    let name = function.get("name").escaped();
    let arguments = function.get("arguments");
    let known = answer.find(Kind::Call, key);
    let begins_again =
        |known: &Block| key.is_none() || arguments.escaped().starts_with('{') && known.has_whole_input();
    let is_another = |known: &Block| {
        !name.is_empty()
            && if id.is_empty() { !known.text.is_empty() && begins_again(known) } else { id != known.call_id }
    };
    let is_new = is_whole || known.is_none_or(is_another);
    let continues_name = !is_new && known.is_some_and(|known| known.text.is_empty() && known.name != name);
    if is_new {
        let signature = call.get("extra_content").members().get("google").members().get("thought_signature");
        answer.add_proof(Origin::ThoughtSignature, None, signature.escaped());
        let own_id = format!("call_{:x}_{}", now.as_nanos(), answer.blocks.len());
        answer.add_call(key, if id.is_empty() { &own_id } else { id }, name);
    }
    let name = if continues_name { name } else { "" };
    if arguments.raw().starts_with('{') {
        answer.extend_call(key, name, &escape(arguments.raw()));
    } else {
        answer.extend_call(key, name, arguments.escaped());
    }
}

fn ending(finish_reason: &str) -> Ending {
    match &*finish_reason.to_ascii_lowercase() {
        "stop" | "tool_calls" | "function_call" | "eos" | "eos_token" | "end_turn" | "stop_sequence"
        | "tool_use" => Ending::Complete,
        "length" | "max_tokens" => Ending::OutputLimit,
        "model_length" => Ending::ContextFull,
        "safety" | "recitation" | "refusal" => Ending::Filtered,
        other if other.starts_with("content_filter") => Ending::Filtered,
        _ => Ending::Discarded,
    }
}

pub(in crate::formats) struct ChunkWriter {
    includes_usage: bool,
    /// Seconds since the Unix epoch.
    created: u64,
    /// The members that every chunk repeats.
    head: String,
    /// How many calls are closed.
    calls: usize,
}

impl ChunkWriter {
    pub(in crate::formats) fn new(includes_usage: bool, now: Duration) -> Self {
        Self { includes_usage, created: now.as_secs(), head: String::new(), calls: 0 }
    }

    fn head(&self, object: &str, answer: &Answer) -> String {
        let Answer { id, model, .. } = answer;
        format!(r#""id":"{id}","object":"{object}","created":{},"model":"{model}""#, self.created)
    }

    fn write(&self, delta: impl Display, finish_reason: impl Display, out: &mut Vec<u8>) {
        let choice = format_args!(r#"{{"index":0,"delta":{delta},"finish_reason":{finish_reason}}}"#);
        write_event(out, "", format_args!(r#"{{{},"choices":[{choice}]}}"#, self.head));
    }
}

impl Writer for ChunkWriter {
    fn whole(&mut self, answer: &Answer, tokens: &Tokens) -> Result<String, ApiError> {
        let joined = |key: &str| -> String {
            answer.blocks.iter().filter(|block| member(block.kind) == key).map(|block| &*block.text).collect()
        };
        let calls = answer.blocks.iter().filter(|block| block.kind == Kind::Call);
        let calls: Vec<_> = calls.map(|block| tool_call(block, block.arguments())).collect();
        let [content, refusal, reasoning] = ["content", "refusal", "reasoning_content"].map(joined);
        let mut reply = ObjectWriter::new().with("role", Quoted("assistant"));
        if content.is_empty() && !(calls.is_empty() && refusal.is_empty()) {
            reply.add("content", "null");
        } else {
            reply.add("content", Escaped(&content));
        }
        if refusal.is_empty() {
            reply.add("refusal", "null");
        } else {
            reply.add("refusal", Escaped(&refusal));
        }
        if !reasoning.is_empty() {
            reply.add("reasoning_content", Escaped(&reasoning));
        }
        if !calls.is_empty() {
            reply.add("tool_calls", Array(&calls));
        }
        Ok(format!(
            r#"{{{},"choices":[{{"index":0,"message":{reply},"logprobs":null,"finish_reason":{}}}],"usage":{}}}"#,
            self.head("chat.completion", answer),
            finish_reason(answer),
            usage(answer, tokens),
        ))
    }

    fn begin(&mut self, answer: &Answer, out: &mut Vec<u8>) {
        self.head = self.head("chat.completion.chunk", answer);
        self.write(r#"{"role":"assistant","content":""}"#, "null", out);
    }

    fn open(&mut self, block: &Block, out: &mut Vec<u8>) {
        if block.kind == Kind::Call {
            let call = tool_call(block, "").with("index", self.calls);
            self.write(format_args!(r#"{{"tool_calls":[{call}]}}"#), "null", out);
        }
    }

    fn append(&mut self, block: &Block, escaped: &str, out: &mut Vec<u8>) {
        // The opening chunk has all of such a call.
        if block.is_converted() {
            return;
        }
        if block.kind == Kind::Call {
            let call = format_args!(r#"{{"index":{},"function":{{"arguments":"{escaped}"}}}}"#, self.calls);
            self.write(format_args!(r#"{{"tool_calls":[{call}]}}"#), "null", out);
        } else {
            self.write(format_args!(r#"{{"{}":"{escaped}"}}"#, member(block.kind)), "null", out);
        }
    }

    fn close(&mut self, block: &Block, is_complete: bool, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if block.kind == Kind::Call {
            if is_complete && is_blank(&block.text) {
                self.append(block, block.arguments(), out);
            }
            self.calls += 1;
        }
        Ok(())
    }

    fn end(&mut self, answer: &Answer, tokens: &Tokens, out: &mut Vec<u8>) {
        self.write("{}", finish_reason(answer), out);
        if self.includes_usage {
            let usage = usage(answer, tokens);
            write_event(out, "", format_args!(r#"{{{},"choices":[],"usage":{usage}}}"#, self.head));
        }
        write_event(out, "", DONE);
    }

    fn shows(&self, _: &Block) -> bool {
        true
    }
}

/// Returns the member of a message that has this kind of block.
fn member(kind: Kind) -> &'static str {
    match kind {
        Kind::Text => "content",
        Kind::Refusal => "refusal",
        Kind::Reasoning(_) => "reasoning_content",
        Kind::Call => "tool_calls",
    }
}

fn tool_call(block: &Block, arguments: &str) -> ObjectWriter {
    if block.is_converted() {
        let input = block.text_input().unwrap_or_default();
        let custom = ObjectWriter::new().with("name", Escaped(&block.name)).with("input", Escaped(&input));
        return ObjectWriter::of_kind("custom").with("id", Escaped(&block.call_id)).with("custom", custom);
    }
    let function =
        ObjectWriter::new().with("name", Escaped(&block.name)).with("arguments", Escaped(arguments));
    ObjectWriter::of_kind("function").with("id", Escaped(&block.call_id)).with("function", function)
}

fn finish_reason(answer: &Answer) -> Quoted<'static> {
    Quoted(match answer.ending {
        Some(Ending::Complete) if answer.has(Kind::Call) => "tool_calls",
        Some(Ending::Complete) => "stop",
        Some(Ending::OutputLimit | Ending::ContextFull) => "length",
        Some(Ending::Filtered | Ending::Discarded) | None => "content_filter",
    })
}

fn usage(answer: &Answer, tokens: &Tokens) -> String {
    let Tokens { input, output, cached_input, cache_write, .. } = tokens;
    format!(
        concat!(
            r#"{{"prompt_tokens":{},"completion_tokens":{},"total_tokens":{},"#,
            r#""prompt_tokens_details":{{"cached_tokens":{},"cache_write_tokens":{}}},"#,
            r#""completion_tokens_details":{{"reasoning_tokens":{}}}}}"#,
        ),
        input,
        output,
        tokens.total(),
        cached_input,
        cache_write,
        answer.reasoning_tokens,
    )
}
