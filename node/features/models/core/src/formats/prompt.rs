//! A request without its format.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::{self, Display};

use super::seal::Origin;
use crate::json::{Escaped, Json, Object, Quoted, is_blank};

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
#[derive(Clone, Copy)]
pub(super) enum Source<'a> {
    Url(Json<'a>),
    /// Both are escaped.
    Base64 {
        media_type: &'a str,
        data: &'a str,
    },
}

pub(super) struct Call<'a> {
    pub(super) id: Cow<'a, str>,
    pub(super) name: Json<'a>,
    /// An object, or a string that should contain one.
    pub(super) arguments: Json<'a>,
    /// The index of the client's message or item.
    pub(super) position: usize,
}

pub(super) struct Tool<'a> {
    pub(super) name: Json<'a>,
    pub(super) description: Json<'a>,
    pub(super) parameters: Json<'a>,
    pub(super) is_strict: bool,
    pub(super) cache_control: Json<'a>,
}

#[derive(Clone, Copy)]
pub(super) enum ToolChoice<'a> {
    Auto,
    None,
    Required,
    Named(Json<'a>),
}

pub(super) enum Output<'a> {
    /// With the client's name for the parameter.
    AnyObject(&'static str),
    Schema {
        name: Json<'a>,
        description: Json<'a>,
        schema: Json<'a>,
        is_strict: bool,
    },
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
    members: Vec<(&'static str, String)>,
    /// Whether a hint for sampling was lost.
    pub(crate) is_approximate: bool,
}

impl<'a> Prompt<'a> {
    pub(super) fn new(turns_key: &'static str) -> Self {
        Self { turns_key, ..Self::default() }
    }

    pub(super) fn append(&mut self, role: Role, parts: Vec<Part<'a>>) {
        match self.turns.last_mut() {
            Some(turn) if turn.role == role => turn.parts.extend(parts),
            _ if parts.is_empty() => {}
            _ => self.turns.push(Turn { role, parts }),
        }
    }

    /// Adds a parameter, unless it has no effect. Frameworks send many with their defaults.
    pub(super) fn set(&mut self, key: &'a str, param: &'a str, value: Json<'a>) {
        let has_no_effect = match key {
            _ if value.is_null() => true,
            "model" | "store" | "metadata" | "stream_options" => true,
            // The gateway sets the limit. Only Anthropic gives 0 a meaning.
            "max_tokens" | "max_completion_tokens" | "max_output_tokens" => value.as_u64() != Some(0),
            "n" | "top_p" => value.as_u64() == Some(1),
            "frequency_penalty" | "presence_penalty" | "top_logprobs" => value.as_u64() == Some(0),
            "logprobs" | "background" => value.as_bool() == Some(false),
            "logit_bias" => value.as_object().is_some_and(|biases| biases.iter().next().is_none()),
            "modalities" => value.as_array().is_some_and(|all| all.iter().all(|each| each.text() == "text")),
            "service_tier" => matches!(value.escaped(), "auto" | "default" | "standard_only"),
            "verbosity" => value.escaped() == "medium",
            "stop" | "mcp_servers" => value.as_array().is_some_and(|all| all.is_empty()),
            _ => false,
        };
        if !has_no_effect {
            self.settings.push(Setting { key, param, value });
        }
    }

    /// Reads the `tool_choice` of either format of `OpenAI`, after the tools. Chat completions nest its details.
    pub(super) fn choose_tools(&mut self, choice: Json<'a>) -> Result<(), Param> {
        let details = |object: &Object<'a>| object.get(&object.kind()).as_object();
        let name_of = |tool: &Object<'a>| details(tool).map_or(tool.get("name"), |nested| nested.get("name"));
        let object = choice.members();
        let mode = match &*object.kind() {
            _ if choice.is_null() => return Ok(()),
            "function" => {
                self.tool_choice = Some(ToolChoice::Named(name_of(&object)));
                return Ok(());
            }
            "allowed_tools" => {
                let allowed = details(&object).unwrap_or(object);
                let names: BTreeSet<_> =
                    allowed.get("tools").objects().map(|tool| name_of(&tool).text()).collect();
                self.tools.retain(|tool| names.contains(&tool.name.text()));
                allowed.get("mode")
            }
            _ => choice,
        };
        self.tool_choice = Some(match mode.escaped() {
            "auto" => ToolChoice::Auto,
            "none" => ToolChoice::None,
            "required" => ToolChoice::Required,
            _ => return Err("tool_choice".into()),
        });
        Ok(())
    }

    /// Reads the format of the output in either format of `OpenAI`.
    pub(super) fn format_output(&mut self, param: &'static str, format: Json<'a>) -> Result<(), Param> {
        let format = format.or(r#"{"type":"text"}"#).members();
        self.output = match &*format.kind() {
            "text" => None,
            "json_object" => Some(Output::AnyObject(param)),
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

    pub(super) fn as_text(&self) -> Option<&str> {
        if let Content::Text(text) = &self.content { Some(text) } else { None }
    }

    pub(super) fn is_attachment(&self) -> bool {
        matches!(self.content, Content::Image { .. } | Content::File { .. })
    }
}

impl<'a> From<Content<'a>> for Part<'a> {
    fn from(content: Content<'a>) -> Self {
        Self { content, cache_control: Json::NULL }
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

impl Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Url(url) => url.fmt(f),
            Self::Base64 { media_type, data } => write!(f, "\"data:{media_type};base64,{data}\""),
        }
    }
}

impl Call<'_> {
    /// Returns the arguments as a JSON string.
    pub(super) fn quoted_arguments(&self) -> String {
        match self.arguments {
            text if text.is_string() && !is_blank(text.escaped()) => text.to_string(),
            blank if blank.is_string() || blank.is_null() => r#""{}""#.to_owned(),
            object => Quoted(object.raw()).to_string(),
        }
    }
}

impl<'a> Tool<'a> {
    /// Reads a function in either format of `OpenAI`.
    pub(super) fn of_function(function: &Object<'a>) -> Self {
        Self {
            name: function.get("name"),
            description: function.get("description"),
            parameters: function.get("parameters"),
            is_strict: function.get("strict").as_bool() == Some(true),
            cache_control: Json::NULL,
        }
    }
}

impl Members {
    /// `value` must display as JSON.
    pub(super) fn add(&mut self, key: &'static str, value: impl Display) {
        self.members.push((key, value.to_string()));
    }

    /// Adds a setting if it is among `keys`, and returns whether it is.
    pub(super) fn copy(&mut self, setting: &Setting<'_>, keys: &[&'static str]) -> bool {
        let key = keys.iter().find(|key| **key == setting.key);
        key.inspect(|key| self.add(key, setting.value)).is_some()
    }

    /// Handles a setting that the format lacks.
    pub(super) fn omit(&mut self, setting: &Setting<'_>) -> Result<(), Param> {
        match setting.key {
            "seed" | "frequency_penalty" | "presence_penalty" | "top_k" => self.is_approximate = true,
            // These concern the price, the provider's records or the length of the answer.
            "cache_control"
            | "prompt_cache_key"
            | "prompt_cache_options"
            | "prompt_cache_retention"
            | "safety_identifier"
            | "user"
            | "service_tier"
            | "speed"
            | "verbosity" => {}
            _ => return Err(setting.param.into()),
        }
        Ok(())
    }

    pub(crate) fn as_object(&self) -> Object<'_> {
        Object::of(self.members.iter().map(|(key, value)| (*key, value.as_str())))
    }
}

/// Joins the text among `parts` in one JSON string.
pub(super) fn joined_text(prefix: &str, parts: &[Part<'_>]) -> String {
    let texts: Vec<_> = parts.iter().filter_map(Part::as_text).collect();
    Escaped(&[prefix, &texts.join(r"\n\n")].concat()).to_string()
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
const CALL_ID_BYTES_MAX: usize = 4096;
