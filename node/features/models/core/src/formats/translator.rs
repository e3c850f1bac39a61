//! Passes a provider's answer on to a client of another format, block by block.

use std::time::Duration;

use graticule_node_base::model::{ModelFormat, Tokens};

use super::answer::{Answer, Block, Ending, Kind, Writer};
use super::tool_names::ClientTools;
use super::{chat, messages, responses};
use crate::error::ApiError;
use crate::exchange::{incomplete, malformed, unusable};
use crate::json::Object;
use crate::stop::StopScanner;

pub(crate) struct Translator {
    provider: ModelFormat,
    answer: Answer,
    writer: Box<dyn Writer>,
    tools: ClientTools,
    output_tokens_max: Option<u64>,
    /// Makes the ids of calls unique that come without one.
    now: Duration,
    progress: Progress,
}

/// What the client of a stream has.
#[derive(Default)]
struct Progress {
    has_begun: bool,
    has_block: bool,
    /// The index of the first block that is not closed.
    current: usize,
    /// How much of its text was written; `None` if it is not open.
    written_bytes: Option<usize>,
}

impl Translator {
    pub(super) fn new(
        provider: ModelFormat,
        answer: Answer,
        writer: Box<dyn Writer>,
        tools: ClientTools,
        output_tokens_max: Option<u64>,
        now: Duration,
    ) -> Self {
        Self { provider, answer, writer, tools, output_tokens_max, now, progress: Progress::default() }
    }

    /// Ends the answer at the first of these sequences.
    pub(crate) fn stop_at(&mut self, stops: StopScanner) {
        self.answer.stop_at(stops);
    }

    /// Returns whether the client has all of the answer, because it has ended at such a sequence.
    pub(crate) fn has_stopped(&self) -> bool {
        self.answer.has_stopped()
    }

    /// Returns the client's body for a whole response.
    pub(crate) fn whole(&mut self, response: &Object<'_>, tokens: &Tokens) -> Result<String, ApiError> {
        match self.provider {
            ModelFormat::Chat => chat::response::read_whole(response, self.now, &mut self.answer),
            ModelFormat::Responses => responses::response::read_whole(response, &mut self.answer),
            ModelFormat::Messages => messages::response::read_whole(response, &mut self.answer),
        }
        self.answer.conclude();
        let ending = *self.answer.ending.get_or_insert(Ending::Complete);
        self.check_ending(ending)?;
        self.check_size()?;
        self.tools.restore(&mut self.answer.blocks, true);
        // Agents run the calls that they get, whatever the ending is.
        let blocks = &mut self.answer.blocks;
        if ending == Ending::Filtered {
            blocks.retain(|block| block.kind != Kind::Call);
        } else if ending != Ending::Complete {
            blocks.pop_if(|last| last.kind == Kind::Call);
        }
        blocks.iter().try_for_each(Block::check_conversion)?;
        let has_content = blocks.iter().any(|block| self.writer.shows(block));
        blocks.retain(|block| self.writer.shows(block) || (!has_content && block.kind == Kind::Text));
        self.writer.whole(&self.answer, tokens)
    }

    /// Appends the client's events for one of the provider, and `keep_alive` for output that the client does not get yet.
    pub(crate) fn event(
        &mut self,
        kind: &str,
        event: &Object<'_>,
        keep_alive: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        match self.provider {
            ModelFormat::Chat => chat::response::read_chunk(event, self.now, &mut self.answer),
            ModelFormat::Responses => responses::response::read_event(kind, event, &mut self.answer),
            ModelFormat::Messages => messages::response::read_event(kind, event, &mut self.answer),
        }
        self.check_size()?;
        if self.answer.has_begun { self.write_blocks(None, keep_alive, out) } else { Ok(()) }
    }

    /// Appends the last events. They wait for the provider's last, so that a stream that breaks never looks complete.
    pub(crate) fn end(&mut self, tokens: &Tokens, out: &mut Vec<u8>) -> Result<(), ApiError> {
        self.answer.conclude();
        let ending = self.answer.ending.or_else(|| self.implied_ending(tokens)).ok_or_else(incomplete)?;
        self.answer.ending = Some(ending);
        self.check_ending(ending)?;
        self.write_blocks(Some(ending), b"", out)?;
        self.writer.end(&self.answer, tokens, out);
        Ok(())
    }

    /// Returns how much of the answer is kept. One event may have to repeat all of it.
    pub(crate) fn retained_bytes(&self) -> usize {
        self.answer.bytes() + self.writer.retained_bytes()
    }

    /// Returns how many events were written, if the client's format numbers them.
    pub(crate) fn sequence_number(&self) -> u64 {
        self.writer.sequence_number()
    }

    /// Some chat servers end their streams with `[DONE]`, but without a finish reason.
    fn implied_ending(&self, tokens: &Tokens) -> Option<Ending> {
        let blocks = &self.answer.blocks;
        if self.provider != ModelFormat::Chat || blocks.is_empty() && tokens.is_estimated {
            return None;
        }
        if !tokens.is_estimated && self.output_tokens_max.is_some_and(|limit| tokens.output >= limit) {
            return Some(Ending::OutputLimit);
        }
        let is_cut_off = |block: &Block| block.kind == Kind::Call && block.input().is_none();
        (!blocks.iter().any(is_cut_off)).then_some(Ending::Complete)
    }

    fn write_blocks(
        &mut self,
        ending: Option<Ending>,
        keep_alive: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        if !std::mem::replace(&mut self.progress.has_begun, true) {
            self.writer.begin(&self.answer, out);
        }
        let are_names_final = ending.is_some() || self.provider != ModelFormat::Chat;
        self.tools.restore(&mut self.answer.blocks[self.progress.current..], are_names_final);
        while let Some(block) = self.answer.blocks.get(self.progress.current) {
            let is_last = self.progress.current + 1 == self.answer.blocks.len();
            let is_settled = !is_last && (block.kind != Kind::Call || block.is_finished);
            let is_over = is_settled || ending.is_some();
            let is_only_text = is_over && is_last && !self.progress.has_block && block.kind == Kind::Text;
            let is_complete = is_settled || ending == Some(Ending::Complete);
            let is_held = block.is_converted() && !is_complete;
            if is_held {
                out.extend_from_slice(keep_alive);
            } else if self.progress.written_bytes.is_none() && (is_only_text || self.can_open(block, is_over))
            {
                block.check_conversion()?;
                self.writer.open(block, out);
                self.progress.has_block = true;
                self.progress.written_bytes = Some(0);
            }
            let is_kept = block.kind == Kind::Call || self.writer.repeats_text();
            let mut is_spent = is_over;
            if let Some(written) = self.progress.written_bytes {
                if written < block.text.len() {
                    self.writer.append(block, &block.text[written..], out);
                }
                if is_over {
                    self.writer.close(block, is_complete, out)?;
                }
                self.progress.written_bytes =
                    (!is_over).then_some(if is_kept { block.text.len() } else { 0 });
                is_spent |= !is_kept;
            } else if matches!(block.kind, Kind::Reasoning(_)) && !block.text.is_empty() {
                out.extend_from_slice(keep_alive);
                is_spent = true;
            }
            if is_spent {
                self.answer.forget_text(self.progress.current);
            }
            if !is_over {
                break;
            }
            self.progress.current += 1;
        }
        Ok(())
    }

    /// Chunks can have the name of a function in pieces, until its arguments begin.
    fn can_open(&self, block: &Block, is_over: bool) -> bool {
        let may_grow = self.provider == ModelFormat::Chat && block.text.is_empty() && !is_over;
        let lacks_name = block.kind == Kind::Call && (block.name.is_empty() || may_grow);
        !lacks_name && self.writer.shows(block)
    }

    fn check_ending(&self, ending: Ending) -> Result<(), ApiError> {
        let is_nameless = |block: &Block| block.kind == Kind::Call && block.name.is_empty();
        match ending {
            Ending::Discarded => Err(unusable(
                "The provider has declared the model's output invalid. Discard it, and try again.",
            )),
            Ending::Complete if self.answer.blocks.iter().any(is_nameless) => Err(malformed()),
            _ => Ok(()),
        }
    }

    fn check_size(&self) -> Result<(), ApiError> {
        if self.answer.has_too_many_blocks() || self.retained_bytes() > RETAINED_BYTES_MAX {
            return Err(unusable("The provider's response is too long to be translated."));
        }
        Ok(())
    }
}

const RETAINED_BYTES_MAX: usize = 32 << 20;
