//! Converts YAML to JSON, with aliases and merge keys, within the limits of a description.
//!
//! It reads the parser's events, because only these show the size of an alias before it is copied, and the spelling of
//! a version such as `1.10`.

use std::collections::{BTreeMap, BTreeSet};

use graticule_node_openapi::{DEPTH_MAX, Fault, Json, Place, VALUES_MAX, pointer};
use serde_saphyr::granit_parser::{Event, Marker, Parser, ScalarStyle, Scanner, StrInput, Token, TokenType};

use crate::error::{Cause, Mistake};

mod scalar;

/// Returns the one document of a text. An empty text is `null`.
///
/// The parser refuses more than 32 comments in a row, which every block that is commented out has. So a text that fails
/// loses its comments, and is read again. Lines and columns stay the same.
pub(crate) fn parse(text: &mut String) -> Result<Json, Mistake> {
    match document(text) {
        Err(Mistake { cause: Cause::Yaml(_), .. }) if text.contains('#') => {
            *text = without_comments(text);
            document(text)
        }
        result => result,
    }
}

fn without_comments(text: &str) -> String {
    let mut kept = String::new();
    let mut copied = 0;
    for Token(span, token) in Scanner::new(StrInput::new(text)) {
        if let (TokenType::Comment(_), Some(comment)) = (token, span.byte_range())
            && let Some(before) = text.get(copied..comment.start)
        {
            // Its indentation could become part of a block scalar above it.
            kept.push_str(before.trim_end_matches([' ', '\t']));
            copied = comment.end;
        }
    }
    kept + text.get(copied..).unwrap_or_default()
}

fn document(text: &str) -> Result<Json, Mistake> {
    let mut reader = Reader {
        events: Events::new(text),
        anchors: BTreeMap::new(),
        size: Size::default(),
        anchored: Size::default(),
    };
    let mut document = Json::Null;
    while let Some(event) = reader.events.next()? {
        let start = reader.events.offset;
        let node = reader.node(event, 0, Role::Root)?;
        if document.is_null() {
            document = node.value;
        } else if !node.value.is_null() {
            return Err(Mistake::at(
                text,
                start,
                Cause::Yaml("a second document begins; keep one in each file".into()),
            ));
        }
    }
    Ok(document)
}

/// Returns the place of the key or item at `pointer`, or of its nearest ancestor that the text spells out.
pub(crate) fn locate(text: &str, pointer: &str) -> Option<Place> {
    let mut events = Events::new(text);
    let mut event = events.next().ok()??;
    let mut offset = events.offset;
    for key in pointer::keys(pointer) {
        let Some((start, child)) = events.enter(&event, &key) else { break };
        (offset, event) = (start, child);
    }
    Some(Place::of(text, offset))
}

/// The events that begin and end nodes.
struct Events<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// Where the last event began, in bytes.
    offset: usize,
}

impl<'t> Events<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, parser: Parser::new_from_str(text), offset: 0 }
    }

    fn next(&mut self) -> Result<Option<Event<'t>>, Mistake> {
        while let Some(result) = self.parser.next_event() {
            let (event, span) = result.map_err(|error| {
                let is_too_deep = error.info().contains("recursion limit");
                let cause = if is_too_deep {
                    Fault::TooDeep.into()
                } else {
                    Cause::Yaml(Fault::excerpt(error.info()))
                };
                Mistake::at(self.text, offset_of(error.marker()), cause)
            })?;
            if event.is_node() || matches!(event, Event::SequenceEnd | Event::MappingEnd) {
                self.offset = offset_of(&span.start);
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    /// Returns the next node of the open collection, or `None` at its end.
    fn next_inside(&mut self) -> Result<Option<Event<'t>>, Mistake> {
        Ok(self.next()?.filter(Event::is_node))
    }

    /// Advances to the member or item `key` of the collection that `parent` has opened. Returns its offset and value.
    fn enter(&mut self, parent: &Event<'t>, key: &str) -> Option<(usize, Event<'t>)> {
        match parent {
            Event::SequenceStart(..) => {
                for _ in 0..key.parse::<usize>().ok()? {
                    let item = self.next_inside().ok()??;
                    self.skip(&item)?;
                }
                let item = self.next_inside().ok()??;
                Some((self.offset, item))
            }
            Event::MappingStart(..) => loop {
                let name = self.next_inside().ok()??;
                let offset = self.offset;
                let value = self.next_inside().ok()??;
                if name.scalar().is_some_and(|(text, _)| text == key) {
                    return Some((offset, value));
                }
                self.skip(&value)?;
            },
            _ => None,
        }
    }

    fn skip(&mut self, node: &Event<'t>) -> Option<()> {
        if matches!(node, Event::MappingStart(..) | Event::SequenceStart(..)) {
            while let Some(child) = self.next_inside().ok()? {
                self.skip(&child)?;
            }
        }
        Some(())
    }

    fn mistake(&self, cause: impl Into<Cause>) -> Mistake {
        Mistake::at(self.text, self.offset, cause)
    }

    fn invalid(&self, problem: &str) -> Mistake {
        self.mistake(Cause::Yaml(problem.to_owned()))
    }
}

fn offset_of(marker: &Marker) -> usize {
    marker.byte_offset().unwrap_or(marker.index())
}

struct Reader<'t> {
    events: Events<'t>,
    anchors: BTreeMap<usize, Node>,
    /// The size of all that has been read, with aliases expanded.
    size: Size,
    /// The size of the copies in `anchors`.
    anchored: Size,
}

#[derive(Clone)]
struct Node {
    value: Json,
    size: Size,
    /// The levels of collections in the value.
    height: usize,
}

#[derive(Clone, Copy, Default)]
struct Size {
    values: usize,
    bytes: usize,
}

/// The positions that decide whether a scalar is a string, however it looks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Root,
    Info,
    Text,
    Other,
}

impl<'t> Reader<'t> {
    fn node(&mut self, event: Event<'t>, depth: usize, role: Role) -> Result<Node, Mistake> {
        if let Some(anchor) = event.alias_id() {
            return self.alias(anchor, depth);
        }
        if event.tag().is_some_and(|tag| tag.handle == "!" && !tag.suffix.is_empty()) {
            return Err(self.events.invalid("tags such as `!include` are not supported; use `$ref`"));
        }
        let before = self.size;
        let anchor = event.anchor_id();
        let is_text = role == Role::Text || event.tag().is_some_and(|tag| tag.is_yaml_core_schema_tag("str"));
        if !self.size.grow(Size { values: 1, bytes: event.scalar().map_or(0, |(text, _)| text.len()) }) {
            return Err(self.events.mistake(if self.size.values > VALUES_MAX {
                Fault::TooManyValues
            } else {
                Fault::TooLarge
            }));
        }
        let (value, height) = match event {
            Event::Scalar(text, ScalarStyle::Plain, ..) if !is_text => (scalar::plain(&text), 0),
            Event::Scalar(text, ..) => (Json::String(text.as_ref().into()), 0),
            _ if depth == DEPTH_MAX => return Err(self.events.mistake(Fault::TooDeep)),
            Event::SequenceStart(..) => self.sequence(depth + 1)?,
            _ => self.mapping(depth + 1, role)?,
        };
        let size = Size { values: self.size.values - before.values, bytes: self.size.bytes - before.bytes };
        let node = Node { value, size, height };
        if let Some(anchor) = anchor {
            if !self.anchored.grow(size) {
                return Err(self.events.mistake(Cause::Aliases));
            }
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, depth: usize) -> Result<Node, Mistake> {
        let Some(node) = self.anchors.get(&anchor) else {
            return Err(self
                .events
                .invalid("an alias is inside its own anchor; use `$ref` for recursive schemas"));
        };
        if depth + node.height > DEPTH_MAX {
            return Err(self.events.mistake(Fault::TooDeep));
        }
        if self.size.grow(node.size) { Ok(node.clone()) } else { Err(self.events.mistake(Cause::Aliases)) }
    }

    /// Returns the list and its height.
    fn sequence(&mut self, depth: usize) -> Result<(Json, usize), Mistake> {
        let mut items = Vec::new();
        let mut height = 0;
        while let Some(event) = self.events.next_inside()? {
            let item = self.node(event, depth, Role::Other)?;
            height = height.max(item.height);
            items.push(item.value);
        }
        Ok((Json::Array(items.into()), height + 1))
    }

    /// Returns the object and its height. Its own members win over merged ones, and earlier merged ones over later.
    fn mapping(&mut self, depth: usize, role: Role) -> Result<(Json, usize), Mistake> {
        let mut members = Vec::new();
        let mut own_keys = BTreeSet::new();
        let mut merged_keys = BTreeSet::new();
        let mut height = 0;
        while let Some(event) = self.events.next_inside()? {
            let is_merge = event.scalar() == Some(("<<", ScalarStyle::Plain));
            let key = self.key(event, depth)?;
            if own_keys.contains(&key) {
                return Err(self.events.mistake(Fault::DuplicateKey(Fault::excerpt(&key))));
            }
            let Some(event) = self.events.next_inside()? else { break };
            let member = self.node(event, depth, role.member(&key))?;
            height = height.max(member.height);
            let mut merged = Vec::new();
            if !is_merge {
                own_keys.insert(key.clone());
                members.push((key, member.value));
            } else if merge(&mut merged, member.value) {
                merged.retain(|(key, _)| !own_keys.contains(key) && merged_keys.insert(key.clone()));
                members.append(&mut merged);
            } else {
                return Err(self.events.invalid("`<<` needs a mapping, or a list of mappings"));
            }
        }
        Ok((members.into_iter().collect(), height + 1))
    }

    /// Returns a key as it is spelled, so that `200` is a string.
    fn key(&mut self, event: Event<'t>, depth: usize) -> Result<Box<str>, Mistake> {
        let key = self.node(event, depth, Role::Text)?.value;
        // The limit counts the values of JSON, which keys are not.
        self.size.values -= 1;
        match key {
            Json::String(text) => Ok(text),
            Json::Number(number) => Ok(number.to_string().into()),
            _ => Err(self.events.invalid("a key is not a string; put quotes around text with `{` or `[`")),
        }
    }
}

/// Appends the members of `value`, and returns whether it consists of mappings.
fn merge(merged: &mut Vec<(Box<str>, Json)>, value: Json) -> bool {
    match value {
        Json::Array(items) => items.into_iter().all(|item| merge(merged, item)),
        Json::Object(members) => {
            merged.extend(members.into_vec());
            true
        }
        _ => false,
    }
}

impl Size {
    /// Adds `more`, and returns whether the sum is within the limits.
    fn grow(&mut self, more: Self) -> bool {
        self.values += more.values;
        self.bytes += more.bytes;
        self.values <= VALUES_MAX && self.bytes <= TEXT_BYTES_MAX
    }
}

impl Role {
    fn member(self, key: &str) -> Self {
        match (self, key) {
            (Self::Root, "info") => Self::Info,
            (Self::Root, "openapi") | (Self::Info, "version") => Self::Text,
            _ => Self::Other,
        }
    }
}

/// The maximum size of the scalars of a file. A description may use only a part of a file.
const TEXT_BYTES_MAX: usize = 4 * graticule_node_openapi::BYTES_MAX;
