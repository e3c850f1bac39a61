//! A parsed JSON value in two allocations, without duplicate members and within a limit of nesting.

use std::fmt;

use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Number, Value};

use crate::effort::Meter;

mod node;

pub(crate) use node::{Metered, Node, is_reliable};

/// The most arrays and objects around a value.
pub const DEPTH_MAX: usize = 100;
/// The most values in a text. Each takes a token, which can be sixteen times as large as its text.
pub(crate) const VALUES_MAX: usize = 4_000_000;

/// An object whose only member is the value. The member's name selects one of the compiled schemas.
#[derive(Debug, Default)]
pub(crate) struct Tree {
    /// In the order of the text, so that the contents of a container follow it.
    tokens: Vec<Token>,
    /// All names and strings, without escapes.
    text: String,
    pub(crate) meter: Meter,
}

#[derive(Debug)]
struct Token {
    /// Empty for an item.
    name: Span,
    /// The position of the token after this value and its contents.
    next: u32,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Null,
    Boolean(bool),
    Number(Number),
    String(Span),
    /// With the number of its items.
    Array(u32),
    /// With the number of its members.
    Object(u32),
}

#[derive(Debug, Clone, Copy, Default)]
struct Span {
    start: u32,
    end: u32,
}

/// Why a text has no tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Unreadable {
    Syntax {
        line: usize,
        column: usize,
    },
    TooDeep,
    TooManyValues,
    /// With the names and positions that lead to the member, from the inside out.
    Duplicate(Vec<String>),
}

impl Tree {
    /// Parses a text of less than 4 GiB for the schema named `schema`.
    pub(crate) fn parse(schema: &str, json: &[u8]) -> Result<Self, Unreadable> {
        if json.len() > VALUES_MAX && count_values(json) > VALUES_MAX {
            return Err(Unreadable::TooManyValues);
        }
        let mut builder = Builder::new(schema, json.len());
        let result = match str::from_utf8(json) {
            // This spares the parser the check of each string.
            Ok(text) => builder.read_all(serde_json::Deserializer::from_str(text)),
            Err(_) => builder.read_all(serde_json::Deserializer::from_slice(json)),
        };
        builder.finish(result)
    }

    pub(crate) fn of_value(schema: &str, value: &Value) -> Result<Self, Unreadable> {
        let mut builder = Builder::new(schema, 64);
        let result = builder.root().deserialize(value);
        builder.finish(result)
    }

    /// Returns the greatest depth of a value, and the greatest length of the names that lead to one.
    pub(crate) fn extent(&self) -> (usize, usize) {
        let mut extent = (0, 0);
        // Where each open value ends, and the length up to it.
        let mut open: Vec<(u32, usize)> = Vec::new();
        for (token, at) in self.tokens.iter().zip(0..).skip(1) {
            while open.pop_if(|(end, _)| *end <= at).is_some() {}
            let bytes = open.last().map_or(0, |(_, bytes)| *bytes) + self.text(token.name).len();
            open.push((token.next, bytes));
            extent = (extent.0.max(open.len()), extent.1.max(bytes));
        }
        extent
    }

    #[inline]
    fn text(&self, span: Span) -> &str {
        &self.text[span.start as usize..span.end as usize]
    }

    fn store(&mut self, text: &str) -> Span {
        let start = self.text.len() as u32;
        self.text.push_str(text);
        Span { start, end: self.text.len() as u32 }
    }
}

/// Counts the values of a text without parsing it. An empty array or object counts twice.
#[cold]
fn count_values(json: &[u8]) -> usize {
    let mut count = 1;
    let mut is_in_string = false;
    let mut bytes = json.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' => _ = bytes.next(),
            b'"' => is_in_string = !is_in_string,
            b',' | b'[' | b'{' if !is_in_string => count += 1,
            _ => {}
        }
    }
    count
}

struct Builder {
    tree: Tree,
    schema: Span,
    /// The names in the objects that are open.
    names: Vec<Span>,
    fault: Option<Unreadable>,
}

impl Builder {
    fn new(schema: &str, bytes: usize) -> Self {
        let mut tree = Tree {
            tokens: Vec::with_capacity(2 + bytes / 12),
            text: String::with_capacity(schema.len() + bytes),
            meter: Meter::default(),
        };
        tree.tokens.push(Token { name: Span::default(), next: 0, kind: Kind::Object(1) });
        let schema = tree.store(schema);
        Self { tree, schema, names: Vec::new(), fault: None }
    }

    fn root(&mut self) -> ValueSeed<'_> {
        ValueSeed { name: self.schema, depth: 0, builder: self }
    }

    fn read_all<'de, R: serde_json::de::Read<'de>>(
        &mut self,
        mut parser: serde_json::Deserializer<R>,
    ) -> serde_json::Result<()> {
        self.root().deserialize(&mut parser)?;
        parser.end()
    }

    fn finish(mut self, result: serde_json::Result<()>) -> Result<Tree, Unreadable> {
        if let Err(error) = result {
            // The parser's message may quote the text.
            return Err(self
                .fault
                .unwrap_or(Unreadable::Syntax { line: error.line(), column: error.column() }));
        }
        self.tree.tokens[0].next = self.tree.tokens.len() as u32;
        Ok(self.tree)
    }

    fn fail<E: de::Error>(&mut self, fault: Unreadable) -> E {
        self.fault = Some(fault);
        E::custom("unreadable")
    }

    /// Notes that an error has occurred within this member or item.
    fn unwind(&mut self, segment: impl FnOnce(&Tree) -> String) {
        if let Some(Unreadable::Duplicate(path)) = &mut self.fault {
            path.push(segment(&self.tree));
        }
    }

    /// Returns a name that occurs twice from `start` on.
    fn duplicate(&mut self, start: usize) -> Option<Span> {
        let text = self.tree.text.as_bytes();
        let bytes = |span: &Span| &text[span.start as usize..span.end as usize];
        let names = &mut self.names[start..];
        if names.len() <= COMPARED_NAMES_MAX {
            let is_repeated = |at: &usize| names[..*at].iter().any(|name| bytes(name) == bytes(&names[*at]));
            return (1..names.len()).find(is_repeated).map(|at| names[at]);
        }
        names.sort_unstable_by_key(|name| (name.end - name.start, bytes(name)));
        names.windows(2).find(|pair| bytes(&pair[0]) == bytes(&pair[1])).map(|pair| pair[0])
    }
}

struct ValueSeed<'b> {
    builder: &'b mut Builder,
    name: Span,
    depth: usize,
}

impl ValueSeed<'_> {
    /// Adds a token, and returns its position.
    fn push(&mut self, kind: Kind) -> usize {
        let tokens = &mut self.builder.tree.tokens;
        tokens.push(Token { name: self.name, next: tokens.len() as u32 + 1, kind });
        tokens.len() - 1
    }

    fn open<E: de::Error>(&mut self) -> Result<usize, E> {
        if self.depth == DEPTH_MAX {
            return Err(self.builder.fail(Unreadable::TooDeep));
        }
        Ok(self.push(Kind::Null))
    }

    fn close(&mut self, at: usize, kind: Kind) {
        let tokens = &mut self.builder.tree.tokens;
        tokens[at] = Token { name: self.name, next: tokens.len() as u32, kind };
    }

    fn child(&mut self, name: Span) -> ValueSeed<'_> {
        ValueSeed { builder: self.builder, name, depth: self.depth + 1 }
    }
}

impl<'de> DeserializeSeed<'de> for ValueSeed<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for ValueSeed<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(mut self) -> Result<(), E> {
        self.push(Kind::Null);
        Ok(())
    }

    fn visit_bool<E>(mut self, value: bool) -> Result<(), E> {
        self.push(Kind::Boolean(value));
        Ok(())
    }

    fn visit_u64<E>(mut self, value: u64) -> Result<(), E> {
        self.push(Kind::Number(value.into()));
        Ok(())
    }

    fn visit_i64<E>(mut self, value: i64) -> Result<(), E> {
        self.push(Kind::Number(value.into()));
        Ok(())
    }

    fn visit_f64<E>(mut self, value: f64) -> Result<(), E> {
        self.push(Number::from_f64(value).map_or(Kind::Null, Kind::Number));
        Ok(())
    }

    fn visit_str<E>(mut self, value: &str) -> Result<(), E> {
        let span = self.builder.tree.store(value);
        self.push(Kind::String(span));
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let at = self.open()?;
        let mut count = 0_u32;
        loop {
            let item = items.next_element_seed(self.child(Span::default()));
            if item.inspect_err(|_| self.builder.unwind(|_| count.to_string()))?.is_none() {
                break;
            }
            count += 1;
        }
        self.close(at, Kind::Array(count));
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut members: A) -> Result<(), A::Error> {
        let at = self.open()?;
        let start = self.builder.names.len();
        while let Some(name) = members.next_key_seed(NameSeed(&mut self.builder.tree))? {
            self.builder.names.push(name);
            let member = members.next_value_seed(self.child(name));
            member.inspect_err(|_| self.builder.unwind(|tree| tree.text(name).to_owned()))?;
        }
        // Backends differ in which of the two they use.
        if let Some(name) = self.builder.duplicate(start) {
            let path = vec![self.builder.tree.text(name).to_owned()];
            return Err(self.builder.fail(Unreadable::Duplicate(path)));
        }
        let count = self.builder.names.len() - start;
        self.builder.names.truncate(start);
        self.close(at, Kind::Object(count as u32));
        Ok(())
    }
}

struct NameSeed<'t>(&'t mut Tree);

impl<'de> DeserializeSeed<'de> for NameSeed<'_> {
    type Value = Span;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Span, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for NameSeed<'_> {
    type Value = Span;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a name")
    }

    fn visit_str<E>(self, name: &str) -> Result<Span, E> {
        Ok(self.0.store(name))
    }
}

/// More names are sorted instead of being compared in pairs.
const COMPARED_NAMES_MAX: usize = 16;
