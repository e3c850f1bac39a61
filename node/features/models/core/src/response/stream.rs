//! Follows the events of a response: which pass, which report tokens, and which end it.

use graticule_node_base::model::ModelApi;

use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Exchange, incomplete, malformed};
use crate::formats::anthropic::response::ChunkWriter;
use crate::json::Object;
use crate::meter::Meter;
use crate::onset::Onset;
use crate::sse::{DONE, Item, write_event};

#[derive(Default)]
pub(super) struct Stream {
    /// How many events have led to output.
    events: u64,
    has_finish_reason: bool,
    is_complete: bool,
    pub(super) onset: Onset,
    chunks: ChunkWriter,
}

impl ApiError {
    /// Appends the event that ends a stream of `endpoint`. `position` is the number of events before it, or 0 if that is not known.
    pub fn write_event(&self, endpoint: Endpoint, position: u64, out: &mut Vec<u8>) {
        let mut event = self.to_json(endpoint.api());
        if endpoint == Endpoint::Responses {
            // The documented event has these members, but the SDKs raise only if it also has `error`.
            for key in ["code", "message", "param"] {
                event[key] = event["error"][key].clone();
            }
            event["type"] = "error".into();
            event["sequence_number"] = position.into();
        }
        write_event(out, if endpoint == Endpoint::ChatCompletions { "" } else { "error" }, event);
    }
}

impl Stream {
    pub(super) fn handle(
        &mut self,
        item: &Item<'_>,
        exchange: &Exchange,
        meter: &mut Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let (name, data) = match *item {
            _ if self.is_complete => return Ok(()),
            Item::Comment | Item::Event { name: "ping", .. } => {
                self.keep_alive(out);
                return Ok(());
            }
            Item::Event { data: DONE, .. } => {
                return self
                    .end_chat(exchange.provider == Endpoint::ChatCompletions && self.has_begun(), out);
            }
            Item::Event { name, data } => (name, data),
        };
        let event = Object::parse(data).map_err(|_| malformed())?;
        let kind = event.get("type").escaped();
        if name == "error" || kind == "error" || !event.get("error").is_null() {
            return Err(ApiError::reported(None, &event, &exchange.key));
        }
        // Anthropic's SDKs skip events without a name.
        let kind = if kind.is_empty() { name } else { kind };
        let written = out.len();
        match exchange.provider {
            _ if matches!(kind, "ping" | "keepalive") => self.keep_alive(out),
            Endpoint::Messages => {
                self.read_message_event(kind, &event, meter)?;
                if exchange.is_translated() {
                    self.chunks.translate(kind, &event, exchange, meter, out)?;
                } else {
                    write_event(out, kind, data);
                }
            }
            Endpoint::Responses => {
                self.read_response_event(kind, &event, &exchange.key, meter)?;
                write_event(out, kind, data);
            }
            _ => {
                let is_only_usage = self.read_chunk(&event, meter)?;
                if !is_only_usage || exchange.includes_usage() {
                    write_event(out, name, data);
                }
            }
        }
        self.onset.observe(kind, &event, meter);
        self.events += u64::from(out.len() > written);
        Ok(())
    }

    /// Handles the end of a body that lacked its last event. Some servers omit `[DONE]`, but nothing is
    /// missing after a finish reason and the usage.
    pub(super) fn finish(&mut self, meter: &Meter, out: &mut Vec<u8>) -> Result<(), ApiError> {
        self.end_chat(self.has_finish_reason && meter.is_current(), out)
    }

    /// Ends a stream that has begun such that the SDKs raise an exception.
    pub(super) fn write_error(&self, error: &ApiError, client: Endpoint, out: &mut Vec<u8>) {
        if self.has_begun() {
            error.write_event(client, self.events, out);
        }
    }

    /// Returns a stream that has come as far, and has nothing of the translation.
    pub(super) fn progress(&self) -> Self {
        Self { chunks: ChunkWriter::default(), ..*self }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.events > 0
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn keep_alive(&self, out: &mut Vec<u8>) {
        if self.has_begun() {
            out.extend_from_slice(b":\n\n");
        }
    }

    fn end_chat(&mut self, is_complete: bool, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if !is_complete {
            return Err(incomplete());
        }
        self.is_complete = true;
        write_event(out, "", DONE);
        Ok(())
    }

    /// Returns whether the chunk is the one that `include_usage` adds.
    fn read_chunk(&mut self, chunk: &Object<'_>, meter: &mut Meter) -> Result<bool, ApiError> {
        let usage = chunk.get("usage");
        if !self.has_begun() && chunk.get("choices").is_null() {
            return Err(malformed());
        }
        let mut has_choice = false;
        for choice in chunk.get("choices").objects() {
            let finish_reason = choice.get("finish_reason").escaped();
            if matches!(finish_reason, "error" | "abort") {
                return Err(incomplete());
            }
            has_choice = true;
            self.has_finish_reason = !finish_reason.is_empty();
            meter.observe(&choice.get("delta").members());
        }
        if !usage.is_null() {
            meter.report_response(ModelApi::OpenAi, chunk);
        }
        Ok(!has_choice && !usage.is_null())
    }

    fn read_message_event(
        &mut self,
        kind: &str,
        event: &Object<'_>,
        meter: &mut Meter,
    ) -> Result<(), ApiError> {
        match kind {
            "message_start" => {
                meter.report(ModelApi::Anthropic, event.get("message").members().get("usage"));
                meter.set_current(false);
            }
            _ if !self.has_begun() => return Err(malformed()),
            "content_block_start" => meter.observe(&event.get("content_block").members()),
            "content_block_delta" => meter.observe(&event.get("delta").members()),
            "message_delta" => meter.report(ModelApi::Anthropic, event.get("usage")),
            "message_stop" => self.is_complete = true,
            // llama.cpp sends its errors without the envelope.
            _ if event.get("message").is_string() => return Err(incomplete()),
            _ => {}
        }
        Ok(())
    }

    fn read_response_event(
        &mut self,
        kind: &str,
        event: &Object<'_>,
        key: &str,
        meter: &mut Meter,
    ) -> Result<(), ApiError> {
        match kind {
            "response.completed" | "response.incomplete" | "response.failed" => {
                let response = event.get("response").members();
                meter.report_response(ModelApi::OpenAi, &response);
                if kind == "response.failed" {
                    return Err(ApiError::reported(None, &response, key));
                }
                self.is_complete = true;
            }
            "" => return Err(malformed()),
            _ => meter.observe_bytes(event.get("delta").escaped().len()),
        }
        Ok(())
    }
}
