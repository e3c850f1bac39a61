//! Presents a tree to `jsonschema`, which cannot be interrupted. Every access costs steps, and once those are used up,
//! containers and strings appear empty, so that the library returns soon. Its result is then discarded.

use std::borrow::Cow;
use std::cmp::Ordering;

use jsonschema::json::{self, Json, NodeIdentity, cmp};
use jsonschema::{JsonType, ValidationError};
use serde_json::{Number, Value};

use super::{Kind, Span, Token, Tree};

/// The representation of JSON whose values are [`Node`]s.
pub(crate) struct Metered;

#[derive(Clone, Copy)]
pub(crate) struct Node<'t> {
    tree: &'t Tree,
    at: u32,
}

/// An array or object, and an iterator over its contents.
#[derive(Clone, Copy)]
pub(crate) struct Contents<'t> {
    next: Node<'t>,
    count: u32,
}

pub(crate) struct Members<'t>(Contents<'t>);

/// Returns whether an error was found while the library still saw the true values.
pub(crate) fn is_reliable(error: &ValidationError<'_>) -> bool {
    error.instance().is_null()
}

impl Json for Metered {
    type Node<'a> = Node<'a>;
    type PreparedKey = Box<str>;
    type StringBuffer = Tree;

    // A lookup is a pass over the members.
    const KEYS_PER_LOOKUP: usize = 1 << 16;
    const MEMBERS_PER_PROPERTY: usize = 1 << 16;
    const ACYCLIC: bool = true;

    fn prepare_key(key: &str) -> Box<str> {
        key.into()
    }

    fn with_string_node<T>(buffer: &mut Tree, string: &str, f: impl FnOnce(Node<'_>) -> T) -> T {
        buffer.text.clear();
        buffer.tokens.clear();
        let kind = Kind::String(buffer.store(string));
        buffer.tokens.push(Token { name: Span::default(), next: 1, kind });
        f(Node::root(buffer))
    }
}

impl<'t> Node<'t> {
    pub(crate) fn root(tree: &'t Tree) -> Self {
        Self { tree, at: 0 }
    }

    #[inline]
    fn token(self) -> &'t Token {
        &self.tree.tokens[self.at as usize]
    }

    #[inline]
    fn kind(self) -> &'t Kind {
        self.tree.meter.steps.afford(1);
        &self.token().kind
    }

    #[inline]
    fn name(self) -> &'t str {
        self.tree.text(self.token().name)
    }

    #[inline]
    fn contents(self, count: u32) -> Contents<'t> {
        Contents { next: Self { at: self.at + 1, ..self }, count }
    }

    fn equals(self, expected: &Value) -> bool {
        match (self.kind(), expected) {
            (Kind::Null, Value::Null) => true,
            (Kind::Boolean(own), Value::Bool(other)) => own == other,
            (Kind::Number(own), Value::Number(other)) => cmp::equal_numbers(&own, other),
            (Kind::String(own), Value::String(other)) => {
                self.tree.meter.steps.afford(other.len() as u64 / 64) && self.tree.text(*own) == other
            }
            (Kind::Array(count), Value::Array(items)) => {
                *count as usize == items.len()
                    && self.contents(*count).zip(items).all(|(own, other)| own.equals(other))
            }
            (Kind::Object(count), Value::Object(members)) => {
                let is_equal = |own: Self| members.get(own.name()).is_some_and(|other| own.equals(other));
                *count as usize == members.len() && self.contents(*count).all(is_equal)
            }
            _ => false,
        }
    }

    /// Appends bytes that are the same exactly for the values that JSON Schema calls equal.
    fn write_canonical(self, out: &mut Vec<u8>) {
        let write_text = |text: &str, out: &mut Vec<u8>| {
            self.tree.meter.steps.afford(text.len() as u64 / 32);
            out.extend((text.len() as u32).to_le_bytes());
            out.extend(text.as_bytes());
        };
        match self.kind() {
            Kind::Null => out.push(b'n'),
            Kind::Boolean(value) => out.push(if *value { b't' } else { b'f' }),
            Kind::Number(number) => {
                let float = number.as_f64().unwrap_or_default();
                let is_whole = float.fract() == 0.0 && float.abs() < 1e30;
                if let Some(whole) = number.as_i128().or(is_whole.then_some(float as i128)) {
                    out.push(b'i');
                    out.extend(whole.to_le_bytes());
                } else {
                    out.push(b'd');
                    out.extend(float.to_le_bytes());
                }
            }
            Kind::String(span) => {
                out.push(b's');
                write_text(self.tree.text(*span), out);
            }
            Kind::Array(count) => {
                out.push(b'[');
                self.contents(*count).for_each(|item| item.write_canonical(out));
                out.push(b']');
            }
            Kind::Object(count) => {
                let mut members: Vec<_> = self.contents(*count).collect();
                members.sort_unstable_by(|left, right| self.compare(left.name(), right.name()));
                out.push(b'{');
                for member in members {
                    out.push(b':');
                    write_text(member.name(), out);
                    member.write_canonical(out);
                }
                out.push(b'}');
            }
        }
    }

    fn compare(self, left: impl AsRef<[u8]>, right: impl AsRef<[u8]>) -> Ordering {
        self.tree.meter.steps.afford(1);
        left.as_ref().cmp(right.as_ref())
    }
}

impl<'t> json::Node<'t, Metered> for Node<'t> {
    type Object = Contents<'t>;
    type Array = Contents<'t>;
    type Number = &'t Number;

    #[inline]
    fn as_object(&self) -> Option<Contents<'t>> {
        if let Kind::Object(count) = self.kind() { Some(self.contents(*count)) } else { None }
    }

    #[inline]
    fn as_array(&self) -> Option<Contents<'t>> {
        if let Kind::Array(count) = self.kind() { Some(self.contents(*count)) } else { None }
    }

    #[inline]
    fn as_string(&self) -> Option<Cow<'t, str>> {
        let Kind::String(span) = self.kind() else { return None };
        let text = self.tree.text(*span);
        Some(Cow::Borrowed(if self.tree.meter.read_text(text.len()) { text } else { "" }))
    }

    #[inline]
    fn as_number(&self) -> Option<&'t Number> {
        if let Kind::Number(number) = self.kind() { Some(number) } else { None }
    }

    #[inline]
    fn as_boolean(&self) -> Option<bool> {
        if let Kind::Boolean(value) = self.kind() { Some(*value) } else { None }
    }

    #[inline]
    fn is_null(&self) -> bool {
        matches!(self.kind(), Kind::Null)
    }

    #[inline]
    fn json_type(&self) -> JsonType {
        match self.kind() {
            Kind::Null => JsonType::Null,
            Kind::Boolean(_) => JsonType::Boolean,
            Kind::Number(_) => JsonType::Number,
            Kind::String(_) => JsonType::String,
            Kind::Array(_) => JsonType::Array,
            Kind::Object(_) => JsonType::Object,
        }
    }

    #[inline]
    fn string_length(&self) -> Option<u64> {
        let Kind::String(span) = self.kind() else { return None };
        let text = self.tree.text(*span);
        let is_afforded = self.tree.meter.steps.afford(text.len() as u64 / 32);
        Some(if is_afforded { text.chars().count() as u64 } else { 0 })
    }

    fn equals_value(&self, expected: &Value) -> bool {
        self.equals(expected)
    }

    /// The library asks for this only to put it into an error. So errors have no value that could be quoted or copied, and
    /// have the mark for [`is_reliable`] instead.
    fn to_value(&self) -> Cow<'t, Value> {
        Cow::Owned(if self.tree.meter.make_error() { Value::Null } else { Value::Bool(false) })
    }

    #[inline]
    fn identity(&self) -> Option<NodeIdentity> {
        // The buffer for names, which has one token, has many values in turn.
        (self.tree.tokens.len() > 1).then(|| NodeIdentity::new(std::ptr::from_ref(self.token()).addr()))
    }
}

impl<'t> json::Object<'t, Metered> for Contents<'t> {
    type Node = Node<'t>;
    type MemberName = &'t str;
    type MembersIter = Members<'t>;

    #[inline]
    fn len(&self) -> usize {
        self.count as usize
    }

    #[inline]
    fn get(&self, key: &Box<str>) -> Option<Node<'t>> {
        let mut members = *self;
        members.find(|member| member.name() == &**key)
    }

    #[inline]
    fn members(&self) -> Members<'t> {
        Members(*self)
    }
}

impl<'t> json::Array<'t, Metered> for Contents<'t> {
    type Node = Node<'t>;
    type ElementsIter = Self;

    #[inline]
    fn len(&self) -> usize {
        self.count as usize
    }

    #[inline]
    fn elements(&self) -> Self {
        *self
    }

    /// Sorts, because the library's hash is the same for large integers that are close to each other.
    fn is_unique(&self) -> bool {
        if self.count < 2 {
            return true;
        }
        let mut bytes = Vec::new();
        let mut ranges = Vec::new();
        for item in *self {
            let start = bytes.len();
            item.write_canonical(&mut bytes);
            ranges.push(start..bytes.len());
        }
        let mut items: Vec<_> = ranges.into_iter().map(|range| &bytes[range]).collect();
        items.sort_unstable_by(|left, right| self.next.compare(left, right));
        items.windows(2).all(|pair| pair[0] != pair[1])
    }
}

#[expect(clippy::copy_iterator, reason = "a container is its position and a count")]
impl<'t> Iterator for Contents<'t> {
    type Item = Node<'t>;

    #[inline]
    fn next(&mut self) -> Option<Node<'t>> {
        if self.count == 0 || !self.next.tree.meter.descend() {
            return None;
        }
        let node = self.next;
        self.next.at = node.token().next;
        self.count -= 1;
        Some(node)
    }
}

impl<'t> Iterator for Members<'t> {
    type Item = (&'t str, Node<'t>);

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        let member = self.0.next()?;
        // Patterns may read names too.
        member.tree.meter.read_name(member.name().len()).then(|| (member.name(), member))
    }
}
