//! A JSON value that takes little memory.
//!
//! A description consists of objects with one or two members. `serde_json::Value` allocates 640 bytes for each of them,
//! and this type 48 for each member. Both sort members by key, so they print the same text. This one also remembers the
//! order in which they were written.

use std::ops::Index;
use std::{fmt, mem};

use serde::de::{MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::{Number, Value};

/// A JSON value. Indexing it with a missing key gives `null`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub enum Json {
    #[default]
    Null,
    Bool(bool),
    Number(Number),
    String(Box<str>),
    Array(Box<[Json]>),
    Object(Members),
}

/// The members of an object, sorted by key. Every addition or removal copies them, so add many at once.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Members(Box<[Member]>);

#[derive(Debug, Clone, Eq)]
struct Member {
    key: Box<str>,
    value: Json,
    /// Ascends in the order in which the members were added. Comparisons ignore it.
    rank: usize,
}

/// Serializes a value with its members in the order in which they were written.
struct AsWritten<'j>(&'j Json);

impl Json {
    pub fn get(&self, key: &str) -> Option<&Self> {
        self.as_object()?.get(key)
    }

    /// Returns the members of an object. Other values have none.
    pub fn members(&self) -> impl Iterator<Item = (&str, &Self)> {
        self.as_object().into_iter().flat_map(Members::iter)
    }

    /// Returns the items of a list. Other values have none.
    pub fn items(&self) -> &[Self] {
        self.as_array().unwrap_or_default()
    }

    /// Returns the number of values in this one, including itself.
    pub fn count(&self) -> usize {
        1 + self.members().map(|(_, member)| member).chain(self.items()).map(Self::count).sum::<usize>()
    }

    pub fn as_object(&self) -> Option<&Members> {
        if let Self::Object(members) = self { Some(members) } else { None }
    }

    pub fn as_array(&self) -> Option<&[Self]> {
        if let Self::Array(items) = self { Some(items) } else { None }
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    pub fn as_f64(&self) -> Option<f64> {
        if let Self::Number(number) = self { number.as_f64() } else { None }
    }

    pub fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub fn is_true(&self) -> bool {
        matches!(self, Self::Bool(true))
    }

    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// Returns whether this object is marked with `x-internal`, so that it is not to be published.
    pub fn is_internal(&self) -> bool {
        let mark = &self["x-internal"];
        mark.is_true() || mark.as_str().is_some_and(|text| text.eq_ignore_ascii_case("true"))
    }

    /// Returns compact JSON with all members in the order in which they were written.
    pub fn to_string_as_written(&self) -> String {
        // All keys are strings, so this cannot fail.
        serde_json::to_string(&AsWritten(self)).unwrap_or_default()
    }

    /// Returns a copy for other libraries, which can be ten times as large.
    pub fn to_value(&self) -> Value {
        serde_json::json!(self)
    }
}

impl Members {
    pub fn get(&self, key: &str) -> Option<&Json> {
        self.position(key).map(|at| &self.0[at].value)
    }

    pub fn get_mut(&mut self, key: &str) -> Option<&mut Json> {
        self.position(key).map(|at| &mut self.0[at].value)
    }

    pub fn remove(&mut self, key: &str) -> Option<Json> {
        let at = self.position(key)?;
        let mut members = mem::take(&mut self.0).into_vec();
        let removed = members.remove(at);
        self.0 = members.into();
        Some(removed.value)
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&str, &mut Json) -> bool) {
        let mut members = mem::take(&mut self.0).into_vec();
        members.retain_mut(|member| keeps(&member.key, &mut member.value));
        self.0 = members.into();
    }

    pub fn keys(&self) -> impl ExactSizeIterator<Item = &str> {
        self.0.iter().map(|member| &*member.key)
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Json)> {
        self.0.iter().map(|member| (&*member.key, &member.value))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (&str, &mut Json)> {
        self.0.iter_mut().map(|member| (&*member.key, &mut member.value))
    }

    /// Returns the members in the order in which they were written.
    pub fn as_written(&self) -> impl Iterator<Item = (&str, &Json)> {
        let mut members: Vec<_> = self.0.iter().collect();
        members.sort_unstable_by_key(|member| member.rank);
        members.into_iter().map(|member| (&*member.key, &member.value))
    }

    /// Returns the members in the order in which they were written.
    pub fn into_vec(mut self) -> Vec<(Box<str>, Json)> {
        self.0.sort_unstable_by_key(|member| member.rank);
        self.0.into_iter().map(|member| (member.key, member.value)).collect()
    }

    /// Returns a number that is greater for members that were written later.
    pub(crate) fn rank(&self, key: &str) -> Option<usize> {
        self.position(key).map(|at| self.0[at].rank)
    }

    fn position(&self, key: &str) -> Option<usize> {
        self.0.binary_search_by(|member| (*member.key).cmp(key)).ok()
    }
}

impl PartialEq for Member {
    fn eq(&self, other: &Self) -> bool {
        self.key == other.key && self.value == other.value
    }
}

/// Of several members with one key, the value of the last stays, in the place of the first.
impl<K: Into<Box<str>>> Extend<(K, Json)> for Members {
    fn extend<I: IntoIterator<Item = (K, Json)>>(&mut self, more: I) {
        let mut members = mem::take(&mut self.0).into_vec();
        let ranks = members.iter().map(|member| member.rank + 1).max().unwrap_or(0)..;
        members.extend(more.into_iter().zip(ranks).map(|((key, value), rank)| Member {
            key: key.into(),
            value,
            rank,
        }));
        members.sort_by(|one, other| one.key.cmp(&other.key));
        members.dedup_by(|later, first| {
            let is_repeated = later.key == first.key;
            if is_repeated {
                first.value = mem::take(&mut later.value);
            }
            is_repeated
        });
        // Allocators often keep the spare capacity of a block that shrinks.
        let mut exact = Vec::with_capacity(members.len());
        exact.append(&mut members);
        self.0 = exact.into();
    }
}

impl<K: Into<Box<str>>> FromIterator<(K, Json)> for Json {
    fn from_iter<I: IntoIterator<Item = (K, Json)>>(all: I) -> Self {
        let mut members = Members::default();
        members.extend(all);
        Self::Object(members)
    }
}

impl From<String> for Json {
    fn from(text: String) -> Self {
        Self::String(text.into())
    }
}

impl From<Value> for Json {
    fn from(value: Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(flag) => Self::Bool(flag),
            Value::Number(number) => Self::Number(number),
            Value::String(text) => text.into(),
            Value::Array(items) => Self::Array(items.into_iter().map(Self::from).collect()),
            Value::Object(members) => members.into_iter().map(|(key, member)| (key, member.into())).collect(),
        }
    }
}

impl Index<&str> for Json {
    type Output = Self;

    fn index(&self, key: &str) -> &Self {
        self.get(key).unwrap_or(&Self::Null)
    }
}

impl fmt::Display for Json {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&serde_json::to_string(self).map_err(|_| fmt::Error)?)
    }
}

impl Serialize for Members {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.iter())
    }
}

impl Serialize for AsWritten<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self.0 {
            Json::Array(items) => serializer.collect_seq(items.iter().map(AsWritten)),
            Json::Object(members) => {
                serializer.collect_map(members.as_written().map(|(key, member)| (key, AsWritten(member))))
            }
            scalar => scalar.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(JsonVisitor)
    }
}

struct JsonVisitor;

impl<'de> Visitor<'de> for JsonVisitor {
    type Value = Json;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<Json, E> {
        Ok(Json::Null)
    }

    fn visit_bool<E>(self, flag: bool) -> Result<Json, E> {
        Ok(Json::Bool(flag))
    }

    fn visit_i64<E>(self, number: i64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_u64<E>(self, number: u64) -> Result<Json, E> {
        Ok(Json::Number(number.into()))
    }

    fn visit_f64<E>(self, number: f64) -> Result<Json, E> {
        Ok(Number::from_f64(number).map_or(Json::Null, Json::Number))
    }

    fn visit_str<E>(self, text: &str) -> Result<Json, E> {
        Ok(Json::String(text.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Json, A::Error> {
        std::iter::from_fn(|| items.next_element::<Json>().transpose())
            .collect::<Result<_, _>>()
            .map(Json::Array)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Json, A::Error> {
        std::iter::from_fn(|| members.next_entry::<Box<str>, Json>().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_order_survives_edits() {
        let mut json: Json = serde_json::from_str(r#"{"z":1,"y":2,"m":[{"b":1,"a":2}]}"#).unwrap();
        let Json::Object(members) = &mut json else { panic!("{json}") };
        members.remove("y");
        members.extend([("a", Json::Null), ("z", Json::Bool(true))]);
        assert_eq!(json.to_string_as_written(), r#"{"z":true,"m":[{"b":1,"a":2}],"a":null}"#);
    }

    #[test]
    fn text_is_that_of_serde_json() {
        let text = r#"{"b": [null, true, -0, -1, 1.0, 1e300, 18446744073709551615, 18446744073709551616, [], {}],
            "a": 1, "ä": "\n\u0001\ud83d\udc15", "\u0061": 2, "": {"z": 0, "Z": 0}}"#;
        let json: Json = serde_json::from_str(text).unwrap();
        let value: Value = serde_json::from_str(text).unwrap();
        assert_eq!(json.to_string(), value.to_string());
        assert_eq!(json.to_value(), value);
        assert_eq!(json, Json::from(value));
    }
}
