//! Reads and writes the requests of the Responses API.

use crate::formats::prompt::{
    Call, Content, ERROR_PREFIX, Members, NO_PARAMETERS, Output, Param, Part, Prompt, Role, Source, Thinking,
    Tool, ToolChoice, Turn, USER_BYTES_MAX, call_id, elements, joined_text,
};
use crate::formats::seal::Origin;
use crate::json::{Array, Escaped, Json, Object, ObjectWriter, Quoted};

pub(in crate::formats) fn read<'a>(fields: &'a Object<'a>) -> Result<Prompt<'a>, Param> {
    let mut prompt = Prompt::new("input");
    prompt.system.extend(Part::text(fields.get("instructions").escaped()));
    let input = fields.get("input");
    if input.is_string() {
        prompt.append(Role::User, Part::text(input.escaped()).into_iter().collect());
    } else {
        for (index, item) in elements(input, "input")?.enumerate() {
            read_item(&item, index, &mut prompt).map_err(|key| format!("input[{index}].{key}"))?;
        }
    }
    for tool in elements(fields.get("tools"), "tools")? {
        if tool.kind() != "function" {
            return Err("tools".into());
        }
        prompt.tools.push(Tool::of_function(&tool));
    }
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match key {
            "include" if value.raw().contains("logprobs") => return Err(key.into()),
            "instructions" if !value.is_string() => return Err(key.into()),
            // The others concern hosted tools and telemetry, or only save tokens.
            "input" | "instructions" | "tools" | "include" | "max_tool_calls" | "client_metadata"
            | "truncation" | "context_management" | "image" => {}
            "tool_choice" => prompt.choose_tools(value)?,
            "parallel_tool_calls" => prompt.has_parallel_calls = value.as_bool(),
            "text" => {
                let text = value.members();
                prompt.format_output("text.format", text.get("format"))?;
                prompt.set("verbosity", "text.verbosity", text.get("verbosity"));
            }
            "reasoning" => {
                let reasoning = value.members();
                prompt.effort = Some(reasoning.get("effort").escaped()).filter(|effort| !effort.is_empty());
                let has_summary =
                    reasoning.get("summary").is_string() || reasoning.get("generate_summary").is_string();
                prompt.thinking = match prompt.effort {
                    Some("none") => Thinking::Unspecified,
                    _ if has_summary => Thinking::WithSummary,
                    Some(_) => Thinking::WithoutText,
                    None => Thinking::Unspecified,
                };
            }
            _ => prompt.set(key, key, value),
        }
    }
    Ok(prompt)
}

/// The error is the key that cannot be translated.
fn read_item<'a>(item: &Object<'a>, position: usize, prompt: &mut Prompt<'a>) -> Result<(), &'static str> {
    match &*item.kind() {
        "message" | "" => {
            let parts = read_parts(item.get("content")).ok_or("content")?;
            match item.get("role").escaped() {
                "system" | "developer" if parts.iter().any(Part::is_attachment) => return Err("content"),
                "system" | "developer" => prompt.system.extend(parts),
                "user" => prompt.append(Role::User, parts),
                "assistant" => prompt.append(Role::Assistant, parts),
                _ => return Err("role"),
            }
        }
        "function_call" => {
            let id = call_id(item.get("call_id")).ok_or("call_id")?;
            let call = Call { id, name: item.get("name"), arguments: item.get("arguments"), position };
            prompt.append(Role::Assistant, vec![Content::Call(call).into()]);
        }
        "function_call_output" => {
            let id = call_id(item.get("call_id")).ok_or("call_id")?;
            let parts = read_parts(item.get("output")).ok_or("output")?;
            prompt.append(Role::User, vec![Content::Result { id, parts, is_error: false }.into()]);
        }
        // Only its maker can read reasoning without a seal.
        "reasoning" => {
            if let Some((origin, proof)) = Origin::unseal(item.get("encrypted_content")) {
                let text: String =
                    item.get("summary").objects().map(|part| part.get("text").escaped()).collect();
                prompt.append(
                    Role::Assistant,
                    vec![Content::Reasoning { origin, text: text.into(), proof }.into()],
                );
            }
        }
        _ => return Err("type"),
    }
    Ok(())
}

fn read_parts(content: Json<'_>) -> Option<Vec<Part<'_>>> {
    if content.is_null() || content.is_string() {
        return Some(Part::text(content.escaped()).into_iter().collect());
    }
    let mut parts = Vec::new();
    for part in content.as_array()?.into_iter().map(Json::members) {
        let read = match &*part.kind() {
            "input_text" | "output_text" | "text" => Part::text(part.get("text").escaped()),
            "refusal" => Part::text(part.get("refusal").escaped()),
            "input_image" => {
                let source = Source::of_url(part.get("image_url"))?;
                Some(Content::Image { source, detail: part.get("detail") }.into())
            }
            "input_file" => {
                let source = Source::of_url(part.get("file_data").or(part.get("file_url").raw()))?;
                Some(Content::File { source, name: part.get("filename") }.into())
            }
            _ => return None,
        };
        parts.extend(read.map(|read| Part { cache_control: part.get("cache_control"), ..read }));
    }
    Some(parts)
}

pub(in crate::formats) fn write(prompt: &Prompt<'_>) -> Result<Members, Param> {
    let mut body = Members::default();
    if !prompt.system.is_empty() {
        body.add("instructions", joined_text("", &prompt.system));
    }
    let mut items = Vec::new();
    for turn in &prompt.turns {
        write_turn(turn, &mut items).ok_or(prompt.turns_key)?;
    }
    body.add("input", Array(&items));
    write_tools(prompt, &mut body);
    let mut text = match prompt.output {
        None => ObjectWriter::new(),
        Some(Output::AnyObject(_)) => {
            ObjectWriter::new().with("format", ObjectWriter::of_kind("json_object"))
        }
        Some(Output::Schema { name, description, schema, is_strict }) => {
            let format = ObjectWriter::of_kind("json_schema").with("name", name.or(r#""output""#));
            let format =
                format.with_any("description", description).with("schema", schema).with("strict", is_strict);
            ObjectWriter::new().with("format", format)
        }
    };
    for setting in &prompt.settings {
        let is_long_user = setting.key == "user" && setting.value.escaped().len() > USER_BYTES_MAX;
        if setting.key == "verbosity" {
            text.add("verbosity", setting.value);
        } else if is_long_user || !body.copy(setting, &SETTINGS) {
            body.omit(setting)?;
        }
    }
    let mut reasoning = ObjectWriter::new();
    if let Some(effort) = prompt.effort {
        reasoning.add("effort", Escaped(effort));
    }
    if prompt.thinking == Thinking::WithSummary {
        reasoning.add("summary", Quoted("auto"));
    }
    if prompt.thinking != Thinking::Unspecified {
        body.add("include", r#"["reasoning.encrypted_content"]"#);
    }
    for (key, object) in [("text", text), ("reasoning", reasoning)] {
        if !object.is_empty() {
            body.add(key, object);
        }
    }
    Ok(body)
}

/// Adjacent text and attachments become one message, and every other part an item.
fn write_turn(turn: &Turn<'_>, items: &mut Vec<ObjectWriter>) -> Option<()> {
    let is_content = |part: &Part<'_>| part.as_text().is_some() || part.is_attachment();
    for parts in turn.parts.chunk_by(|left, right| is_content(left) && is_content(right)) {
        let message = || ObjectWriter::of_kind("message").with("role", turn.role.name());
        items.push(match &parts.first()?.content {
            Content::Reasoning { origin: Origin::ReasoningItem, text, proof } if !proof.is_empty() => {
                let summary = (!text.is_empty())
                    .then(|| ObjectWriter::of_kind("summary_text").with("text", Escaped(text)));
                let item = ObjectWriter::of_kind("reasoning").with("summary", Array(summary.as_slice()));
                item.with("encrypted_content", Escaped(proof))
            }
            Content::Reasoning { .. } => continue,
            Content::Call(call) => ObjectWriter::of_kind("function_call")
                .with("call_id", Quoted(&call.id))
                .with("name", call.name)
                .with("arguments", call.quoted_arguments()),
            Content::Result { id, parts, is_error } => {
                let output = write_content(if *is_error { ERROR_PREFIX } else { "" }, parts)?;
                ObjectWriter::of_kind("function_call_output")
                    .with("call_id", Quoted(id))
                    .with("output", output)
            }
            _ if turn.role == Role::Assistant && parts.iter().any(Part::is_attachment) => return None,
            _ => message().with("content", write_content("", parts)?),
        });
    }
    Some(())
}

/// Returns a string if there is only text, because all servers accept that for any role.
fn write_content(prefix: &str, parts: &[Part<'_>]) -> Option<String> {
    if !parts.iter().any(Part::is_attachment) {
        return Some(joined_text(prefix, parts));
    }
    let prefix = Part::text(prefix);
    let write_part = |part: &Part<'_>| match &part.content {
        Content::Text(text) => Some(ObjectWriter::of_kind("input_text").with("text", Escaped(text))),
        Content::Image { source, detail } => Some(
            ObjectWriter::of_kind("input_image")
                .with("image_url", source)
                .with("detail", detail.or(r#""auto""#)),
        ),
        Content::File { source: Source::Url(url), .. } => {
            Some(ObjectWriter::of_kind("input_file").with("file_url", url))
        }
        Content::File { source, name } => {
            let file = ObjectWriter::of_kind("input_file").with("filename", name.or(r#""document.pdf""#));
            Some(file.with("file_data", source))
        }
        _ => None,
    };
    let written: Vec<_> = prefix.iter().chain(parts).map(write_part).collect::<Option<_>>()?;
    Some(Array(&written).to_string())
}

fn write_tools(prompt: &Prompt<'_>, body: &mut Members) {
    if prompt.tools.is_empty() {
        return;
    }
    // Only in this format, functions are strict by default.
    let tool = |tool: &Tool<'_>| {
        let function = ObjectWriter::of_kind("function")
            .with("name", tool.name)
            .with_any("description", tool.description);
        function.with("parameters", tool.parameters.or(NO_PARAMETERS)).with("strict", tool.is_strict)
    };
    body.add("tools", Array(&prompt.tools.iter().map(tool).collect::<Vec<_>>()));
    match prompt.tool_choice {
        None => {}
        Some(ToolChoice::Auto) => body.add("tool_choice", Quoted("auto")),
        Some(ToolChoice::None) => body.add("tool_choice", Quoted("none")),
        Some(ToolChoice::Required) => body.add("tool_choice", Quoted("required")),
        Some(ToolChoice::Named(name)) => {
            body.add("tool_choice", ObjectWriter::of_kind("function").with("name", name));
        }
    }
    if let Some(has_parallel_calls) = prompt.has_parallel_calls {
        body.add("parallel_tool_calls", has_parallel_calls);
    }
}

const SETTINGS: [&str; 10] = [
    "stream",
    "temperature",
    "top_p",
    "user",
    "safety_identifier",
    "service_tier",
    "prompt_cache_key",
    "prompt_cache_options",
    "prompt_cache_retention",
    "chat_template_kwargs",
];
