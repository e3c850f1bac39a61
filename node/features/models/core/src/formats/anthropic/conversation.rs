//! Translates the messages of a chat completion to Anthropic's format.

use std::fmt::Write;

use crate::error::ApiError;
use crate::json::{Array, ELEMENTS_MAX, Json, Object, ObjectWriter, Quoted};

/// The system prompt, and turns whose roles alternate.
#[derive(Default)]
pub(super) struct Conversation {
    system: Vec<ObjectWriter>,
    turns: Vec<Turn>,
}

struct Turn {
    role: &'static str,
    blocks: Vec<ObjectWriter>,
}

impl Conversation {
    pub(super) fn read(messages: Json<'_>) -> Result<Self, ApiError> {
        let mut conversation = Self::default();
        for (index, message) in elements(messages, "messages")?.enumerate() {
            conversation.add(&message).map_err(|key| untranslatable(&format!("messages[{index}].{key}")))?;
        }
        if conversation.turns.is_empty() {
            return Err(ApiError::invalid("messages", "needs a message of the user that is not empty"));
        }
        Ok(conversation)
    }

    pub(super) fn into_body(self) -> ObjectWriter {
        let message = |turn: Turn| {
            ObjectWriter::new().with("role", Quoted(turn.role)).with("content", Array(&turn.blocks))
        };
        let messages: Vec<_> = self.turns.into_iter().map(message).collect();
        let body = ObjectWriter::new().with("messages", Array(&messages));
        if self.system.is_empty() { body } else { body.with("system", Array(&self.system)) }
    }

    /// The error is the key that cannot be translated.
    fn add(&mut self, message: &Object<'_>) -> Result<(), &'static str> {
        let mut blocks = blocks(message.get("content").or(message.get("refusal").raw())).ok_or("content")?;
        match &*message.get("role").text() {
            "system" | "developer" => self.system.extend(blocks),
            "user" => self.append("user", blocks),
            "assistant" if !message.get("function_call").is_null() => return Err("function_call"),
            "assistant" => {
                for call in message.get("tool_calls").or("[]").as_array().ok_or("tool_calls")? {
                    blocks.push(tool_use(&call.members()).ok_or("tool_calls")?);
                }
                self.append("assistant", blocks);
            }
            "tool" => {
                let id = tool_id(message.get("tool_call_id")).ok_or("tool_call_id")?;
                let mut result = ObjectWriter::of_kind("tool_result").with("tool_use_id", Quoted(&id));
                if !blocks.is_empty() {
                    result.add("content", Array(&blocks));
                }
                self.append("user", vec![result]);
            }
            _ => return Err("role"),
        }
        Ok(())
    }

    fn append(&mut self, role: &'static str, blocks: Vec<ObjectWriter>) {
        match self.turns.last_mut() {
            Some(turn) if turn.role == role => turn.blocks.extend(blocks),
            _ if blocks.is_empty() => {}
            _ => self.turns.push(Turn { role, blocks }),
        }
    }
}

fn blocks(content: Json<'_>) -> Option<Vec<ObjectWriter>> {
    if content.is_null() || content.is_string() {
        return Some(text_block(content).into_iter().collect());
    }
    let mut blocks = Vec::new();
    for part in content.as_array()?.into_iter().map(Json::members) {
        let kind = part.kind();
        let value = part.get(&kind);
        let block = match &*kind {
            "text" | "refusal" if value.is_string() => text_block(value),
            "image_url" => Some(attachment("image", value.members().get("url").or(value.raw()))?),
            "file" => Some(attachment("document", value.members().get("file_data"))?),
            _ => return None,
        };
        blocks.extend(block.map(|block| block.copying("cache_control", &part)));
    }
    Some(blocks)
}

/// Anthropic rejects blocks that have only white space.
fn text_block(text: Json<'_>) -> Option<ObjectWriter> {
    (!text.text().trim().is_empty()).then(|| ObjectWriter::of_kind("text").with("text", text))
}

fn attachment(kind: &str, url: Json<'_>) -> Option<ObjectWriter> {
    let source = match url.text().split_once(':')? {
        ("data", rest) => {
            let (header, data) = rest.split_once(',')?;
            let media_type = header.strip_suffix(";base64")?.split(';').next()?;
            ObjectWriter::of_kind("base64").with("media_type", Quoted(media_type)).with("data", Quoted(data))
        }
        _ => ObjectWriter::of_kind("url").with("url", url),
    };
    Some(ObjectWriter::of_kind(kind).with("source", source))
}

fn tool_use(call: &Object<'_>) -> Option<ObjectWriter> {
    let function = call.get("function").as_object()?;
    let arguments = Some(function.get("arguments").or(r#""""#)).filter(|value| value.is_string())?.text();
    let input = Json::parse(if arguments.trim().is_empty() { "{}" } else { &arguments })?;
    let block = ObjectWriter::of_kind("tool_use").with("id", Quoted(&tool_id(call.get("id"))?));
    input.raw().starts_with('{').then(|| block.copying("name", &function).with("input", input))
}

/// After a failover, a conversation has ids of other providers, with characters that Anthropic rejects.
fn tool_id(id: Json<'_>) -> Option<String> {
    let mut translated = String::new();
    for byte in id.text().bytes() {
        if byte.is_ascii_alphanumeric() || b"_-".contains(&byte) {
            translated.push(byte.into());
        } else {
            let _ = write!(translated, "_{byte:02x}");
        }
    }
    (1..=TOOL_ID_BYTES_MAX).contains(&translated.len()).then_some(translated)
}

/// Returns the objects of the optional array `param`.
pub(super) fn elements<'a>(
    array: Json<'a>,
    param: &str,
) -> Result<impl Iterator<Item = Object<'a>>, ApiError> {
    match array.or("[]").as_array() {
        Some(elements) => Ok(elements.into_iter().map(Json::members)),
        None => Err(ApiError::invalid(param, &format!("must be an array of at most {ELEMENTS_MAX} objects"))),
    }
}

pub(super) fn untranslatable(param: &str) -> ApiError {
    ApiError::unsupported(
        param,
        "cannot be expressed in Anthropic's format, which this model uses; change or remove it",
    )
}

const TOOL_ID_BYTES_MAX: usize = 4096;
