//! The tools that a client runs itself. A provider of another format gets each of them as a function.

use std::borrow::Cow;

use crate::json::{Escaped, Json, Object, ObjectWriter};

pub(super) struct Tool<'a> {
    pub(super) name: ToolName<'a>,
    pub(super) kind: ToolKind,
    /// Escaped.
    pub(super) description: Cow<'a, str>,
    /// A JSON schema, or `null`.
    pub(super) parameters: Cow<'a, str>,
    pub(super) is_strict: bool,
    pub(super) cache_control: Json<'a>,
}

/// Both parts are escaped. Displays as a JSON string, without the namespace.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}", Escaped(&self.name))]
pub(super) struct ToolName<'a> {
    pub(super) namespace: &'a str,
    pub(super) name: Cow<'a, str>,
}

/// The form in which the client expects the calls of a tool.
#[derive(Clone, Copy)]
pub(super) enum ToolKind {
    Function,
    /// Its input is text, which the function has in the argument `input`.
    Custom,
    BuiltIn(&'static BuiltIn),
}

/// A tool of the Responses API whose calls are items of a type of their own.
pub(super) struct BuiltIn {
    /// Its type, and the name of its function. Its items add `_call`.
    pub(super) name: &'static str,
    /// The member of a call that has the arguments.
    pub(super) member: &'static str,
    /// The beginning of the ids of its items.
    pub(super) id_prefix: &'static str,
}

impl<'a> Tool<'a> {
    /// Reads a function in either format of `OpenAI`.
    pub(super) fn of_function(function: &Object<'a>) -> Self {
        Self {
            name: ToolName::plain(function.get("name").escaped()),
            kind: ToolKind::Function,
            description: function.get("description").escaped().into(),
            parameters: function.get("parameters").raw().into(),
            is_strict: function.get("strict").as_bool() == Some(true),
            cache_control: Json::NULL,
        }
    }

    /// Reads a custom tool in either format of `OpenAI`. The model is told its grammar, which nothing enforces.
    pub(super) fn of_custom(custom: &Object<'a>) -> Self {
        let mut tool = Self::of_function(custom);
        tool.describe("Put the raw text for this tool into the argument `input`.");
        let format = custom.get("format").members();
        let grammar = format.get("grammar").as_object().unwrap_or(format);
        let [syntax, definition] = ["syntax", "definition"].map(|key| grammar.get(key).escaped());
        if !definition.is_empty() {
            tool.describe(&format!(r"The text must match this {syntax} grammar:\n{definition}"));
        }
        Self { kind: ToolKind::Custom, parameters: TEXT_INPUT.into(), ..tool }
    }

    /// Returns a tool that requests name without describing it, because its maker's models know it.
    pub(super) fn predefined(name: &'a str) -> Option<Self> {
        let definition = Object::parse(include_str!("tools.json")).ok()?.get(name).as_object()?;
        Some(Self { name: ToolName::plain(name), ..Self::of_function(&definition) })
    }

    /// Adds a paragraph to the description.
    pub(super) fn describe(&mut self, escaped: &str) {
        let separator = if self.description.is_empty() { "" } else { r"\n\n" };
        self.description.to_mut().extend([separator, escaped]);
    }

    pub(super) fn parameters(&self) -> Json<'_> {
        Json::NULL.or(&self.parameters)
    }

    /// Adds the name and the description, which all formats write alike.
    pub(super) fn introduce(&self, object: ObjectWriter) -> ObjectWriter {
        let named = object.with("name", &self.name);
        if self.description.is_empty() {
            named
        } else {
            named.with("description", Escaped(&self.description))
        }
    }
}

impl<'a> ToolName<'a> {
    pub(super) fn plain(name: &'a str) -> Self {
        Self { namespace: "", name: name.into() }
    }

    /// Reads the name in a call or a choice.
    pub(super) fn of(object: &Object<'a>) -> Self {
        Self { namespace: object.get("namespace").escaped(), name: object.get("name").escaped().into() }
    }
}

impl BuiltIn {
    pub(super) fn named(name: &str) -> Option<&'static Self> {
        BUILT_IN.iter().find(|tool| tool.name == name)
    }

    /// No namespace of a client is called so, which keeps the tool apart from a function of the same name.
    pub(super) fn tool_name(&self) -> ToolName<'static> {
        ToolName { namespace: BUILT_IN_NAMESPACE, name: self.name.into() }
    }
}

/// Returns the arguments of the function that stands for a custom tool.
pub(super) fn text_arguments(input: Json<'_>) -> Cow<'static, str> {
    ObjectWriter::new().with("input", input).finish().into()
}

/// Its arguments are the answer in JSON mode, which Messages lack.
pub(crate) const ANSWER_TOOL: &str = "respond_with_json_object";
pub(super) const BUILT_IN_NAMESPACE: &str = "(built in)";
const TEXT_INPUT: &str = r#"{"type":"object","properties":{"input":{"type":"string"}},"required":["input"]}"#;
static BUILT_IN: [BuiltIn; 4] = [
    BuiltIn { name: "tool_search", member: "arguments", id_prefix: "tsc" },
    BuiltIn { name: "local_shell", member: "action", id_prefix: "lsh" },
    BuiltIn { name: "shell", member: "action", id_prefix: "sh" },
    BuiltIn { name: "apply_patch", member: "operation", id_prefix: "apc" },
];
