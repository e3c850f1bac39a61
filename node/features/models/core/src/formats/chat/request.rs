//! Reads and writes the requests of chat completions.

use crate::formats::prompt::{
    Call, Content, ERROR_PREFIX, Members, NO_PARAMETERS, Output, Param, Part, Prompt, Role, Source, Thinking,
    USER_BYTES_MAX, cache_like, call_id, elements, joined_text,
};
use crate::formats::seal::Origin;
use crate::formats::tool::{Tool, ToolName, text_arguments};
use crate::json::{Array, Escaped, Json, Object, ObjectWriter, Quoted};

pub(in crate::formats) fn read<'a>(fields: &'a Object<'a>) -> Result<Prompt<'a>, Param> {
    let mut prompt = Prompt::new("messages");
    for (index, message) in elements(fields.get("messages"), "messages")?.enumerate() {
        read_message(&message, &mut prompt).map_err(|key| format!("messages[{index}].{key}"))?;
    }
    for tool in elements(fields.get("tools"), "tools")? {
        let read = match tool.get("function").as_object() {
            Some(function) => Tool::of_function(&function),
            None => Tool::of_custom(&tool.get("custom").as_object().ok_or("tools")?),
        };
        prompt.tools.push(Tool { cache_control: tool.get("cache_control"), ..read });
    }
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match key {
            // The last is an extension that says where usage is reported.
            "messages" | "tools" | "usage" => {}
            "random_seed" => prompt.set("seed", key, value),
            "thinking" => read_thinking(value, &mut prompt),
            "reasoning" => read_reasoning(&value.as_object().ok_or(key)?, &mut prompt),
            "tool_choice" => prompt.choose_tools(value)?,
            "parallel_tool_calls" => prompt.has_parallel_calls = value.as_bool(),
            "response_format" => prompt.format_output("response_format", value)?,
            "reasoning_effort" => prompt.effort = Some(value.escaped()),
            _ => prompt.set(key, key, value),
        }
    }
    Ok(prompt)
}

/// Reads Anthropic's parameter, which other servers have without a budget.
fn read_thinking<'a>(value: Json<'a>, prompt: &mut Prompt<'a>) {
    let thinking = value.members();
    match &*thinking.kind() {
        "" if value.as_object().is_some() => {}
        "enabled" if thinking.get("budget_tokens").is_null() => prompt.thinking = Thinking::WithSummary,
        "disabled" => prompt.set("thinking", "thinking", Json::NULL.or(r#"{"type":"disabled"}"#)),
        _ => prompt.set("thinking", "thinking", value),
    }
}

/// Reads the parameter of `OpenRouter`.
fn read_reasoning<'a>(reasoning: &Object<'a>, prompt: &mut Prompt<'a>) {
    let effort = reasoning.get("effort");
    prompt.is_approximate |= !reasoning.get("max_tokens").is_null();
    match reasoning.get("enabled").as_bool() {
        Some(false) => prompt.effort = Some("none"),
        _ if effort.is_string() => prompt.effort = Some(effort.escaped()),
        _ if reasoning.get("exclude").as_bool() == Some(true) => prompt.thinking = Thinking::WithoutText,
        _ => prompt.thinking = Thinking::WithSummary,
    }
}

/// The error is the key that cannot be translated.
fn read_message<'a>(message: &Object<'a>, prompt: &mut Prompt<'a>) -> Result<(), &'static str> {
    let mut parts = read_parts(message.get("content").or(message.get("refusal").raw())).ok_or("content")?;
    if message.get("tool_calls").objects().next().is_none() {
        cache_like(&mut parts, message);
    }
    match &*message.get("role").text() {
        "system" | "developer" if parts.iter().any(Part::is_attachment) => return Err("content"),
        "system" | "developer" => prompt.instruct(parts),
        "user" => prompt.append(Role::User, parts),
        "assistant" if !message.get("function_call").is_null() => return Err("function_call"),
        "assistant" => {
            for call in message.get("tool_calls").or("[]").as_array().ok_or("tool_calls")? {
                let call = call.members();
                let id = call_id(call.get("id")).ok_or("tool_calls")?;
                let read = if let Some(function) = call.get("function").as_object() {
                    Call {
                        id,
                        name: ToolName::of(&function),
                        arguments: function.get("arguments").raw().into(),
                    }
                } else {
                    let custom = call.get("custom").as_object().ok_or("tool_calls")?;
                    Call { id, name: ToolName::of(&custom), arguments: text_arguments(custom.get("input")) }
                };
                parts.push(Part::from(Content::Call(read)).cached_like(&call));
            }
            cache_like(&mut parts, message);
            prompt.append(Role::Assistant, parts);
        }
        "tool" => {
            let id = call_id(message.get("tool_call_id")).ok_or("tool_call_id")?;
            let result = Part::from(Content::Result { id, parts, is_error: false });
            prompt.append(Role::User, vec![result.cached_like(message)]);
        }
        _ => return Err("role"),
    }
    Ok(())
}

fn read_parts(content: Json<'_>) -> Option<Vec<Part<'_>>> {
    if content.is_null() || content.is_string() {
        return Some(Part::text(content.escaped()).into_iter().collect());
    }
    let mut parts = Vec::new();
    for part in content.as_array()?.into_iter().map(Json::members) {
        let kind = part.kind();
        let value = part.get(&kind);
        let details = value.members();
        let read = match &*kind {
            "text" | "refusal" if value.is_string() => Part::text(value.escaped()),
            "image_url" => {
                let source = Source::of_url(details.get("url").or(value.raw()))?;
                Some(Content::Image { source, detail: details.get("detail") }.into())
            }
            "file" => {
                let source = Source::of_url(details.get("file_data"))?;
                Some(Part::file(source, details.get("filename")))
            }
            // These two are Mistral's. Only its maker can read reasoning.
            "document_url" => Some(Part::file(Source::of_url(value)?, part.get("document_name"))),
            "thinking" => None,
            _ => return None,
        };
        parts.extend(read.map(|read| read.cached_like(&part)));
    }
    Some(parts)
}

pub(in crate::formats) fn write(prompt: &Prompt<'_>) -> Result<Members, Param> {
    let mut body = Members::default();
    // Many chat templates permit only one system message, which must be the first.
    let mut messages = Vec::new();
    if !prompt.system.is_empty() {
        messages.push(message("system").with("content", joined_text("", &prompt.system)));
    }
    for turn in &prompt.turns {
        match turn.role {
            Role::User => write_user(&turn.parts, &mut messages),
            Role::Assistant => write_assistant(&turn.parts, &mut messages),
        }
        .ok_or(prompt.turns_key)?;
    }
    body.add("messages", Array(&messages));
    write_tools(prompt, &mut body);
    match prompt.output {
        None => {}
        Some(Output::AnyObject) => body.add("response_format", ObjectWriter::of_kind("json_object")),
        Some(Output::Schema { name, description, schema, is_strict }) => {
            let details =
                ObjectWriter::new().with("name", name.or(r#""output""#)).with_any("description", description);
            let details = details.with("schema", schema).with("strict", is_strict);
            body.add("response_format", ObjectWriter::of_kind("json_schema").with("json_schema", details));
        }
    }
    if let Some(effort) = prompt.effort {
        body.add("reasoning_effort", Escaped(effort));
    }
    for setting in &prompt.settings {
        let is_long_user = setting.key == "user" && setting.value.escaped().len() > USER_BYTES_MAX;
        if is_long_user || !body.copy(setting, &SETTINGS) {
            body.omit(setting)?;
        }
    }
    Ok(body)
}

/// The message of a tool can have only text, so its attachments follow in one of the user.
fn write_user(parts: &[Part<'_>], messages: &mut Vec<ObjectWriter>) -> Option<()> {
    let mut own = Vec::new();
    for part in parts {
        if let Content::Result { id, parts, is_error } = &part.content {
            let text = joined_text(if *is_error { ERROR_PREFIX } else { "" }, parts);
            messages.push(message("tool").with("tool_call_id", Quoted(id)).with("content", text));
            own.extend(parts.iter().filter(|part| part.is_attachment()));
        } else {
            own.push(part);
        }
    }
    if own.iter().any(|part| part.is_attachment()) {
        let content: Vec<_> = own.into_iter().map(write_part).collect::<Option<_>>()?;
        messages.push(message("user").with("content", Array(&content)));
    } else if !own.is_empty() {
        messages.push(message("user").with("content", joined_text("", parts)));
    }
    Some(())
}

fn write_part(part: &Part<'_>) -> Option<ObjectWriter> {
    let (kind, details) = match &part.content {
        Content::Text(text) => return Some(ObjectWriter::of_kind("text").with("text", Escaped(text))),
        Content::Image { source, detail } => {
            // Few chat servers know the highest level of Responses.
            let detail = if detail.escaped() == "original" { Json::NULL.or(r#""high""#) } else { *detail };
            ("image_url", ObjectWriter::new().with("url", source).with_any("detail", detail))
        }
        Content::File { source: source @ Source::Base64 { .. }, name } => (
            "file",
            ObjectWriter::new().with("filename", name.or(r#""document.pdf""#)).with("file_data", source),
        ),
        _ => return None,
    };
    Some(ObjectWriter::of_kind(kind).with(kind, details))
}

fn write_assistant(parts: &[Part<'_>], messages: &mut Vec<ObjectWriter>) -> Option<()> {
    let mut reasoning: Option<(&str, String)> = None;
    let mut thought_signature = None;
    let mut calls = Vec::new();
    for part in parts {
        match &part.content {
            Content::Reasoning { origin: Origin::Member(key), text, .. } => {
                reasoning.get_or_insert_with(|| (key, String::new())).1.push_str(text);
            }
            Content::Reasoning { origin: Origin::ThoughtSignature, proof, .. } => {
                thought_signature = Some(*proof);
            }
            Content::Text(_) | Content::Reasoning { .. } => {}
            Content::Call(call) => {
                let function =
                    ObjectWriter::new().with("name", &call.name).with("arguments", call.quoted_arguments());
                let mut call =
                    ObjectWriter::of_kind("function").with("id", Quoted(&call.id)).with("function", function);
                if let Some(proof) = thought_signature.take() {
                    call.add(
                        "extra_content",
                        format_args!(r#"{{"google":{{"thought_signature":"{proof}"}}}}"#),
                    );
                }
                calls.push(call);
            }
            Content::Image { .. } | Content::File { .. } | Content::Result { .. } => return None,
        }
    }
    let mut reply = message("assistant");
    if parts.iter().any(|part| part.as_text().is_some()) {
        reply.add("content", joined_text("", parts));
    } else if calls.is_empty() {
        return Some(());
    } else {
        reply.add("content", "null");
    }
    if let Some((key, text)) = reasoning {
        reply.add(key, Escaped(&text));
    }
    messages.push(if calls.is_empty() { reply } else { reply.with("tool_calls", Array(&calls)) });
    Some(())
}

fn write_tools(prompt: &Prompt<'_>, body: &mut Members) {
    if prompt.tools.is_empty() {
        return;
    }
    let tool = |tool: &Tool<'_>| {
        let function = tool.introduce(ObjectWriter::new());
        let function = function.with("parameters", tool.parameters().or(NO_PARAMETERS));
        let function = if tool.is_strict { function.with("strict", true) } else { function };
        ObjectWriter::of_kind("function").with("function", function)
    };
    body.add("tools", Array(&prompt.tools.iter().map(tool).collect::<Vec<_>>()));
    body.add_tool_choice(prompt, |name| {
        ObjectWriter::of_kind("function").with("function", ObjectWriter::new().with("name", name))
    });
}

fn message(role: &str) -> ObjectWriter {
    ObjectWriter::new().with("role", Quoted(role))
}

/// The last two are extensions of self-hosted servers.
const SETTINGS: [&str; 16] = [
    "stream",
    "temperature",
    "top_p",
    "stop",
    "seed",
    "frequency_penalty",
    "presence_penalty",
    "verbosity",
    "user",
    "safety_identifier",
    "service_tier",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "top_k",
    "chat_template_kwargs",
];
