//! Reads the operations of a description from its `paths`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::document::{CHAIN_LENGTH_MAX, Document, reference};
use crate::invalid::{Fault, Invalid};
use crate::operation::{Body, Content, Location, METHODS, Operation, Parameter, Style};
use crate::pointer;
use crate::router::Router;
use crate::template::Template;
use crate::tree::{Json, Members};

/// Returns the operations, sorted by template and method, and the router that finds them.
pub(crate) fn read(document: &Document) -> Result<(Vec<Operation>, Router), Invalid> {
    let mut reader = Reader {
        document,
        internal_tags: document.internal_tags(),
        budget: EXPANDED_BYTES_MAX,
        segments: 0,
        operations: Vec::new(),
        router: Router::default(),
    };
    let root = Node { value: document.root(), pointer: String::new() };
    if let Some(paths) = reader.member(&root, "paths")? {
        for path in paths.object()?.keys().filter(|key| !key.starts_with("x-")) {
            if let Some(item) = paths.child(path) {
                reader.path_item(path, paths.object()?.rank(path).unwrap_or_default(), &item)?;
            }
        }
    }
    let mut uses = BTreeMap::<Arc<str>, usize>::new();
    for id in reader.operations.iter().filter_map(|operation| operation.id.clone()) {
        *uses.entry(id).or_default() += 1;
    }
    for operation in &mut reader.operations {
        if let Some(id) = operation.id.as_ref().filter(|id| uses[*id] == 1) {
            operation.name = Arc::clone(id);
        }
    }
    Ok((reader.operations, reader.router))
}

/// Joins texts for searches, up to a limit.
pub(crate) fn prose<'j>(texts: impl IntoIterator<Item = &'j Json>) -> String {
    let texts = texts.into_iter().filter_map(Json::as_str);
    texts.flat_map(|text| text.chars().chain([' '])).take(PROSE_CHARS_MAX).collect()
}

struct Reader<'d> {
    document: &'d Document,
    internal_tags: BTreeSet<&'d str>,
    /// The bytes that may still be read and kept. Through references, a small text can describe much.
    budget: usize,
    segments: usize,
    operations: Vec<Operation>,
    router: Router,
}

/// A value and its position.
#[derive(Clone)]
struct Node<'d> {
    value: &'d Json,
    pointer: String,
}

impl<'d> Reader<'d> {
    fn path_item(&mut self, path: &str, rank: usize, written: &Node<'d>) -> Result<(), Invalid> {
        let template = Template::parse(path).map_err(|fault| written.invalid(fault))?;
        self.segments += template.segments.len() + template.variables.len();
        if self.segments > SEGMENTS_MAX {
            return Err(written.invalid(Fault::TooMany { what: "path segments", limit: SEGMENTS_MAX }));
        }
        let target = self.resolve(written.clone())?;
        // A path item may have members beside its reference.
        let member = |key: &str| written.child(key).or_else(|| target.child(key));
        if let Some(key) =
            target.object()?.keys().take(KEYS_CHECKED_MAX).find(|key| is_misspelled_method(key))
        {
            return Err(Invalid::new(
                pointer::child(&target.pointer, key),
                Fault::Expected("a method in lower case"),
            ));
        }
        for (key, method) in METHODS {
            if let Some(node) = member(key) {
                let is_marked =
                    self.document.is_internal(written.value) || self.document.is_internal(node.value);
                let node = self.resolve(node)?;
                let lists = [member("parameters"), node.child("parameters")];
                let tags = node.value["tags"].items();
                self.spend(&node, tags.len())?;
                let is_internal = is_marked
                    || tags.iter().filter_map(Json::as_str).any(|tag| self.internal_tags.contains(tag));
                let operation = self.operation(path, template.clone(), method, &node, lists)?;
                let rank = [rank, target.object()?.rank(key).unwrap_or_default()];
                self.operations.push(Operation { is_internal, rank, ..operation });
            }
        }
        Ok(())
    }

    fn operation(
        &mut self,
        path: &str,
        mut template: Template,
        method: &'static str,
        node: &Node<'d>,
        parameter_lists: [Option<Node<'d>>; 2],
    ) -> Result<Operation, Invalid> {
        node.object()?;
        let index = self.operations.len();
        if index == OPERATIONS_MAX {
            return Err(node.invalid(Fault::TooMany { what: "operations", limit: OPERATIONS_MAX }));
        }
        let mut parameters: Vec<Parameter> = Vec::new();
        let mut positions = BTreeMap::new();
        for list in parameter_lists.into_iter().flatten() {
            for item in self.items(list)? {
                let parameter = self.parameter(&item)?;
                if is_ignored(&parameter, &template) {
                    continue;
                }
                // GitHub marks variables that may contain slashes.
                if item.value["x-multi-segment"].is_true()
                    && parameter.location == Location::Path
                    && template.variables.last() == Some(&parameter.name)
                {
                    template.extend_last_variable();
                }
                let position = *positions
                    .entry((parameter.location, parameter.name.clone()))
                    .or_insert(parameters.len());
                match parameters.get_mut(position) {
                    Some(overridden) => *overridden = parameter,
                    None => parameters.push(parameter),
                }
            }
        }
        let body = self.member(node, "requestBody")?.map(|body| self.body(&body)).transpose()?;
        if let Some(earlier) = self.router.insert(&template.segments, method, index) {
            self.operations[earlier].alternatives.push(index);
        }
        let id = node.value["operationId"].as_str().map(Fault::excerpt);
        Ok(Operation {
            index,
            id: id.filter(|id| !id.trim().is_empty()).map(Arc::from),
            name: Fault::excerpt(&format!("{method} {path}")).into(),
            method,
            path: path.to_owned(),
            variables: template.variables,
            alternatives: Vec::new(),
            summary: Fault::excerpt(node.value["summary"].as_str().unwrap_or_default()),
            prose: prose(node.value["tags"].items().iter().chain([&node.value["description"]])),
            deprecated: node.flag("deprecated")?.unwrap_or(false),
            is_internal: false,
            rank: [0; 2],
            parameters,
            body,
        })
    }

    fn parameter(&mut self, node: &Node<'d>) -> Result<Parameter, Invalid> {
        node.object()?;
        let location = node.choice(
            "in",
            &LOCATIONS,
            "`path`, `query`, `header` or `cookie`; a body belongs in `requestBody`",
        )?;
        let location = location.ok_or_else(|| node.invalid(Fault::Missing("in")))?;
        let name = node.child("name").ok_or_else(|| node.invalid(Fault::Missing("name")))?;
        let name = name.value.as_str().ok_or_else(|| name.invalid(Fault::Expected("a string")))?;
        self.spend(node, name.len())?;
        let usual =
            if matches!(location, Location::Query | Location::Cookie) { Style::Form } else { Style::Simple };
        let style =
            node.choice("style", &STYLES, "a style of OpenAPI, such as `form` or `simple`")?.unwrap_or(usual);
        let (media_type, schema) = match self.content(node)?.into_iter().next() {
            Some(content) => (Some(content.media_type), content.schema),
            None => (None, node.schema()?),
        };
        Ok(Parameter {
            name: if location == Location::Header { name.to_ascii_lowercase() } else { name.to_owned() },
            location,
            required: node.flag("required")?.unwrap_or(false) || location == Location::Path,
            style,
            explode: node.flag("explode")?.unwrap_or(style == Style::Form),
            allow_empty_value: node.flag("allowEmptyValue")?.unwrap_or(false),
            media_type,
            schema,
        })
    }

    fn body(&mut self, node: &Node<'d>) -> Result<Body, Invalid> {
        node.object()?;
        Ok(Body { required: node.flag("required")?.unwrap_or(false), content: self.content(node)? })
    }

    fn content(&mut self, owner: &Node<'d>) -> Result<Vec<Content>, Invalid> {
        let Some(content) = self.member(owner, "content")? else { return Ok(Vec::new()) };
        let mut forms = Vec::new();
        for (key, value) in content.object()?.iter() {
            self.spend(owner, key.len())?;
            let form = self.resolve(Node { value, pointer: pointer::child(&content.pointer, key) })?;
            if !form.value.is_null() {
                form.object()?;
            }
            let media_type = key.split(';').next().unwrap_or_default().trim().to_ascii_lowercase();
            forms.push(Content { media_type, schema: form.schema()? });
        }
        Ok(forms)
    }

    fn items(&mut self, list: Node<'d>) -> Result<Vec<Node<'d>>, Invalid> {
        let list = self.resolve(list)?;
        let items = list.value.as_array().ok_or_else(|| list.invalid(Fault::Expected("a list")))?;
        let item =
            |(index, value)| self.resolve(Node { value, pointer: format!("{}/{index}", list.pointer) });
        items.iter().enumerate().map(item).collect()
    }

    fn member(&mut self, parent: &Node<'d>, key: &str) -> Result<Option<Node<'d>>, Invalid> {
        parent.child(key).map(|node| self.resolve(node)).transpose()
    }

    fn resolve(&mut self, mut node: Node<'d>) -> Result<Node<'d>, Invalid> {
        for _ in 0..CHAIN_LENGTH_MAX {
            self.spend(&node, node.pointer.len() + NODE_BYTES)?;
            let Some(pointer) = reference(node.value).and_then(pointer::of_reference) else { break };
            let Some(value) = self.document.get(&pointer) else { break };
            node = Node { value, pointer };
        }
        Ok(node)
    }

    fn spend(&mut self, node: &Node<'d>, bytes: usize) -> Result<(), Invalid> {
        let exceeded =
            Fault::TooMany { what: "MiB of operations and parameters", limit: EXPANDED_BYTES_MAX >> 20 };
        self.budget = self.budget.checked_sub(bytes).ok_or_else(|| node.invalid(exceeded))?;
        Ok(())
    }
}

impl<'d> Node<'d> {
    /// Returns a member. One that is `null`, as an empty one is in YAML, counts as absent.
    fn child(&self, key: &str) -> Option<Self> {
        let value = self.value.get(key).filter(|value| !value.is_null())?;
        Some(Self { value, pointer: pointer::child(&self.pointer, key) })
    }

    fn object(&self) -> Result<&'d Members, Invalid> {
        self.value.as_object().ok_or_else(|| self.invalid(Fault::Expected("an object")))
    }

    fn flag(&self, key: &str) -> Result<Option<bool>, Invalid> {
        let read = |node: Self| {
            node.value.as_bool().ok_or_else(|| node.invalid(Fault::Expected("`true` or `false`")))
        };
        self.child(key).map(read).transpose()
    }

    fn choice<T: Copy>(
        &self,
        key: &str,
        choices: &[(&str, T)],
        expected: &'static str,
    ) -> Result<Option<T>, Invalid> {
        let Some(node) = self.child(key) else { return Ok(None) };
        let choice = choices.iter().find(|(name, _)| node.value.as_str() == Some(*name));
        choice.map(|(_, choice)| Some(*choice)).ok_or_else(|| node.invalid(Fault::Expected(expected)))
    }

    /// Returns the pointer of the member `schema`.
    fn schema(&self) -> Result<Option<String>, Invalid> {
        match self.child("schema") {
            Some(node) if !matches!(node.value, Json::Object(_) | Json::Bool(_)) => {
                Err(node.invalid(Fault::Expected("a schema, which is an object")))
            }
            node => Ok(node.map(|node| node.pointer)),
        }
    }

    fn invalid(&self, fault: Fault) -> Invalid {
        Invalid::new(self.pointer.as_str(), fault)
    }
}

fn is_misspelled_method(key: &str) -> bool {
    METHODS.iter().any(|(name, _)| key != *name && key.eq_ignore_ascii_case(name))
}

fn is_ignored(parameter: &Parameter, template: &Template) -> bool {
    match parameter.location {
        Location::Header => matches!(parameter.name.as_str(), "accept" | "authorization" | "content-type"),
        Location::Path => !template.variables.contains(&parameter.name),
        Location::Query | Location::Cookie => false,
    }
}

const LOCATIONS: [(&str, Location); 4] = [
    ("path", Location::Path),
    ("query", Location::Query),
    ("header", Location::Header),
    ("cookie", Location::Cookie),
];

const STYLES: [(&str, Style); 7] = [
    ("simple", Style::Simple),
    ("label", Style::Label),
    ("matrix", Style::Matrix),
    ("form", Style::Form),
    ("spaceDelimited", Style::SpaceDelimited),
    ("pipeDelimited", Style::PipeDelimited),
    ("deepObject", Style::DeepObject),
];

const OPERATIONS_MAX: usize = 20_000;
const PROSE_CHARS_MAX: usize = 1_000;
/// The maximum number of segments and variables in all templates, which bounds the router.
const SEGMENTS_MAX: usize = 200_000;
const EXPANDED_BYTES_MAX: usize = 64 << 20;
/// What a value costs in addition to its pointer.
const NODE_BYTES: usize = 64;
/// The number of keys of a path item among which misspelled methods are sought. Capitals are sorted first.
const KEYS_CHECKED_MAX: usize = 16;
