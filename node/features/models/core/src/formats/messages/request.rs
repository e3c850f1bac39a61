//! Reads and writes the requests of Messages.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::call_id::{for_provider, of_client};
use crate::formats::prompt::{
    Call, Content, Members, Output, Param, Part, Prompt, Role, Setting, Source, Thinking, ToolChoice,
    call_id, elements,
};
use crate::formats::prompt_cache::ATTRIBUTION;
use crate::formats::schema;
use crate::formats::seal::Origin;
use crate::formats::tool::{Tool, ToolName};
use crate::json::{Array, Escaped, Json, Object, ObjectWriter, Quoted, is_blank};

pub(in crate::formats) fn read<'a>(fields: &'a Object<'a>) -> Result<Prompt<'a>, Param> {
    let mut reader = Reader { prompt: Prompt::new("messages"), offered: BTreeMap::new(), added: Vec::new() };
    let mut system = reader.parts(fields.get("system"), NESTING_MAX).ok_or("system")?;
    // Claude Code's note for Anthropic would only defeat the cache of another provider.
    system.retain(|part| !part.as_text().is_some_and(|text| text.starts_with(ATTRIBUTION)));
    if system.iter().any(|part| part.as_text().is_none()) {
        return Err("system".into());
    }
    reader.prompt.system = system;
    let messages: Vec<_> = elements(fields.get("messages"), "messages")?.collect();
    let last_of_user = messages.iter().rposition(|message| message.get("role").escaped() == "user");
    for (index, message) in messages.iter().enumerate() {
        let is_cleared =
            message.get("clear_at").escaped() == "next_user_message" && Some(index) < last_of_user;
        if !is_cleared {
            reader.message(message).map_err(|key| format!("messages[{index}].{key}"))?;
        }
    }
    let Reader { mut prompt, offered, added } = reader;
    let tools: Vec<_> = elements(fields.get("tools"), "tools")?.chain(added).collect();
    prompt.tools = read_tools(&tools, &offered).ok_or("tools")?;
    read_reasoning(fields, &mut prompt);
    for (key, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
        match key {
            "system" | "messages" | "tools" | "thinking" => {}
            "tool_choice" => read_tool_choice(&value.members(), &mut prompt)?,
            "output_config" => read_output(value.members().get("format"), &mut prompt).ok_or(key)?,
            "output_format" => read_output(value, &mut prompt).ok_or(key)?,
            "stop_sequences" => prompt.set("stop", key, value),
            "metadata" => prompt.set("user", key, value.members().get("user_id")),
            _ => prompt.set(key, key, value),
        }
    }
    Ok(prompt)
}

/// Fails for a tool that Anthropic runs, or whose schema it alone knows.
fn read_tools<'a>(tools: &[Object<'a>], offered: &BTreeMap<&str, bool>) -> Option<Vec<Tool<'a>>> {
    // A model that is offered all tools need not search for them.
    let is_search = |tool: &Object<'_>| tool.kind().starts_with(TOOL_SEARCH);
    let offers_all = tools.iter().any(is_search);
    let mut predefined = PREDEFINED_TOOLS.map(Some);
    let mut read = Vec::new();
    for tool in tools.iter().filter(|tool| !is_search(tool)) {
        let name = tool.get("name").escaped();
        let function = if matches!(&*tool.kind(), "" | "custom") {
            let schema = tool.get("input_schema");
            let function = Tool::of_function(tool);
            Tool {
                parameters: schema.raw().into(),
                is_strict: function.is_strict && schema::is_closed(schema),
                ..function
            }
        } else {
            // Each can appear once.
            Tool::predefined(predefined.iter_mut().find(|known| **known == Some(name))?.take()?)?
        };
        let is_deferred = tool.get("defer_loading").as_bool() == Some(true);
        if offered.get(name).copied().unwrap_or(offers_all || !is_deferred) {
            read.push(function);
        }
    }
    Some(read)
}

struct Reader<'a> {
    prompt: Prompt<'a>,
    /// The tools that the conversation has loaded or removed, by their escaped names.
    offered: BTreeMap<&'a str, bool>,
    /// The tools that it defines.
    added: Vec<Object<'a>>,
}

impl<'a> Reader<'a> {
    /// The error is the key that cannot be translated.
    fn message(&mut self, message: &Object<'a>) -> Result<(), &'static str> {
        let parts = self.parts(message.get("content"), NESTING_MAX).ok_or("content")?;
        match message.get("role").escaped() {
            "system" if self.prompt.turns.is_empty() => self.prompt.system.extend(parts),
            "system" => {
                self.prompt.append(Role::User, parts.into_iter().map(Part::into_instruction).collect());
            }
            "user" => self.prompt.append(Role::User, parts),
            "assistant" => self.prompt.append(Role::Assistant, parts),
            _ => return Err("role"),
        }
        Ok(())
    }

    fn parts(&mut self, content: Json<'a>, nesting_left: usize) -> Option<Vec<Part<'a>>> {
        if content.is_null() || content.is_string() {
            return Some(Part::text(content.escaped()).into_iter().collect());
        }
        let nesting_left = nesting_left.checked_sub(1)?;
        let mut parts = Vec::new();
        for block in content.as_array()?.into_iter().map(Json::members) {
            let source = block.get("source").members();
            match &*block.kind() {
                "text" => parts.extend(Part::text(block.get("text").escaped())),
                "image" => {
                    parts.push(Content::Image { source: read_source(&source)?, detail: Json::NULL }.into());
                }
                "document" if matches!(&*source.kind(), "base64" | "url") => {
                    parts.extend(Part::text(block.get("context").escaped()));
                    parts.push(Content::File { source: read_source(&source)?, name: Json::NULL }.into());
                }
                "document" | "search_result" => {
                    let captions =
                        [block.get("title"), block.get("context"), block.get("source"), source.get("data")];
                    parts.extend(captions.into_iter().filter_map(|text| Part::text(text.escaped())));
                    let content = block.get("content").or(source.get("content").raw());
                    parts.extend(self.parts(content, nesting_left)?);
                }
                "mid_conv_system" => {
                    let instructions = self.parts(block.get("content"), nesting_left)?;
                    parts.extend(instructions.into_iter().map(Part::into_instruction));
                }
                // Only its maker can read reasoning without a seal.
                "thinking" | "redacted_thinking" => {
                    let seal = Origin::unseal(block.get("signature").or(block.get("data").raw()));
                    let text = block.get("thinking").escaped().into();
                    parts.extend(
                        seal.map(|(origin, proof)| Part::from(Content::Reasoning { origin, text, proof })),
                    );
                }
                "tool_use" => {
                    let id = of_client(call_id(block.get("id"))?);
                    let call =
                        Call { id, name: ToolName::of(&block), arguments: block.get("input").raw().into() };
                    parts.push(Content::Call(call).into());
                }
                "tool_result" => {
                    let id = of_client(call_id(block.get("tool_use_id"))?);
                    let is_error = block.get("is_error").as_bool() == Some(true);
                    let output = self.parts(block.get("content"), nesting_left)?;
                    parts.push(Content::Result { id, parts: output, is_error }.into());
                }
                "server_tool_use" if block.get("name").escaped().starts_with(TOOL_SEARCH) => {}
                "tool_search_tool_result" => {}
                "tool_reference" => {
                    let name = block.get("tool_name").escaped();
                    self.offered.insert(name, true);
                    parts.extend(Part::text(format!("The tool {name} is now available.")));
                }
                kind @ ("tool_addition" | "tool_removal") => {
                    self.change_tool(&block.get("tool").members(), kind == "tool_addition")?;
                }
                _ => return None,
            }
        }
        Some(parts)
    }

    fn change_tool(&mut self, tool: &Object<'a>, is_offered: bool) -> Option<()> {
        let name = match &*tool.kind() {
            "tool_reference" => tool.get("name"),
            "tool_definition" => {
                let definition = tool.get("definition").as_object()?;
                let name = definition.get("name");
                self.added.push(definition);
                name
            }
            _ => return None,
        };
        self.offered.insert(name.escaped(), is_offered);
        Some(())
    }
}

fn read_source<'a>(source: &Object<'a>) -> Option<Source<'a>> {
    match &*source.kind() {
        "base64" => Some(Source::Base64 {
            media_type: source.get("media_type").escaped(),
            data: source.get("data").escaped(),
        }),
        "url" => Source::of_url(source.get("url")),
        _ => None,
    }
}

fn read_reasoning(fields: &Object<'_>, prompt: &mut Prompt<'_>) {
    let thinking = fields.get("thinking").members();
    prompt.thinking = match &*thinking.kind() {
        "disabled" => return,
        "" => Thinking::Unspecified,
        _ if thinking.get("display").escaped() == "omitted" => Thinking::WithoutText,
        _ => Thinking::WithSummary,
    };
    let effort = fields.get("output_config").members().get("effort");
    // All servers know these three.
    prompt.effort = match (effort.escaped(), thinking.get("budget_tokens").as_u64()) {
        ("", None) => None,
        ("low", _) | ("", Some(..4096)) => Some("low"),
        ("medium", _) | ("", Some(4096..16_384)) => Some("medium"),
        _ => Some("high"),
    };
}

fn read_tool_choice<'a>(choice: &Object<'a>, prompt: &mut Prompt<'a>) -> Result<(), Param> {
    prompt.tool_choice = Some(match &*choice.kind() {
        "auto" => ToolChoice::Auto,
        "none" => ToolChoice::None,
        "any" => ToolChoice::Required,
        "tool" => ToolChoice::Named(ToolName::of(choice)),
        _ => return Err("tool_choice".into()),
    });
    prompt.has_parallel_calls =
        choice.get("disable_parallel_tool_use").as_bool().map(|is_disabled| !is_disabled);
    Ok(())
}

fn read_output<'a>(format: Json<'a>, prompt: &mut Prompt<'a>) -> Option<()> {
    if !format.is_null() {
        let schema = Some(format.members().get("schema")).filter(|schema| !schema.is_null())?;
        let is_strict = schema::is_closed(schema);
        prompt.output = Some(Output::Schema { name: Json::NULL, description: Json::NULL, schema, is_strict });
    }
    Some(())
}

pub(in crate::formats) fn write(prompt: &Prompt<'_>) -> Result<Members, Param> {
    let mut body = Members::default();
    let mut messages = Vec::with_capacity(prompt.turns.len());
    for turn in &prompt.turns {
        let blocks = write_blocks(&turn.parts);
        if !blocks.is_empty() {
            messages.push(ObjectWriter::new().with("role", turn.role.name()).with("content", Array(&blocks)));
        }
    }
    body.add("messages", Array(&messages));
    if !prompt.system.is_empty() {
        body.add("system", Array(&write_blocks(&prompt.system)));
    }
    if !prompt.tools.is_empty() {
        let tools: Vec<_> = prompt.tools.iter().map(write_tool).collect::<Option<_>>().ok_or("tools")?;
        body.add("tools", Array(&tools));
        body.add("tool_choice", write_tool_choice(prompt));
    }
    write_output_config(prompt, &mut body);
    // Anthropic rejects thinking together with a forced call.
    match prompt.thinking {
        _ if matches!(prompt.tool_choice, Some(ToolChoice::Required | ToolChoice::Named(_))) => {}
        Thinking::Unspecified => {}
        Thinking::WithoutText => body.add("thinking", r#"{"type":"adaptive"}"#),
        Thinking::WithSummary => body.add("thinking", r#"{"type":"adaptive","display":"summarized"}"#),
    }
    for setting in &prompt.settings {
        write_setting(setting, prompt.thinking, &mut body)?;
    }
    let setting = |key: &str| prompt.settings.iter().find(|setting| setting.key == key);
    // It also rejects email addresses and long ids.
    if let Some(Setting { value: user, .. }) = setting("safety_identifier").or_else(|| setting("user"))
        && (1..=USER_ID_BYTES_MAX).contains(&user.escaped().len())
        && !user.text().contains('@')
    {
        body.add("metadata", ObjectWriter::new().with("user_id", user));
    }
    Ok(body)
}

fn write_blocks(parts: &[Part<'_>]) -> Vec<ObjectWriter> {
    let mut blocks = Vec::with_capacity(parts.len());
    for part in parts {
        let block = match &part.content {
            Content::Text(text) => ObjectWriter::of_kind("text").with("text", Escaped(text)),
            Content::Image { source, .. } => write_attachment("image", *source),
            Content::File { source, .. } => write_attachment("document", *source),
            Content::Reasoning { origin: Origin::ThinkingBlock, text, proof } => {
                ObjectWriter::of_kind("thinking")
                    .with("thinking", Escaped(text))
                    .with("signature", Escaped(proof))
            }
            Content::Reasoning { origin: Origin::RedactedBlock, proof, .. } => {
                ObjectWriter::of_kind("redacted_thinking").with("data", Escaped(proof))
            }
            Content::Reasoning { .. } => continue,
            Content::Call(call) => write_call(call),
            Content::Result { id, parts, .. } => {
                let result =
                    ObjectWriter::of_kind("tool_result").with("tool_use_id", Quoted(&for_provider(id)));
                if parts.is_empty() { result } else { result.with("content", Array(&write_blocks(parts))) }
            }
        };
        blocks.push(block.with_any("cache_control", part.cache_control));
    }
    blocks
}

fn write_attachment(kind: &str, source: Source<'_>) -> ObjectWriter {
    let source = match source {
        Source::Url(url) => ObjectWriter::of_kind("url").with("url", url),
        Source::Base64 { media_type, data } => ObjectWriter::of_kind("base64")
            .with("media_type", Escaped(image_type(data).unwrap_or(media_type)))
            .with("data", Escaped(data)),
    };
    ObjectWriter::of_kind(kind).with("source", source)
}

/// Returns the type that escaped base64 begins with. Anthropic refuses an image with a wrong type, such as `image/jpg`.
fn image_type(data: &str) -> Option<&'static str> {
    let start = data[..data.floor_char_boundary(16)].replace('\\', "");
    IMAGE_TYPES.iter().find(|(signature, _)| start.starts_with(signature)).map(|(_, name)| *name)
}

/// Agents keep a call with broken arguments in their conversation, followed by the error that it has caused.
fn write_call(call: &Call<'_>) -> ObjectWriter {
    let arguments = Json::NULL.or(&call.arguments).or(r#""""#);
    let text: Cow<'_, str> = match arguments {
        _ if !arguments.is_string() => arguments.raw().into(),
        _ if is_blank(arguments.escaped()) => "{}".into(),
        _ => arguments.text(),
    };
    let input = Json::parse(&text).filter(|input| input.raw().starts_with('{'));
    let block = ObjectWriter::of_kind("tool_use").with("id", Quoted(&for_provider(&call.id)));
    let named = block.with("name", &call.name);
    match input {
        Some(input) => named.with("input", input),
        None => named.with("input", ObjectWriter::new().with("invalid_json", arguments)),
    }
}

fn write_tool(tool: &Tool<'_>) -> Option<ObjectWriter> {
    let parameters = tool.parameters().or("{}").as_object()?;
    let schema =
        parameters.without(&["type"]).with("type", parameters.get("type").or(r#""object""#)).finish();
    let written = tool.introduce(ObjectWriter::new());
    let written = if tool.is_strict {
        written.with("strict", true).with("input_schema", schema::for_anthropic(Json::NULL.or(&schema)))
    } else {
        written.with("input_schema", schema)
    };
    Some(written)
}

fn write_tool_choice(prompt: &Prompt<'_>) -> ObjectWriter {
    let choice = match &prompt.tool_choice {
        Some(ToolChoice::None) => return ObjectWriter::of_kind("none"),
        None | Some(ToolChoice::Auto) => ObjectWriter::of_kind("auto"),
        Some(ToolChoice::Required) => ObjectWriter::of_kind("any"),
        Some(ToolChoice::Named(name)) => ObjectWriter::of_kind("tool").with("name", name),
    };
    if prompt.has_parallel_calls == Some(false) {
        choice.with("disable_parallel_tool_use", true)
    } else {
        choice
    }
}

fn write_output_config(prompt: &Prompt<'_>, body: &mut Members) {
    let mut config = ObjectWriter::new();
    match prompt.effort {
        None | Some("none") => {}
        Some("minimal") => config.add("effort", Quoted("low")),
        Some(effort) => config.add("effort", Escaped(effort)),
    }
    if let Some(Output::Schema { schema, .. }) = prompt.output {
        config.add(
            "format",
            ObjectWriter::of_kind("json_schema").with("schema", schema::for_anthropic(schema)),
        );
    }
    if !config.is_empty() {
        body.add("output_config", config);
    }
}

fn write_setting(setting: &Setting<'_>, thinking: Thinking, body: &mut Members) -> Result<(), Param> {
    let Setting { key, value, .. } = *setting;
    let is_blank_sequence = |sequence: &Json<'_>| is_blank(sequence.escaped());
    match key {
        "temperature" if value.as_f64().is_some_and(|value| value > 1.0) => {
            body.add("temperature", 1);
            body.is_approximate = true;
        }
        // Anthropic refuses a sequence of only white space.
        "stop" if value.as_array().unwrap_or_else(|| vec![value]).iter().any(is_blank_sequence) => {
            body.omit(setting)?;
        }
        "stop" if value.is_string() => body.add("stop_sequences", format_args!("[{value}]")),
        "stop" => body.add("stop_sequences", value),
        "thinking" if thinking == Thinking::Unspecified => body.add("thinking", value),
        _ if body.copy(setting, &["stream", "temperature", "top_p", "top_k", "cache_control"]) => {}
        _ => body.omit(setting)?,
    }
    Ok(())
}

/// A message has the result of a tool, which has a document, which has text.
const NESTING_MAX: usize = 3;
const TOOL_SEARCH: &str = "tool_search_tool_";
const PREDEFINED_TOOLS: [&str; 3] = ["bash", "memory", "str_replace_based_edit_tool"];
const USER_ID_BYTES_MAX: usize = 256;
const IMAGE_TYPES: [(&str, &str); 4] =
    [("/9j/", "image/jpeg"), ("iVBORw0KGg", "image/png"), ("R0lGOD", "image/gif"), ("UklGR", "image/webp")];
