//! A model's response in a form that is independent of the API formats, through which responses are translated.

use std::borrow::Cow;

use graticule_node_base::model::Tokens;

use super::seal::Origin;
use super::tool::{ANSWER_TOOL, ToolKind};
use crate::error::ApiError;
use crate::exchange::unusable;
use crate::json::{Json, escape, is_blank};
use crate::stop::StopScanner;

/// The part of a response that has arrived so far. Its texts stay escaped, as they are between the quotes of a JSON string.
#[derive(Default)]
pub(super) struct Answer {
    pub(super) has_begun: bool,
    pub(super) id: String,
    pub(super) model: String,
    pub(super) blocks: Vec<Block>,
    /// `None` until the provider has said why it ends.
    pub(super) ending: Option<Ending>,
    pub(super) stop_sequence: String,
    pub(super) reasoning_tokens: u64,
    /// The length of all texts in `blocks`.
    bytes: usize,
    has_too_many_blocks: bool,
    json_call: AnswerCall,
    /// Set if the provider does not know the stop sequences. What it holds back belongs to the last block.
    stops: Option<StopScanner>,
}

/// The call whose arguments are the text of the answer, in JSON mode.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum AnswerCall {
    #[default]
    Unexpected,
    Expected,
    /// With the key of its block.
    Begun(Option<u64>),
}

/// One piece of an answer: a text, a refusal, reasoning, or the call of a tool.
pub(super) struct Block {
    pub(super) kind: Kind,
    /// The provider's number for it.
    key: Option<u64>,
    /// Of a call, its arguments.
    pub(super) text: String,
    pub(super) call_id: String,
    pub(super) name: String,
    pub(super) namespace: String,
    /// Set once a call has the client's name, if that or its form differs from the provider's.
    pub(super) tool: Option<ToolKind>,
    /// What the provider needs to accept reasoning back.
    pub(super) proof: String,
    /// Whether a call has all of its arguments. Those of parallel calls can arrive in turns.
    pub(super) is_finished: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    Refusal,
    Reasoning(Origin),
    Call,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    Complete,
    OutputLimit,
    ContextFull,
    Filtered,
    /// The provider says that the output is invalid, or gives a reason that is not known to mean otherwise.
    Discarded,
}

/// Writes an answer in a client's format: whole, or as events, in which each block is closed before the next one opens.
pub(super) trait Writer: Send + Sync {
    fn whole(&mut self, answer: &Answer, tokens: &Tokens) -> Result<String, ApiError>;

    fn begin(&mut self, answer: &Answer, out: &mut Vec<u8>);

    fn open(&mut self, block: &Block, out: &mut Vec<u8>);

    fn append(&mut self, block: &Block, escaped: &str, out: &mut Vec<u8>);

    /// `block` has all of its text if it is a call, or if the writer [repeats text](Self::repeats_text).
    fn close(&mut self, block: &Block, is_complete: bool, out: &mut Vec<u8>) -> Result<(), ApiError>;

    fn end(&mut self, answer: &Answer, tokens: &Tokens, out: &mut Vec<u8>);

    /// Returns whether the client gets a block, as far as that has arrived.
    fn shows(&self, block: &Block) -> bool;

    fn repeats_text(&self) -> bool {
        false
    }

    fn retained_bytes(&self) -> usize {
        0
    }

    /// Returns how many events were written, if the format numbers them.
    fn sequence_number(&self) -> u64 {
        0
    }
}

impl Answer {
    pub(super) fn expect_answer_tool(&mut self) {
        self.json_call = AnswerCall::Expected;
    }

    pub(super) fn stop_at(&mut self, stops: StopScanner) {
        self.stops = Some(stops);
    }

    /// Returns whether the gateway has found a stop sequence, after which nothing is added.
    pub(super) fn has_stopped(&self) -> bool {
        self.stops.as_ref().and_then(StopScanner::found).is_some()
    }

    /// Handles the end of the provider's output. Its reason concerns what came after a stop sequence, unless it is a filter.
    pub(super) fn conclude(&mut self) {
        self.release_held_text();
        if let Some(sequence) = self.stops.as_ref().and_then(StopScanner::found)
            && self.ending != Some(Ending::Filtered)
        {
            self.stop_sequence = escape(sequence);
            self.ending = Some(Ending::Complete);
        }
    }

    /// Events repeat both values, so that long ones are left out.
    pub(super) fn begin(&mut self, id: Json<'_>, model: Json<'_>) {
        if !std::mem::replace(&mut self.has_begun, true) {
            let short = |value: Json<'_>| {
                if value.raw().len() <= REPEATED_BYTES_MAX {
                    value.escaped().to_owned()
                } else {
                    String::new()
                }
            };
            self.id = short(id);
            self.model = short(model);
        }
    }

    /// Continues the last block if it has this kind and key, and otherwise begins one.
    pub(super) fn add_text(&mut self, kind: Kind, key: Option<u64>, escaped: &str) {
        if escaped.is_empty() || self.continued(kind, key).is_none() {
            return;
        }
        match &mut self.stops {
            Some(stops) if kind == Kind::Text => {
                let passed = stops.scan(escaped);
                self.extend_last(&passed);
            }
            _ => self.extend_last(escaped),
        }
    }

    pub(super) fn add_proof(&mut self, origin: Origin, key: Option<u64>, escaped: &str) {
        if !escaped.is_empty()
            && let Some(block) = self.continued(Kind::Reasoning(origin), key)
        {
            block.proof.push_str(escaped);
            self.bytes += escaped.len();
        }
    }

    pub(super) fn add_call(&mut self, key: Option<u64>, id: &str, name: &str) {
        if self.json_call != AnswerCall::Unexpected && name == ANSWER_TOOL {
            // A second object would make the text invalid.
            if self.json_call == AnswerCall::Expected {
                self.json_call = AnswerCall::Begun(key);
            }
        } else if let Some(block) = self.push(Kind::Call, key) {
            block.call_id.push_str(id);
            block.name.push_str(name);
            self.bytes += id.len() + name.len();
        }
    }

    /// Adds to the name and the arguments of the last call with this key.
    pub(super) fn extend_call(&mut self, key: Option<u64>, name: &str, arguments: &str) {
        if self.has_stopped() {
            return;
        }
        if self.json_call == AnswerCall::Begun(key) {
            self.add_text(Kind::Text, key, arguments);
        } else if let Some(call) =
            self.blocks.iter_mut().rfind(|block| block.kind == Kind::Call && block.key == key)
        {
            call.name.push_str(name);
            call.text.push_str(arguments);
            self.bytes += name.len() + arguments.len();
        }
    }

    pub(super) fn finish_call(&mut self, key: Option<u64>) {
        if self.json_call == AnswerCall::Begun(key) && self.find(Kind::Text, key).is_none() {
            self.add_text(Kind::Text, key, "{}");
        } else if let Some(call) =
            self.blocks.iter_mut().rfind(|block| block.kind == Kind::Call && block.key == key)
        {
            call.is_finished = true;
        }
    }

    /// Returns the last block of this kind and key.
    pub(super) fn find(&self, kind: Kind, key: Option<u64>) -> Option<&Block> {
        self.blocks.iter().rfind(|block| block.kind == kind && block.key == key)
    }

    /// Frees the text of a block that the client has.
    pub(super) fn forget_text(&mut self, index: usize) {
        let text = &mut self.blocks[index].text;
        self.bytes -= text.len();
        text.clear();
        text.shrink_to(REPEATED_BYTES_MAX);
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.blocks.iter().any(|block| block.kind == kind)
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn has_too_many_blocks(&self) -> bool {
        self.has_too_many_blocks
    }

    fn extend_last(&mut self, escaped: &str) {
        if let Some(last) = self.blocks.last_mut() {
            last.text.push_str(escaped);
            self.bytes += escaped.len();
        }
    }

    fn release_held_text(&mut self) {
        if let Some(held) = self.stops.as_mut().map(StopScanner::release) {
            self.extend_last(&held);
        }
    }

    fn continued(&mut self, kind: Kind, key: Option<u64>) -> Option<&mut Block> {
        if !self.has_stopped() && self.blocks.last().is_some_and(|last| last.kind == kind && last.key == key)
        {
            return self.blocks.last_mut();
        }
        self.push(kind, key)
    }

    fn push(&mut self, kind: Kind, key: Option<u64>) -> Option<&mut Block> {
        if self.has_stopped() {
            return None;
        }
        self.release_held_text();
        if self.blocks.len() == BLOCKS_MAX {
            self.has_too_many_blocks = true;
            return None;
        }
        // Chat completions do not say where a call ends.
        if let Some(last) = self.blocks.last_mut()
            && last.kind == Kind::Call
            && !last.is_finished
        {
            last.is_finished = last.has_whole_input();
        }
        let [text, call_id, name, namespace, proof] = [const { String::new() }; 5];
        self.blocks.push(Block {
            kind,
            key,
            text,
            call_id,
            name,
            namespace,
            tool: None,
            proof,
            is_finished: false,
        });
        self.blocks.last_mut()
    }
}

impl Block {
    /// Returns the escaped arguments of a complete call. Clients parse them, so they must not be empty.
    pub(super) fn arguments(&self) -> &str {
        if is_blank(&self.text) { "{}" } else { &self.text }
    }

    /// Returns the arguments of a call if they are an object.
    pub(super) fn input(&self) -> Option<String> {
        let input = unescaped(self.arguments());
        Json::parse(&input).filter(|input| input.raw().starts_with('{')).map(|input| input.to_string())
    }

    /// Returns whether it is a call that the client gets in another form, which needs all of its arguments.
    pub(super) fn is_converted(&self) -> bool {
        matches!(self.tool, Some(ToolKind::Custom | ToolKind::BuiltIn(_)))
    }

    /// Returns the escaped input of a call of a custom tool. Models sometimes give the only argument another name.
    pub(super) fn text_input(&self) -> Option<String> {
        let input = self.input()?;
        let arguments = Json::NULL.or(&input).members();
        let text = match arguments.iter().next() {
            None => return Some(String::new()),
            Some((_, only)) if arguments.iter().count() == 1 => only,
            Some(_) => arguments.get("input"),
        };
        text.is_string().then(|| text.escaped().to_owned())
    }

    /// Fails if it is a call that cannot be given the client's form.
    pub(super) fn check_conversion(&self) -> Result<(), ApiError> {
        let is_valid = match self.tool {
            None | Some(ToolKind::Function) => true,
            Some(ToolKind::Custom) => self.text_input().is_some(),
            Some(ToolKind::BuiltIn(_)) => self.input().is_some(),
        };
        if is_valid {
            Ok(())
        } else {
            Err(unusable("The model has called a tool with invalid arguments. Try again."))
        }
    }

    /// Returns whether the arguments so far are an object, unless they are too long to tell.
    pub(super) fn has_whole_input(&self) -> bool {
        self.text.len() <= SNIFFED_BYTES_MAX && !self.text.is_empty() && self.input().is_some()
    }

    /// Models often put an empty line before a call.
    pub(super) fn is_padding(&self) -> bool {
        self.kind == Kind::Text && self.text.len() <= PADDING_BYTES_MAX && is_blank(&self.text)
    }
}

pub(super) fn unescaped(escaped: &str) -> Cow<'_, str> {
    if escaped.contains('\\') {
        serde_json::from_str::<String>(&format!("\"{escaped}\"")).unwrap_or_default().into()
    } else {
        escaped.into()
    }
}

/// Returns the tokens of reasoning in the `usage` of any format.
pub(super) fn reasoning_tokens(usage: Json<'_>) -> u64 {
    if !usage.raw().contains("_details") {
        return 0;
    }
    let usage = usage.members();
    let details =
        usage.get("output_tokens_details").or(usage.get("completion_tokens_details").raw()).members();
    details.get("reasoning_tokens").as_u64().or(details.get("thinking_tokens").as_u64()).unwrap_or(0)
}

const BLOCKS_MAX: usize = 2048;
const REPEATED_BYTES_MAX: usize = 512;
const PADDING_BYTES_MAX: usize = 64;
/// After longer arguments, the next call waits for the end of the answer.
const SNIFFED_BYTES_MAX: usize = 256 << 10;
