//! Counts the tokens of a response: as reported, or else by estimate.

use graticule_node_base::model::{ModelApi, Tokens};

use crate::json::{Json, Object};

#[derive(Clone, Default)]
pub(crate) struct Meter {
    uncached_input: u64,
    cached_input: u64,
    cache_write: u64,
    output: u64,
    /// Whether `output` covers everything that has passed.
    is_current: bool,
    output_bytes: u64,
    /// Each piece of output has at least one token.
    pieces: u64,
}

impl Meter {
    /// Reads a `usage` object. Counts are cumulative, and later reports may omit some.
    pub(crate) fn report(&mut self, api: ModelApi, usage: Json<'_>) {
        let Some(usage) = usage.as_object() else { return };
        let count = |key| usage.get(key).as_u64();
        let output = match api {
            ModelApi::Anthropic => {
                // Compatible servers send 0 for what they have reported before.
                let update = |key, known: u64| count(key).filter(|count| *count > 0).unwrap_or(known);
                self.uncached_input = update("input_tokens", self.uncached_input);
                self.cached_input = update("cache_read_input_tokens", self.cached_input);
                self.cache_write = update("cache_creation_input_tokens", self.cache_write);
                count("output_tokens")
            }
            ModelApi::OpenAi => {
                let Some(input @ 1..) = count("prompt_tokens").or(count("input_tokens")) else { return };
                let details =
                    usage.get("prompt_tokens_details").or(usage.get("input_tokens_details").raw()).members();
                let detail = |key| details.get(key).as_u64().unwrap_or(0);
                self.cached_input = detail("cached_tokens").min(input);
                self.cache_write = detail("cache_write_tokens").min(input - self.cached_input);
                self.uncached_input = input - self.cached_input - self.cache_write;
                // Gemini counts reasoning only in the total.
                let rest = count("total_tokens").map(|total| total.saturating_sub(input));
                count("completion_tokens").or(count("output_tokens")).max(rest)
            }
        };
        if let Some(output) = output {
            self.output = output;
            self.is_current = true;
        }
    }

    /// Overrides whether the last report covers all output.
    pub(crate) fn set_current(&mut self, is_current: bool) {
        self.is_current = is_current;
    }

    /// Notes the output in a message, a block, or a delta of one.
    pub(crate) fn observe(&mut self, piece: &Object<'_>) {
        let calls =
            piece.get("tool_calls").objects().map(|call| output_bytes(&call.get("function").members()));
        self.observe_bytes(output_bytes(piece) + calls.sum::<usize>());
    }

    pub(crate) fn observe_bytes(&mut self, bytes: usize) {
        if bytes > 0 {
            self.output_bytes += bytes as u64;
            self.pieces += 1;
            self.is_current = false;
        }
    }

    pub(crate) fn has_output(&self) -> bool {
        self.pieces > 0
    }

    pub(crate) fn is_current(&self) -> bool {
        self.is_current
    }

    pub(crate) fn tokens(&self, estimated_input: u64) -> Tokens {
        let input = self.uncached_input.saturating_add(self.cached_input).saturating_add(self.cache_write);
        let has_output_count = self.is_current && (self.output > 0 || !self.has_output());
        let estimated_output = self.output_bytes.div_ceil(4).max(self.pieces).max(self.output);
        Tokens {
            input: if input > 0 { input } else { estimated_input },
            cached_input: self.cached_input,
            cache_write: self.cache_write,
            output: if has_output_count { self.output } else { estimated_output },
            is_estimated: input == 0 || !has_output_count,
        }
    }
}

fn output_bytes(piece: &Object<'_>) -> usize {
    let bytes = piece.iter().map(|(key, value)| match key {
        "content" | "text" | "refusal" | "reasoning" | "reasoning_content" | "thinking" | "name"
        | "arguments" | "partial_json" => value.escaped().len(),
        "input" => value.raw().len(),
        _ => 0,
    });
    bytes.sum()
}
