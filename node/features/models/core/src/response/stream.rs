//! Follows the events of a response: which pass, which report tokens, and which end it.

use graticule_node_base::model::ModelApi;
use serde_json::json;

use crate::endpoint::Endpoint;
use crate::error::ApiError;
use crate::exchange::{Exchange, incomplete, malformed};
use crate::formats::Translator;
use crate::json::Object;
use crate::meter::Meter;
use crate::onset::Onset;
use crate::sse::{DONE, Item, write_event};

#[derive(Default)]
pub(super) struct Stream {
    /// How many events were written. Of a translation, the count is exact only if the format numbers them.
    events: u64,
    has_finish_reason: bool,
    is_complete: bool,
    pub(super) onset: Onset,
    /// `None` if the provider has the format of the client.
    pub(super) translator: Option<Box<Translator>>,
}

impl ApiError {
    /// Appends the events that end a stream of `endpoint`. `position` is the number of earlier events, or 0 if that is not known.
    pub fn write_event(&self, endpoint: Endpoint, position: u64, out: &mut Vec<u8>) {
        let mut event = self.to_json(endpoint.api());
        if endpoint == Endpoint::Responses {
            // The documented event has these members, but the SDKs raise only if it also has `error`.
            for key in ["code", "message", "param"] {
                event[key] = event["error"][key].clone();
            }
            event["type"] = "error".into();
            event["sequence_number"] = position.into();
            write_event(out, "error", &event);
            // Codex reads most errors only from this event, on which the SDKs do not raise.
            let kind = "response.failed";
            let response =
                json!({ "object": "response", "status": "failed", "output": [], "error": event["error"] });
            let failed = json!({ "type": kind, "sequence_number": position + 1, "response": response });
            return write_event(out, kind, failed);
        }
        write_event(
            out,
            if matches!(endpoint, Endpoint::ChatCompletions | Endpoint::Completions) { "" } else { "error" },
            event,
        );
    }
}

impl Stream {
    pub(super) fn new(translator: Option<Box<Translator>>) -> Self {
        Self { translator, ..Self::default() }
    }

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
                self.keep_alive(exchange, out);
                return Ok(());
            }
            Item::Event { data: DONE, .. } => {
                let may_end = !matches!(exchange.provider, Endpoint::Messages | Endpoint::Responses);
                return self.end_chat(may_end && self.has_begun(), exchange, meter, out);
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
        // The name under which the event passes, if it does.
        let passed = match exchange.provider {
            _ if matches!(kind, "ping" | "keepalive") => {
                self.keep_alive(exchange, out);
                return Ok(());
            }
            Endpoint::Messages => self.read_message_event(kind, &event, meter).map(|()| Some(kind))?,
            Endpoint::Responses => {
                self.read_response_event(kind, &event, &exchange.key, meter).map(|()| Some(kind))?
            }
            provider if provider.is_media() && event.get("choices").is_null() => {
                self.read_media_event(kind, &event, meter).map(|()| Some(name))?
            }
            provider => {
                let is_only_usage = self.read_chunk(&event, provider, meter)?;
                (!is_only_usage || exchange.includes_usage()).then_some(name)
            }
        };
        if self.translator.is_some() {
            self.translate(Some((kind, &event)), exchange, meter, out)?;
        } else if let Some(name) = passed {
            write_event(out, name, data);
            self.events += 1;
        }
        self.onset.observe(kind, &event, meter);
        Ok(())
    }

    /// Handles the end of a body that lacked its last event. Some servers omit `[DONE]`, but nothing is
    /// missing after a finish reason and the usage.
    pub(super) fn finish(
        &mut self,
        exchange: &Exchange,
        meter: &Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        if exchange.provider.is_media() && self.has_finish_reason {
            self.is_complete = true;
            return Ok(());
        }
        self.end_chat(self.has_finish_reason && meter.is_current(), exchange, meter, out)
    }

    /// Returns whether the gateway has found a stop sequence, so that only the usage is still awaited.
    pub(super) fn has_stopped(&self) -> bool {
        self.translator.as_ref().is_some_and(|translator| translator.has_stopped())
    }

    /// Completes such a stream without the provider's last events.
    pub(super) fn end_stopped(
        &mut self,
        exchange: &Exchange,
        meter: &Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        self.is_complete = true;
        self.translate(None, exchange, meter, out)
    }

    /// Ends a stream that has begun such that the SDKs raise an exception.
    pub(super) fn write_error(&self, error: &ApiError, client: Endpoint, out: &mut Vec<u8>) {
        if self.has_begun() {
            error.write_event(client, self.events, out);
        }
    }

    /// Returns a stream that has come as far, and has nothing of the translation.
    pub(super) fn progress(&self) -> Self {
        Self { translator: None, ..*self }
    }

    /// Returns how much of the output the translation keeps.
    pub(super) fn retained_bytes(&self) -> usize {
        self.translator.as_ref().map_or(0, |translator| translator.retained_bytes())
    }

    pub(super) fn has_begun(&self) -> bool {
        self.events > 0
    }

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }

    fn keep_alive(&self, exchange: &Exchange, out: &mut Vec<u8>) {
        if self.has_begun() {
            out.extend_from_slice(exchange.keep_alive);
        }
    }

    fn end_chat(
        &mut self,
        is_complete: bool,
        exchange: &Exchange,
        meter: &Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        if !is_complete {
            return Err(incomplete());
        }
        self.is_complete = true;
        if self.translator.is_some() {
            return self.translate(None, exchange, meter, out);
        }
        write_event(out, "", DONE);
        Ok(())
    }

    /// Writes the client's events for one of the provider, and the last ones if the stream is complete. A failure writes none.
    fn translate(
        &mut self,
        event: Option<(&str, &Object<'_>)>,
        exchange: &Exchange,
        meter: &Meter,
        out: &mut Vec<u8>,
    ) -> Result<(), ApiError> {
        let Some(translator) = &mut self.translator else { return Ok(()) };
        let written = out.len();
        let mut result =
            event.map_or(Ok(()), |(kind, event)| translator.event(kind, event, exchange.keep_alive, out));
        if self.is_complete {
            result = result.and_then(|()| translator.end(&meter.tokens(exchange.estimate.input), out));
        }
        if result.is_err() {
            self.is_complete = false;
            out.truncate(written);
        } else if out.len() > written {
            self.events = if exchange.client == Endpoint::Responses {
                translator.sequence_number()
            } else {
                self.events + 1
            };
        }
        result
    }

    /// There is no event for the end, because each of several images has one that completes it.
    fn read_media_event(
        &mut self,
        kind: &str,
        event: &Object<'_>,
        meter: &mut Meter,
    ) -> Result<(), ApiError> {
        if kind.is_empty() {
            return Err(malformed());
        }
        self.onset = Onset::Output;
        self.has_finish_reason = matches!(kind.rsplit('.').next(), Some("done" | "completed"));
        meter.observe_bytes(event.get("delta").escaped().len());
        meter.report_response(ModelApi::OpenAi, event);
        Ok(())
    }

    /// Returns whether the chunk is the one that `include_usage` adds.
    fn read_chunk(
        &mut self,
        chunk: &Object<'_>,
        provider: Endpoint,
        meter: &mut Meter,
    ) -> Result<bool, ApiError> {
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
            meter.observe(&if provider == Endpoint::Completions {
                choice
            } else {
                choice.get("delta").members()
            });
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
