//! The calls of models that a request has caused, as a part of its line in the access log.

use graticule_node_base::cost::Cost;
use graticule_node_base::model::Tokens;

use super::json::{Object, key};

/// Has nothing of a prompt, an output or the text of an error.
#[derive(Debug, Default)]
pub struct ModelCalls {
    /// The alias that the client has asked for.
    pub model: Box<str>,
    /// In the order in which they were made.
    pub calls: Vec<ModelCall>,
}

/// One request to a provider.
#[derive(Debug)]
pub struct ModelCall {
    /// `PROVIDER/MODEL`.
    pub target: String,
    pub result: CallResult,
    /// The status of the provider's response, if there was one.
    pub status: Option<u16>,
    pub provider_request_id: Option<Box<str>>,
    /// What was charged.
    pub tokens: Tokens,
    /// `None` if the model has no prices.
    pub cost: Option<Cost>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum CallResult {
    Complete,
    /// The client has left, or the response has broken off after its beginning.
    Incomplete,
    /// The client has got nothing of it.
    Failed,
}

impl ModelCalls {
    #[inline(never)]
    pub(super) fn write(&self, object: &mut Object<'_>) {
        object.text(key!("model"), &*self.model);
        object.raw(",\"model_calls\":[");
        for (position, call) in self.calls.iter().enumerate() {
            object.raw(if position == 0 { "{\"result\":\"" } else { ",{\"result\":\"" });
            object.raw(call.result.into_str());
            object.raw("\"");
            call.write(object);
            object.raw("}");
        }
        object.raw("]");
    }
}

impl ModelCall {
    fn write(&self, object: &mut Object<'_>) {
        object.text(key!("target"), &self.target);
        match self.status {
            Some(status) => object.number(key!("status"), status.into()),
            None => object.null(key!("status")),
        }
        match &self.provider_request_id {
            Some(id) => object.text(key!("provider_request_id"), &**id),
            None => object.null(key!("provider_request_id")),
        }
        let tokens = &self.tokens;
        object.number(key!("input_tokens"), tokens.input);
        object.number(key!("cached_input_tokens"), tokens.cached_input);
        object.number(key!("cache_write_tokens"), tokens.cache_write);
        object.number(key!("output_tokens"), tokens.output);
        for (key, count) in [
            (key!("cache_write_long_tokens"), tokens.cache_write_long),
            (key!("audio_input_tokens"), tokens.audio_input),
            (key!("image_input_tokens"), tokens.image_input),
            (key!("audio_output_tokens"), tokens.audio_output),
            (key!("image_output_tokens"), tokens.image_output),
            (key!("web_searches"), tokens.web_searches),
            (key!("audio_seconds"), tokens.audio_seconds),
        ] {
            if count > 0 {
                object.number(key, count);
            }
        }
        if let Some(tier) = tokens.tier.map(<&str>::from) {
            object.label(key!("service_tier"), tier);
        }
        object.boolean(key!("estimated"), tokens.is_estimated);
        object.optional(key!("cost"), self.cost.map(|cost| cost.to_string()));
    }
}
