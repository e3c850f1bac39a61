//! The translations between chat completions, Responses and Messages.
//!
//! Each format reads its requests into a `Prompt` and its responses into an `Answer`, and writes both, so no format knows
//! another. Text stays escaped on its way, as it is between the quotes of a JSON string.

mod answer;
mod chat;
mod messages;
mod prompt;
mod responses;
mod schema;
pub(crate) mod seal;
mod tool_names;
mod translator;

use std::time::Duration;

use graticule_node_base::model::ModelFormat;

use self::answer::Writer;
pub(crate) use self::prompt::Members;
use self::prompt::Thinking;
use self::tool_names::ShortNames;
pub(crate) use self::translator::Translator;
use crate::error::ApiError;
use crate::json::Object;

/// A request in another format, and the way back for its response.
pub(crate) struct Translation {
    /// Lacks the model and the output limit.
    pub(crate) members: Members,
    pub(crate) translator: Box<Translator>,
}

/// Translates a request, or names what `provider` cannot express. `now` is the time since the Unix epoch.
pub(crate) fn translate(
    fields: &Object<'_>,
    client: ModelFormat,
    provider: ModelFormat,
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
            provider.name()
        );
        ApiError::unsupported(&param, &predicate)
    };
    let mut prompt = prompt.map_err(named)?;
    let short_names =
        if client == ModelFormat::Messages { ShortNames::of(&mut prompt) } else { ShortNames::default() };
    let prompt = short_names.apply(prompt);
    if prompt.turns.is_empty() && provider == ModelFormat::Messages {
        return Err(ApiError::invalid(prompt.turns_key, "needs a message of the user that is not empty"));
    }
    let members = match provider {
        ModelFormat::Chat => chat::request::write(&prompt),
        ModelFormat::Responses => responses::request::write(&prompt),
        ModelFormat::Messages => messages::request::write(&prompt),
    };
    let writer: Box<dyn Writer> = match client {
        ModelFormat::Chat => Box::new(chat::response::ChunkWriter::new(fields, now)),
        ModelFormat::Responses => Box::new(responses::response::ItemWriter::new(fields, now)),
        ModelFormat::Messages => {
            Box::new(messages::response::BlockWriter::new(prompt.thinking != Thinking::Unspecified, now))
        }
    };
    let translator = Box::new(Translator::new(provider, writer, short_names.reversed(), now));
    Ok(Translation { members: members.map_err(named)?, translator })
}
