//! Translates the parameters of a chat completion to Anthropic's format.

use super::conversation::{Conversation, elements, untranslatable};
use crate::error::ApiError;
use crate::json::{Array, Json, Object, ObjectWriter};

/// Returns the request without `model` and `max_tokens`, or names a parameter that it cannot express.
pub(crate) fn to_messages(fields: &Object<'_>) -> Result<ObjectWriter, ApiError> {
    let mut body = Conversation::read(fields.get("messages"))?.into_body();
    let mut output_config = ObjectWriter::new();
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match key {
            "stream" | "top_k" | "cache_control" => body.add(key, value),
            _ if has_no_effect(key, value) => {}
            "temperature" | "top_p" if value.as_f64().is_some_and(|value| value <= 1.0) => {
                body.add(key, value);
            }
            "stop" if has_blank_sequence(value) => return Err(untranslatable(key)),
            "stop" if value.is_string() => body.add("stop_sequences", format_args!("[{value}]")),
            "stop" => body.add("stop_sequences", value),
            "reasoning_effort" if matches!(&*value.text(), "low" | "medium" | "high") => {
                output_config.add("effort", value);
            }
            "response_format" => {
                let format = value.members();
                let schema = format.get("json_schema").members().get("schema");
                if format.kind() != "json_schema" || schema.is_null() {
                    return Err(untranslatable(key));
                }
                output_config.add("format", ObjectWriter::of_kind("json_schema").with("schema", schema));
            }
            "model"
            | "messages"
            | "max_tokens"
            | "max_completion_tokens"
            | "tools"
            | "tool_choice"
            | "parallel_tool_calls"
            | "user"
            | "safety_identifier" => {}
            _ => return Err(untranslatable(key)),
        }
    }
    if !output_config.is_empty() {
        body.add("output_config", output_config);
    }
    let user = fields.get("safety_identifier").or(fields.get("user").raw());
    // Anthropic rejects email addresses and long ids.
    if (1..=USER_ID_BYTES_MAX).contains(&user.escaped().len()) && !user.text().contains('@') {
        body.add("metadata", ObjectWriter::new().with("user_id", user));
    }
    let tools =
        elements(fields.get("tools"), "tools")?.map(|each| tool(&each)).collect::<Result<Vec<_>, _>>()?;
    if !tools.is_empty() {
        body.add("tools", Array(&tools));
        body.add("tool_choice", tool_choice(fields)?);
    }
    Ok(body)
}

/// Frameworks send many parameters with their defaults.
fn has_no_effect(key: &str, value: Json<'_>) -> bool {
    match key {
        "store" | "metadata" | "stream_options" | "prompt_cache_key" => true,
        "n" | "top_p" => value.as_u64() == Some(1),
        "frequency_penalty" | "presence_penalty" | "top_logprobs" => value.as_u64() == Some(0),
        "logprobs" => value.as_bool() == Some(false),
        "logit_bias" => value.as_object().is_some_and(|biases| biases.iter().next().is_none()),
        "modalities" => value.as_array().is_some_and(|all| all.iter().all(|each| each.text() == "text")),
        "service_tier" => matches!(&*value.text(), "auto" | "default"),
        "reasoning_effort" => value.text() == "none",
        "response_format" => value.members().kind() == "text",
        _ => false,
    }
}

/// Anthropic rejects stop sequences that have only white space.
fn has_blank_sequence(stop: Json<'_>) -> bool {
    stop.as_array().unwrap_or_else(|| vec![stop]).iter().any(|sequence| sequence.text().trim().is_empty())
}

fn tool(tool: &Object<'_>) -> Result<ObjectWriter, ApiError> {
    let function = tool.get("function").as_object().ok_or_else(|| untranslatable("tools"))?;
    let parameters =
        function.get("parameters").or("{}").as_object().ok_or_else(|| untranslatable("tools"))?;
    let schema = parameters.without(&["type"]).with("type", parameters.get("type").or(r#""object""#));
    let mut translated = ObjectWriter::new().copying("name", &function).copying("description", &function);
    if function.get("strict").as_bool() == Some(true) {
        translated.add("strict", true);
    }
    Ok(translated.with("input_schema", schema).copying("cache_control", tool))
}

fn tool_choice(fields: &Object<'_>) -> Result<ObjectWriter, ApiError> {
    let choice = fields.get("tool_choice").or(r#""auto""#);
    let mut translated = match (&*choice.text(), choice.members().get("function").as_object()) {
        ("none", _) => return Ok(ObjectWriter::of_kind("none")),
        ("auto", _) => ObjectWriter::of_kind("auto"),
        ("required", _) => ObjectWriter::of_kind("any"),
        (_, Some(function)) => ObjectWriter::of_kind("tool").copying("name", &function),
        _ => return Err(untranslatable("tool_choice")),
    };
    if fields.get("parallel_tool_calls").as_bool() == Some(false) {
        translated.add("disable_parallel_tool_use", true);
    }
    Ok(translated)
}

const USER_ID_BYTES_MAX: usize = 256;
