//! A request without its format.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::seal::Origin;
use super::tool::{BuiltIn, Tool, ToolName};
use crate::dispensable::{Dispensable, Loss, is_default};
use crate::json::{Escaped, Json, Object, ObjectWriter, Quoted, escape, is_blank};
use crate::stop::StopScanner;

/// A parameter that cannot be translated, by the client's name for it.
pub(super) type Param = String;

#[derive(Default)]
pub(super) struct Prompt<'a> {
    pub(super) system: Vec<Part<'a>>,
    /// Their roles alternate.
    pub(super) turns: Vec<Turn<'a>>,
    /// The client's name for them.
    pub(super) turns_key: &'static str,
    pub(super) tools: Vec<Tool<'a>>,
    pub(super) tool_choice: Option<ToolChoice<'a>>,
    pub(super) has_parallel_calls: Option<bool>,
    pub(super) output: Option<Output<'a>>,
    /// Escaped.
    pub(super) effort: Option<&'a str>,
    pub(super) thinking: Thinking,
    /// All other parameters that have an effect. Where formats differ in name only, they have that of chat completions.
    pub(super) settings: Vec<Setting<'a>>,
    /// Whether the turns so far may be in a provider's cache, which an addition to `system` would invalidate.
    keeps_prefix: bool,
    /// Whether something was left out that a target of the client's format would use.
    pub(super) is_approximate: bool,
}

pub(super) struct Turn<'a> {
    pub(super) role: Role,
    pub(super) parts: Vec<Part<'a>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    User,
    Assistant,
}

pub(super) struct Part<'a> {
    pub(super) content: Content<'a>,
    pub(super) cache_control: Json<'a>,
    /// Whether it is from a system message that stays in its place, in a turn of the user.
    pub(super) is_instruction: bool,
}

pub(super) enum Content<'a> {
    /// Escaped, and not blank.
    Text(Cow<'a, str>),
    Image {
        source: Source<'a>,
        detail: Json<'a>,
    },
    File {
        source: Source<'a>,
        name: Json<'a>,
    },
    /// Both are escaped.
    Reasoning {
        origin: Origin,
        text: Cow<'a, str>,
        proof: &'a str,
    },
    Call(Call<'a>),
    Result {
        id: Cow<'a, str>,
        parts: Vec<Part<'a>>,
        is_error: bool,
    },
}

/// Displays as a URL in a JSON string.
#[derive(Clone, Copy, derive_more::Display)]
pub(super) enum Source<'a> {
    Url(Json<'a>),
    /// Both are escaped.
    #[display("\"data:{media_type};base64,{data}\"")]
    Base64 {
        media_type: &'a str,
        data: &'a str,
    },
}

pub(super) struct Call<'a> {
    pub(super) id: Cow<'a, str>,
    pub(super) name: ToolName<'a>,
    /// JSON: an object, or a string that should contain one.
    pub(super) arguments: Cow<'a, str>,
}

pub(super) enum ToolChoice<'a> {
    Auto,
    None,
    Required,
    Named(ToolName<'a>),
}

pub(super) enum Output<'a> {
    AnyObject,
    Schema { name: Json<'a>, description: Json<'a>, schema: Json<'a>, is_strict: bool },
}

/// Whether the client has asked for reasoning that it can send back.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Thinking {
    #[default]
    Unspecified,
    WithoutText,
    WithSummary,
}

pub(super) struct Setting<'a> {
    pub(super) key: &'a str,
    /// The client's name for it.
    pub(super) param: &'a str,
    pub(super) value: Json<'a>,
}

/// The top level of a translated request.
#[derive(Default)]
pub(crate) struct Members {
    written: Vec<(&'static str, String)>,
    /// Whether a hint for sampling was lost.
    pub(crate) is_approximate: bool,
    /// The stop sequences that the format cannot express.
    pub(crate) stops: Option<StopScanner>,
}

impl<'a> Prompt<'a> {
    pub(super) fn new(turns_key: &'static str) -> Self {
        Self { turns_key, ..Self::default() }
    }

    pub(super) fn append(&mut self, role: Role, parts: Vec<Part<'a>>) {
        self.keeps_prefix |=
            role == Role::Assistant || parts.iter().any(|part| !part.cache_control.is_null());
        match self.turns.last_mut() {
            Some(turn) if turn.role == role => turn.parts.extend(parts),
            _ if parts.is_empty() => {}
            _ => self.turns.push(Turn { role, parts }),
        }
    }

    /// Adds the text of a system or developer message.
    pub(super) fn instruct(&mut self, parts: Vec<Part<'a>>) {
        if self.keeps_prefix {
            self.append(Role::User, parts.into_iter().map(Part::into_instruction).collect());
        } else {
            self.system.extend(parts);
        }
    }

    /// Makes later instructions text of the user. Most chat templates and older models of Claude refuse them otherwise.
    pub(super) fn quote_instructions(&mut self) {
        for part in self.turns.iter_mut().flat_map(|turn| &mut turn.parts).filter(|part| part.is_instruction)
        {
            if let Content::Text(text) = &mut part.content {
                *text = format!(r"<system-reminder>\n{text}\n</system-reminder>").into();
            }
        }
    }

    /// Moves each result to the beginning of the turn after its call. Only `OpenAI`'s Responses accept anything in between.
    pub(super) fn order_results(&mut self) {
        let mut places = BTreeMap::new();
        for index in 0..self.turns.len() {
            for part in std::mem::take(&mut self.turns[index].parts) {
                let place = match &part.content {
                    Content::Call(call) => {
                        places.insert(call.id.clone(), index + 1);
                        index
                    }
                    Content::Result { id, .. } => places.remove(id).map_or(index, |place| index.min(place)),
                    _ => index,
                };
                self.turns[place].parts.push(part);
            }
        }
        for turn in &mut self.turns {
            turn.parts.sort_by_key(|part| !matches!(part.content, Content::Result { .. }));
        }
    }

    pub(super) fn setting(&self, key: &str) -> Json<'a> {
        self.settings.iter().find(|setting| setting.key == key).map_or(Json::NULL, |setting| setting.value)
    }

    /// Adds a parameter, unless it has no effect. Frameworks send many with their defaults.
    pub(super) fn set(&mut self, key: &'a str, param: &'a str, value: Json<'a>) {
        let has_no_effect = match key {
            _ if value.is_null() || value.is_empty_array() || is_default(key, value) => true,
            "model" | "store" | "metadata" | "stream_options" => true,
            // The gateway sets the limit. Only Anthropic gives 0 a meaning.
            "max_tokens" | "max_completion_tokens" | "max_output_tokens" => value.as_u64() != Some(0),
            "top_p" | "repetition_penalty" => value.as_u64() == Some(1),
            "frequency_penalty" | "presence_penalty" => value.as_u64() == Some(0),
            "background" | "safe_prompt" => value.as_bool() == Some(false),
            "modalities" => value.as_array().is_some_and(|all| all.iter().all(|each| each.text() == "text")),
            "service_tier" => matches!(value.escaped(), "auto" | "default" | "standard_only" | "on_demand"),
            "verbosity" => value.escaped() == "medium",
            _ => false,
        };
        if !has_no_effect {
            self.settings.push(Setting { key, param, value });
        }
    }

    /// Reads the `tool_choice` of either format of `OpenAI`, after the tools. Chat completions nest its details.
    pub(super) fn choose_tools(&mut self, choice: Json<'a>) -> Result<(), Param> {
        let details = |object: &Object<'a>| object.get(&object.kind()).as_object();
        let name_of = |tool: &Object<'a>| match BuiltIn::named(&tool.kind()) {
            Some(built_in) => built_in.tool_name(),
            None => ToolName::of(details(tool).as_ref().unwrap_or(tool)),
        };
        let object = choice.members();
        let mode = match &*object.kind() {
            _ if choice.is_null() => return Ok(()),
            kind if matches!(kind, "function" | "custom") || BuiltIn::named(kind).is_some() => {
                let chosen = name_of(&object);
                // A choice need not name the namespace.
                let namesakes =
                    self.tools.iter().map(|tool| &tool.name).filter(|own| own.name == chosen.name);
                let closest = namesakes.min_by_key(|own| own.namespace != chosen.namespace).cloned();
                self.tool_choice = Some(ToolChoice::Named(closest.unwrap_or(chosen)));
                return Ok(());
            }
            "allowed_tools" => {
                let allowed = details(&object).unwrap_or(object);
                let names: BTreeSet<_> = allowed.get("tools").objects().map(|tool| name_of(&tool)).collect();
                self.tools.retain(|Tool { name, .. }| {
                    [name, &ToolName::plain(&name.name), &ToolName::plain(name.namespace)]
                        .iter()
                        .any(|name| names.contains(name))
                });
                allowed.get("mode")
            }
            _ => choice,
        };
        self.tool_choice = Some(match mode.escaped() {
            "auto" => ToolChoice::Auto,
            "none" => ToolChoice::None,
            "required" | "any" => ToolChoice::Required,
            _ => return Err("tool_choice".into()),
        });
        Ok(())
    }

    /// Reads the format of the output in either format of `OpenAI`.
    pub(super) fn format_output(&mut self, param: &'static str, format: Json<'a>) -> Result<(), Param> {
        let format = format.or(r#"{"type":"text"}"#).members();
        self.output = match &*format.kind() {
            "text" => None,
            "json_object" => Some(Output::AnyObject),
            "json_schema" => {
                let format = format.get("json_schema").as_object().unwrap_or(format);
                if format.get("schema").is_null() {
                    return Err(param.into());
                }
                Some(Output::Schema {
                    name: format.get("name"),
                    description: format.get("description"),
                    schema: format.get("schema"),
                    is_strict: format.get("strict").as_bool() == Some(true),
                })
            }
            _ => return Err(param.into()),
        };
        Ok(())
    }
}

impl Role {
    pub(super) fn name(self) -> Quoted<'static> {
        Quoted(if self == Self::User { "user" } else { "assistant" })
    }
}

impl<'a> Part<'a> {
    /// Anthropic rejects text that has only white space.
    pub(super) fn text(escaped: impl Into<Cow<'a, str>>) -> Option<Self> {
        let escaped = escaped.into();
        (!is_blank(&escaped)).then(|| Content::Text(escaped).into())
    }

    /// Only Responses take files other than PDFs, so text and images become parts of their own kind.
    pub(super) fn file(source: Source<'a>, name: Json<'a>) -> Self {
        if let Source::Base64 { media_type, data } = source {
            if media_type.starts_with("image") {
                return Content::Image { source, detail: Json::NULL }.into();
            }
            if (media_type.starts_with("text")
                || ["json", "xml", "yaml"].iter().any(|end| media_type.ends_with(end)))
                && let Ok(bytes) = BASE64_STANDARD.decode(data.replace(r"\/", "/"))
                && let Ok(text) = String::from_utf8(bytes)
            {
                let text = format!(r#"<file name=\"{}\">\n{}\n</file>"#, name.escaped(), escape(&text));
                return Content::Text(text.into()).into();
            }
        }
        Content::File { source, name }.into()
    }

    /// Takes the cache breakpoint of a part, call or result in either format of `OpenAI`.
    pub(super) fn cached_like(self, part: &Object<'a>) -> Self {
        let implied = if part.get("prompt_cache_breakpoint").is_null() { "null" } else { BREAKPOINT };
        Self { cache_control: part.get("cache_control").or(implied), ..self }
    }

    pub(super) fn into_instruction(self) -> Self {
        Self { is_instruction: self.as_text().is_some(), ..self }
    }

    pub(super) fn as_text(&self) -> Option<&str> {
        if let Content::Text(text) = &self.content { Some(text) } else { None }
    }

    pub(super) fn is_attachment(&self) -> bool {
        matches!(self.content, Content::Image { .. } | Content::File { .. })
    }
}

impl<'a> From<Content<'a>> for Part<'a> {
    fn from(content: Content<'a>) -> Self {
        Self { content, cache_control: Json::NULL, is_instruction: false }
    }
}

impl<'a> Source<'a> {
    /// No separator of a data URL can be a part of an escape sequence.
    pub(super) fn of_url(url: Json<'a>) -> Option<Self> {
        match url.escaped().split_once(':')? {
            ("data", rest) => {
                let (header, data) = rest.split_once(',')?;
                Some(Self::Base64 { media_type: header.strip_suffix(";base64")?.split(';').next()?, data })
            }
            _ => Some(Self::Url(url)),
        }
    }
}

impl Call<'_> {
    /// Returns the arguments as a JSON string.
    pub(super) fn quoted_arguments(&self) -> String {
        match Json::NULL.or(&self.arguments) {
            text if text.is_string() && !is_blank(text.escaped()) => text.to_string(),
            blank if blank.is_string() || blank.is_null() => r#""{}""#.to_owned(),
            object => Quoted(object.raw()).to_string(),
        }
    }
}

impl Members {
    /// `value` must display as JSON.
    pub(super) fn add(&mut self, key: &'static str, value: impl Display) {
        self.written.push((key, value.to_string()));
    }

    /// Adds how the model selects among tools, in Chat Completions or Responses. They differ only in how a tool is `named`.
    pub(super) fn add_tool_choice(&mut self, prompt: &Prompt<'_>, named: fn(&ToolName<'_>) -> ObjectWriter) {
        match &prompt.tool_choice {
            None => {}
            Some(ToolChoice::Auto) => self.add("tool_choice", Quoted("auto")),
            Some(ToolChoice::None) => self.add("tool_choice", Quoted("none")),
            Some(ToolChoice::Required) => self.add("tool_choice", Quoted("required")),
            Some(ToolChoice::Named(name)) => self.add("tool_choice", named(name)),
        }
        if let Some(has_parallel_calls) = prompt.has_parallel_calls {
            self.add("parallel_tool_calls", has_parallel_calls);
        }
    }

    /// Adds a setting if it is among `keys`, and returns whether it is.
    pub(super) fn copy(&mut self, setting: &Setting<'_>, keys: &[&'static str]) -> bool {
        let key = keys.iter().find(|key| **key == setting.key);
        key.inspect(|key| self.add(key, setting.value)).is_some()
    }

    /// Handles a setting that the format lacks.
    pub(super) fn omit(&mut self, setting: &Setting<'_>) -> Result<(), Param> {
        if setting.key == "stop" {
            self.stops = Some(StopScanner::new(setting.value).ok_or(setting.param)?);
        } else {
            self.is_approximate |= Dispensable::named(setting.key).ok_or(setting.param)?.loss() == Loss::Hint;
        }
        Ok(())
    }

    pub(crate) fn as_object(&self) -> Object<'_> {
        Object::of(self.written.iter().map(|(key, value)| (*key, value.as_str())))
    }
}

/// Joins the text among `parts` in one JSON string.
pub(super) fn joined_text(prefix: &str, parts: &[Part<'_>]) -> String {
    let texts: Vec<_> = parts.iter().filter_map(Part::as_text).collect();
    Escaped(&[prefix, &texts.join(r"\n\n")].concat()).to_string()
}

/// Gives the cache breakpoint of a whole message to its last part.
pub(super) fn cache_like<'a>(parts: &mut [Part<'a>], message: &Object<'a>) {
    if let Some(last) = parts.last_mut() {
        last.cache_control = last.cache_control.or(message.get("cache_control").raw());
    }
}

/// Returns the id of a call. Its length is limited, because a translation can triple it.
pub(super) fn call_id(id: Json<'_>) -> Option<Cow<'_, str>> {
    Some(id.text()).filter(|id| (1..=CALL_ID_BYTES_MAX).contains(&id.len()))
}

/// Returns the members of each element of an optional array.
pub(super) fn elements<'a>(
    array: Json<'a>,
    param: &str,
) -> Result<impl Iterator<Item = Object<'a>> + use<'a>, Param> {
    Ok(array.or("[]").as_array().ok_or(param)?.into_iter().map(Json::members))
}

/// Only Messages have a flag for the result of a tool that has failed.
pub(super) const ERROR_PREFIX: &str = "Error: ";
/// What `OpenAI` accepts.
pub(super) const USER_BYTES_MAX: usize = 64;
pub(super) const NO_PARAMETERS: &str = r#"{"type":"object","properties":{}}"#;
pub(super) const BREAKPOINT: &str = r#"{"type":"ephemeral"}"#;
const CALL_ID_BYTES_MAX: usize = 4096;
