//! Reads and writes the requests of the Responses API.

use std::collections::BTreeSet;

use super::tools::Tools;
use crate::formats::prompt::{
    Call, Content, ERROR_PREFIX, Members, NO_PARAMETERS, Output, Param, Part, Prompt, Role, Source, Thinking,
    Turn, USER_BYTES_MAX, cache_like, call_id, elements, joined_text,
};
use crate::formats::seal::Origin;
use crate::formats::tool::{BuiltIn, Tool, ToolName, text_arguments};
use crate::json::{Array, Escaped, Json, Object, ObjectWriter, Quoted, escape};

pub(in crate::formats) fn read<'a>(fields: &'a Object<'a>) -> Result<Prompt<'a>, Param> {
    let mut prompt = Prompt::new("input");
    let mut tools = Tools::default();
    tools.add(fields.get("tools"), false).ok_or("tools")?;
    prompt.system.extend(Part::text(fields.get("instructions").escaped()));
    let input = fields.get("input");
    if input.is_string() {
        prompt.append(Role::User, Part::text(input.escaped()).into_iter().collect());
    } else {
        for (index, item) in elements(input, "input")?.enumerate() {
            read_item(&item, &mut prompt, &mut tools).map_err(|key| format!("input[{index}].{key}"))?;
        }
    }
    spell_out_further_results(&mut prompt.turns);
    tools.offer(&mut prompt).ok_or("tools")?;
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match key {
            "include" if value.raw().contains("logprobs") => return Err(key.into()),
            "instructions" if !value.is_string() => return Err(key.into()),
            // The last two concern hosted tools.
            "input" | "instructions" | "tools" | "max_tool_calls" | "image" => {}
            "tool_choice" => prompt.choose_tools(value)?,
            "parallel_tool_calls" => prompt.has_parallel_calls = value.as_bool(),
            "text" => {
                let text = value.members();
                prompt.format_output("text.format", text.get("format"))?;
                prompt.set("verbosity", "text.verbosity", text.get("verbosity"));
            }
            "reasoning" => {
                let reasoning = value.members();
                // An update in the input takes precedence.
                prompt.effort = prompt.effort.or(effort_of(&reasoning));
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
fn read_item<'a>(
    item: &Object<'a>,
    prompt: &mut Prompt<'a>,
    tools: &mut Tools<'a>,
) -> Result<(), &'static str> {
    match &*item.kind() {
        "message" | "" => {
            let mut parts = read_parts(item.get("content")).ok_or("content")?;
            cache_like(&mut parts, item);
            match item.get("role").escaped() {
                "system" | "developer" if parts.iter().any(Part::is_attachment) => return Err("content"),
                "system" | "developer" => prompt.instruct(parts),
                "user" => prompt.append(Role::User, parts),
                "assistant" => prompt.append(Role::Assistant, parts),
                _ => return Err("role"),
            }
        }
        "additional_tools" => tools.add(item.get("tools"), true).ok_or("tools")?,
        "tool_search_call" if item.get("execution").escaped() != "client" => {}
        "tool_search_output" => {
            tools.add(item.get("tools"), true).ok_or("tools")?;
            if item.get("execution").escaped() == "client" {
                prompt.append(Role::User, vec![read_result(item)?]);
            }
        }
        // What it has found is in the message after it.
        "web_search_call" => prompt.is_approximate = true,
        // A result need not answer a call.
        "function_call_output" if item.get("call_id").is_null() && item.get("name").is_string() => {
            let heading = Part::text(format!("Output of {}:", item.get("name").escaped()));
            let parts = read_parts(item.get("output")).ok_or("output")?;
            prompt.append(Role::User, heading.into_iter().chain(parts).collect());
        }
        kind if let Some(tool) = kind.strip_suffix("_call") => {
            prompt.append(Role::Assistant, vec![read_call(tool, item)?]);
        }
        kind if kind.ends_with("_call_output") => prompt.append(Role::User, vec![read_result(item)?]),
        "agent_message" => {
            let [author, recipient] = ["author", "recipient"].map(|key| item.get(key).escaped());
            let heading = Part::text(format!("Message from the agent {author} to {recipient}:"));
            let parts = read_parts(item.get("content")).ok_or("content")?;
            prompt.append(Role::User, heading.into_iter().chain(parts).collect());
        }
        "current_time_reminder" => {
            let text = format!("The current time is {}.", item.get("current_time").escaped());
            prompt.append(Role::User, Part::text(text).into_iter().collect());
        }
        "configuration_update" if item.get("text").is_null() && item.get("tools").is_null() => {
            prompt.effort = effort_of(&item.get("reasoning").members()).or(prompt.effort);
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

/// A tool of Codex can report again, even turns later. The other formats have one result for a call, so the rest becomes text.
fn spell_out_further_results(turns: &mut [Turn<'_>]) {
    let mut answered = BTreeSet::new();
    for turn in turns {
        for part in std::mem::take(&mut turn.parts) {
            if let Content::Call(call) = &part.content {
                answered.remove(&call.id);
            }
            match part.content {
                Content::Result { id, parts, .. } if !answered.insert(id.clone()) => {
                    turn.parts.extend(Part::text(format!("Further output of the call {}:", escape(&id))));
                    turn.parts.extend(parts);
                }
                _ => turn.parts.push(part),
            }
        }
    }
}

fn effort_of<'a>(reasoning: &Object<'a>) -> Option<&'a str> {
    Some(reasoning.get("effort").escaped()).filter(|effort| !effort.is_empty())
}

fn read_call<'a>(tool: &str, item: &Object<'a>) -> Result<Part<'a>, &'static str> {
    let (name, arguments) = match tool {
        "function" => (ToolName::of(item), item.get("arguments").raw().into()),
        "custom_tool" => (ToolName::of(item), text_arguments(item.get("input"))),
        _ => {
            let built_in = BuiltIn::named(tool).ok_or("type")?;
            (built_in.tool_name(), item.get(built_in.member).raw().into())
        }
    };
    let id = call_id(item.get("call_id")).ok_or("call_id")?;
    Ok(Part::from(Content::Call(Call { id, name, arguments })).cached_like(item))
}

fn read_result<'a>(item: &Object<'a>) -> Result<Part<'a>, &'static str> {
    let output = item.get("output");
    let text = |escaped: String| Part::text(escaped).into_iter().collect();
    let parts = match &*item.kind() {
        "function_call_output" | "custom_tool_call_output" | "local_shell_call_output" => {
            read_parts(output).ok_or("output")?
        }
        "shell_call_output" => text(escape(output.raw())),
        "apply_patch_call_output" => text([item.get("status").escaped(), output.escaped()].join(r"\n")),
        "tool_search_output" => {
            let names: Vec<_> = item.get("tools").objects().map(|tool| tool.get("name").escaped()).collect();
            text(format!("Found and now available: [{}]", names.join(", ")))
        }
        _ => return Err("type"),
    };
    // The output of a local shell names its call in `id`.
    let id = call_id(item.get("call_id")).or_else(|| call_id(item.get("id"))).ok_or("call_id")?;
    Ok(Part::from(Content::Result { id, parts, is_error: false }).cached_like(item))
}

fn read_parts(content: Json<'_>) -> Option<Vec<Part<'_>>> {
    if content.is_null() || content.is_string() {
        return Some(Part::text(content.escaped()).into_iter().collect());
    }
    let mut parts = Vec::new();
    for part in content.as_array()?.into_iter().map(Json::members) {
        let read = match &*part.kind() {
            "input_text" | "output_text" | "text" => Part::text(part.get("text").escaped()),
            // Codex passes a model's words to another agent like this, although only OpenAI encrypts them.
            "encrypted_content" => {
                let text = part.get("encrypted_content").escaped();
                Part::text((!text.starts_with(CIPHERTEXT_START)).then_some(text)?)
            }
            "refusal" => Part::text(part.get("refusal").escaped()),
            "input_image" => {
                let source = Source::of_url(part.get("image_url"))?;
                Some(Content::Image { source, detail: part.get("detail") }.into())
            }
            "input_file" => {
                let source = Source::of_url(part.get("file_data").or(part.get("file_url").raw()))?;
                Some(Part::file(source, part.get("filename")))
            }
            _ => return None,
        };
        parts.extend(read.map(|read| read.cached_like(&part)));
    }
    Some(parts)
}

pub(in crate::formats) fn write(prompt: &Prompt<'_>) -> Result<Members, Param> {
    let mut body = Members::default();
    let mut items = Vec::new();
    if !prompt.system.is_empty() {
        let text = joined_text("", &prompt.system);
        // The input must not be empty, and JSON mode looks only there for the word "JSON".
        if prompt.turns.is_empty() || matches!(prompt.output, Some(Output::AnyObject)) {
            items.push(system_message(&text));
        } else {
            body.add("instructions", text);
        }
    }
    for turn in &prompt.turns {
        write_turn(turn, &mut items).ok_or(prompt.turns_key)?;
    }
    if matches!(prompt.output, Some(Output::AnyObject))
        && !items.iter().any(|item| item.to_string().to_ascii_lowercase().contains("json"))
    {
        items.insert(0, system_message(r#""Respond in JSON.""#));
    }
    body.add("input", Array(&items));
    write_tools(prompt, &mut body);
    let mut text = match prompt.output {
        None => ObjectWriter::new(),
        Some(Output::AnyObject) => ObjectWriter::new().with("format", ObjectWriter::of_kind("json_object")),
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

fn system_message(quoted: &str) -> ObjectWriter {
    ObjectWriter::of_kind("message").with("role", Quoted("system")).with("content", quoted)
}

/// Adjacent text and attachments become one message, and every other part and instruction an item.
fn write_turn(turn: &Turn<'_>, items: &mut Vec<ObjectWriter>) -> Option<()> {
    let is_content =
        |part: &Part<'_>| !part.is_instruction && (part.as_text().is_some() || part.is_attachment());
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
                .with("name", &call.name)
                .with("arguments", call.quoted_arguments()),
            Content::Result { id, parts, is_error } => {
                let output = write_content(if *is_error { ERROR_PREFIX } else { "" }, parts)?;
                ObjectWriter::of_kind("function_call_output")
                    .with("call_id", Quoted(id))
                    .with("output", output)
            }
            _ if turn.role == Role::User && parts.first()?.is_instruction => {
                system_message(&joined_text("", parts))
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
        let function = tool.introduce(ObjectWriter::of_kind("function"));
        function.with("parameters", tool.parameters().or(NO_PARAMETERS)).with("strict", tool.is_strict)
    };
    body.add("tools", Array(&prompt.tools.iter().map(tool).collect::<Vec<_>>()));
    body.add_tool_choice(prompt, |name| ObjectWriter::of_kind("function").with("name", name));
}

const CIPHERTEXT_START: &str = "gAAAAA";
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
