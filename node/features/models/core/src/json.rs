//! JSON that is parsed one level at a time, so that values are copied exactly as they were written.

use std::borrow::Cow;
use std::fmt::{self, Display, Write};

use serde::de::{Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;

/// The text of a valid JSON value. What is absent reads as `null`.
#[derive(Clone, Copy, derive_more::Display)]
pub(crate) struct Json<'a>(&'a str);

impl<'a> Json<'a> {
    pub(crate) const NULL: Self = Self("null");

    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        serde_json::from_str::<&RawValue>(text).ok().map(|raw| Self(raw.get()))
    }

    pub(crate) fn raw(self) -> &'a str {
        self.0
    }

    pub(crate) fn is_null(self) -> bool {
        self.0 == "null"
    }

    pub(crate) fn is_string(self) -> bool {
        self.0.starts_with('"')
    }

    pub(crate) fn is_empty_array(self) -> bool {
        self.0.strip_prefix('[').is_some_and(|rest| rest.trim_ascii_start() == "]")
    }

    /// Replaces `null` by `default`, which must be JSON.
    pub(crate) fn or(self, default: &'a str) -> Self {
        if self.is_null() { Self(default) } else { self }
    }

    pub(crate) fn as_bool(self) -> Option<bool> {
        self.0.parse().ok()
    }

    pub(crate) fn as_u64(self) -> Option<u64> {
        self.0.strip_suffix(".0").unwrap_or(self.0).parse().ok()
    }

    pub(crate) fn as_f64(self) -> Option<f64> {
        self.0.parse().ok()
    }

    pub(crate) fn as_object(self) -> Option<Object<'a>> {
        self.0.starts_with('{').then(|| Object::parse(self.0).ok())?
    }

    pub(crate) fn as_array(self) -> Option<Vec<Self>> {
        self.0
            .starts_with('[')
            .then(|| serde_json::Deserializer::from_str(self.0).deserialize_seq(ArrayVisitor).ok())?
    }

    /// Returns the content of a string, which is empty for other values.
    pub(crate) fn text(self) -> Cow<'a, str> {
        match self.escaped() {
            escaped if escaped.contains('\\') => {
                serde_json::from_str::<String>(self.0).unwrap_or_default().into()
            }
            plain => plain.into(),
        }
    }

    /// Returns what is between the quotes of a string, which is empty for other values.
    pub(crate) fn escaped(self) -> &'a str {
        self.0.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')).unwrap_or_default()
    }

    /// Returns the members of an object, and none for other values.
    pub(crate) fn members(self) -> Object<'a> {
        self.as_object().unwrap_or_default()
    }

    /// Returns the members of each element of an array, and nothing for other values.
    pub(crate) fn objects(self) -> impl Iterator<Item = Object<'a>> {
        self.as_array().into_iter().flatten().map(Self::members)
    }
}

/// The members of an object, in order and with unescaped keys.
#[derive(Default)]
pub(crate) struct Object<'a>(Vec<(Key<'a>, Json<'a>)>);

#[derive(Deserialize)]
pub(crate) struct Key<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

impl<'a> Object<'a> {
    pub(crate) fn parse(text: &'a str) -> serde_json::Result<Self> {
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let object = deserializer.deserialize_map(ObjectVisitor)?;
        deserializer.end()?;
        Ok(object)
    }

    /// The values must be JSON.
    pub(crate) fn of(members: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        Self(members.map(|(key, value)| (Key(key.into()), Json(value))).collect())
    }

    pub(crate) fn get(&self, name: &str) -> Json<'a> {
        self.0.iter().rfind(|(key, _)| key.0 == name).map_or(Json("null"), |(_, value)| *value)
    }

    /// Returns the member `type`, by which both formats tell objects apart.
    pub(crate) fn kind(&self) -> Cow<'a, str> {
        self.get("type").text()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&str, Json<'a>)> {
        self.0.iter().map(|(key, value)| (&*key.0, *value))
    }

    /// Begins a copy that lacks the members `names`.
    pub(crate) fn without(&self, names: &[&str]) -> ObjectWriter {
        let kept = self.iter().filter(|(key, _)| !names.contains(key));
        kept.fold(ObjectWriter::new(), |writer, (key, value)| writer.with(key, value))
    }
}

/// An object that is being written. Values must display as JSON.
#[derive(derive_more::Display)]
#[display("{}}}", self.0)]
pub(crate) struct ObjectWriter(String);

impl ObjectWriter {
    pub(crate) fn new() -> Self {
        let mut text = String::with_capacity(128);
        text.push('{');
        Self(text)
    }

    /// Begins an object with the member `type`.
    pub(crate) fn of_kind(kind: &str) -> Self {
        Self::new().with("type", Quoted(kind))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.len() == 1
    }

    pub(crate) fn add(&mut self, key: &str, value: impl Display) {
        if !self.is_empty() {
            self.0.push(',');
        }
        let _ = write!(self.0, "{}:{value}", Quoted(key));
    }

    pub(crate) fn with(mut self, key: &str, value: impl Display) -> Self {
        self.add(key, value);
        self
    }

    /// Adds the member `key` of `source`, unless it is null.
    pub(crate) fn copying(self, key: &str, source: &Object<'_>) -> Self {
        self.with_any(key, source.get(key))
    }

    /// Adds a member, unless its value is null.
    pub(crate) fn with_any(self, key: &str, value: Json<'_>) -> Self {
        if value.is_null() { self } else { self.with(key, value) }
    }

    pub(crate) fn finish(mut self) -> String {
        self.0.push('}');
        self.0
    }
}

/// Displays text as a JSON string.
pub(crate) struct Quoted<'a>(pub(crate) &'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.bytes().any(|byte| matches!(byte, ..b' ' | b'"' | b'\\')) {
            serde_json::Value::from(self.0).fmt(f)
        } else {
            write!(f, "\"{}\"", self.0)
        }
    }
}

/// Displays text that is already escaped as a JSON string.
pub(crate) struct Escaped<'a>(pub(crate) &'a str);

impl Display for Escaped<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        ["\"", self.0, "\""].into_iter().try_for_each(|text| f.write_str(text))
    }
}

/// Returns text as it is between the quotes of a JSON string.
pub(crate) fn escape(text: &str) -> String {
    let quoted = Quoted(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

/// Returns whether escaped text has only white space.
pub(crate) fn is_blank(mut escaped: &str) -> bool {
    let is_space = |digits: &str| {
        u32::from_str_radix(digits, 16).ok().and_then(char::from_u32).is_some_and(char::is_whitespace)
    };
    loop {
        escaped = escaped.trim_start();
        escaped = match escaped.as_bytes() {
            [] => return true,
            [b'\\', b'n' | b'r' | b't' | b'f', ..] => &escaped[2..],
            [b'\\', b'u', ..] if escaped.get(2..6).is_some_and(is_space) => &escaped[6..],
            _ => return false,
        };
    }
}

/// Displays values as a JSON array.
pub(crate) struct Array<'a, T>(pub(crate) &'a [T]);

impl<T: Display> Display for Array<'_, T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('[')?;
        for (index, element) in self.0.iter().enumerate() {
            write!(f, "{}{element}", if index == 0 { "" } else { "," })?;
        }
        f.write_char(']')
    }
}

struct ObjectVisitor;

impl<'a> Visitor<'a> for ObjectVisitor {
    type Value = Object<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(8);
        while let Some((key, value)) = map.next_entry::<Key<'a>, &RawValue>()? {
            if members.len() == MEMBERS_MAX {
                return Err(A::Error::custom("too many members"));
            }
            members.push((key, Json(value.get())));
        }
        Ok(Object(members))
    }
}

struct ArrayVisitor;

impl<'a> Visitor<'a> for ArrayVisitor {
    type Value = Vec<Json<'a>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an array")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut sequence: A) -> Result<Self::Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = sequence.next_element::<&RawValue>()? {
            if elements.len() == ELEMENTS_MAX {
                return Err(A::Error::custom("too many elements"));
            }
            elements.push(Json(element.get()));
        }
        Ok(elements)
    }
}

pub(crate) const MEMBERS_MAX: usize = 256;
pub(crate) const ELEMENTS_MAX: usize = 100_000;

#[cfg(test)]
mod tests {
    use super::*;

    /// The JSON library uses this key internally. A client must not be able to make a body unreadable with it.
    #[test]
    fn member_may_have_any_key() {
        let input = r#"{"$serde_json::private::RawValue":"x"}"#;
        assert_eq!(Object::parse(&format!(r#"{{"input":{input}}}"#)).unwrap().get("input").raw(), input);
    }
}
