//! The translations between chat completions, Responses and Messages.
//!
//! Each format reads its requests into a `Prompt` and its responses into an `Answer`, and writes both, so no format knows
//! another. Text stays escaped on its way, as it is between the quotes of a JSON string.

mod answer;
mod chat;
mod messages;
mod prompt;
pub(crate) mod prompt_cache;
mod responses;
pub(crate) mod root_schema;
pub(crate) mod schema;
pub(crate) mod seal;
mod tool;
mod tool_names;
mod translator;

use std::time::Duration;

use graticule_node_base::model::ModelFormat;

use self::answer::{Answer, Writer};
pub(crate) use self::prompt::Members;
use self::prompt::Thinking;
use self::prompt_cache::Caching;
pub(crate) use self::tool::ANSWER_TOOL;
use self::tool_names::ClientTools;
pub(crate) use self::translator::Translator;
use crate::error::ApiError;
use crate::json::Object;

/// A request in another format, and the way back for its response.
pub(crate) struct Translation {
    /// Lacks the model and the output limit.
    pub(crate) members: Members,
    pub(crate) translator: Box<Translator>,
}

/// Returns a translator from chat completions to themselves, for an answer that the gateway has to edit.
pub(crate) fn chat_to_chat(
    includes_usage: bool,
    output_tokens_max: Option<u64>,
    now: Duration,
) -> Box<Translator> {
    let writer = Box::new(chat::response::ChunkWriter::new(includes_usage, now));
    let tools = ClientTools::default();
    Box::new(Translator::new(ModelFormat::Chat, Answer::default(), writer, tools, output_tokens_max, now))
}

/// Translates a request, or names what `provider` cannot express. `now` is the time since the Unix epoch.
pub(crate) fn translate(
    fields: &Object<'_>,
    client: ModelFormat,
    provider: ModelFormat,
    caching: Caching,
    output_tokens_max: Option<u64>,
    now: Duration,
) -> Result<Translation, ApiError> {
    let prompt = match client {
        ModelFormat::Chat => chat::request::read(fields),
        ModelFormat::Responses => responses::request::read(fields),
        ModelFormat::Messages => messages::request::read(fields),
    };
    let named = |param: String| {
        let predicate = format!(
            "cannot be expressed in the format \"{}\", which this model uses; change or remove it",
            provider.into_str()
        );
        ApiError::unsupported(&param, &predicate)
    };
    let mut prompt = prompt.map_err(named)?;
    prompt.order_results();
    if provider != ModelFormat::Responses {
        prompt.quote_instructions();
    }
    let tools = ClientTools::rename(&mut prompt);
    let mut answer = Answer::default();
    if provider == ModelFormat::Messages {
        if messages::json_mode::offer_answer_tool(&mut prompt) {
            answer.expect_answer_tool();
        }
        caching.apply(&mut prompt, fields);
    } else {
        prompt_cache::leave_to_provider(&mut prompt, fields);
    }
    // The search is cheaper than parsing each schema.
    for tool in prompt.tools.iter_mut().filter(|tool| tool.parameters.contains("Of\"")) {
        if let Some(schema) = root_schema::flattened(tool.parameters()) {
            tool.parameters = schema.into();
            tool.is_strict = false;
        }
    }
    if prompt.turns.is_empty() && provider == ModelFormat::Messages {
        return Err(ApiError::invalid(prompt.turns_key, "needs a message of the user that is not empty"));
    }
    let members = match provider {
        ModelFormat::Chat => chat::request::write(&prompt),
        ModelFormat::Responses => responses::request::write(&prompt),
        ModelFormat::Messages => messages::request::write(&prompt),
    };
    let writer: Box<dyn Writer> = match client {
        ModelFormat::Chat => {
            let includes_usage = fields.get("stream_options").members().get("include_usage").as_bool();
            Box::new(chat::response::ChunkWriter::new(includes_usage == Some(true), now))
        }
        ModelFormat::Responses => Box::new(responses::response::ItemWriter::new(fields, now)),
        ModelFormat::Messages => {
            Box::new(messages::response::BlockWriter::new(prompt.thinking != Thinking::Unspecified, now))
        }
    };
    let translator = Box::new(Translator::new(provider, answer, writer, tools, output_tokens_max, now));
    let mut members = members.map_err(named)?;
    members.is_approximate |= prompt.is_approximate;
    Ok(Translation { members, translator })
}
