//! Finds values of a JSON text by pointers, and keeps its duplicate keys, order and escapes.

use std::fmt;
use std::ops::Range;

use graticule_node_policy::policy::WafField;
use jsonptr::Token;
use serde::de::{Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// A search for the values at some pointers. Every call must get the same text.
pub(crate) struct Search<'p> {
    /// The pointers, until the text has been checked.
    unstarted: Option<Vec<&'p str>>,
    /// The values that are still to be searched, each with the rests of the pointers that lead into it.
    pending: Vec<(Range<usize>, Vec<&'p str>)>,
    found: Vec<Range<usize>>,
    members_left: usize,
}

impl<'p> Search<'p> {
    pub(crate) fn new(pointers: Vec<&'p str>) -> Self {
        Self { unstarted: Some(pointers), pending: Vec::new(), found: Vec::new(), members_left: MEMBERS_MAX }
    }

    /// Reads values until they have had `bytes_min`. Returns `None` if the text is not JSON, or has too many members.
    pub(crate) fn advance(&mut self, text: &[u8], bytes_min: usize) -> Option<()> {
        let range_of = |value: &RawValue| {
            let start = value.get().as_ptr().addr() - text.as_ptr().addr();
            start..start + value.get().len()
        };
        let mut read_bytes = 0;
        if let Some(pointers) = self.unstarted.take() {
            self.pending.push((range_of(serde_json::from_slice(text).ok()?), pointers));
            read_bytes = text.len();
        }
        while read_bytes < bytes_min
            && let Some((range, pointers)) = self.pending.pop()
        {
            read_bytes += range.len();
            for (key, member) in members(str::from_utf8(&text[range]).ok()?)? {
                self.members_left = self.members_left.checked_sub(1)?;
                let rests: Vec<_> = pointers.iter().filter_map(|pointer| below(pointer, &key)).collect();
                if rests.contains(&"") {
                    self.found.push(range_of(member));
                } else if !rests.is_empty() {
                    self.pending.push((range_of(member), rests));
                }
            }
        }
        Some(())
    }

    /// Returns the text with `""` for each value that was found; `None` until the search has ended.
    pub(crate) fn result(&mut self, text: &[u8]) -> Option<Vec<u8>> {
        if self.unstarted.is_some() || !self.pending.is_empty() {
            return None;
        }
        self.found.sort_unstable_by_key(|value| value.start);
        let mut kept = Vec::with_capacity(text.len());
        let mut end = 0;
        for value in &self.found {
            kept.extend_from_slice(&text[end..value.start]);
            kept.extend_from_slice(b"\"\"");
            end = value.end;
        }
        kept.extend_from_slice(&text[end..]);
        Some(kept)
    }
}

/// Returns the rest of a pointer that leads through `key`.
fn below<'p>(pointer: &'p str, key: &str) -> Option<&'p str> {
    let pointer = pointer.strip_prefix('/')?;
    let (first, rest) = pointer.split_at(pointer.find('/').unwrap_or(pointer.len()));
    (first == key || first == "*").then_some(rest)
}

/// Calls `visit` with the pointers of the innermost values, in which positions are `*`.
pub(crate) fn for_each_leaf(text: &[u8], visit: &mut impl FnMut(&str)) {
    let mut pending =
        Vec::from_iter(serde_json::from_slice::<&RawValue>(text).map(|root| (String::new(), root)));
    while let Some((pointer, value)) = pending.pop() {
        let members = members(value.get()).unwrap_or_default();
        if members.is_empty() || pointer.matches('/').count() == WafField::LEVELS_MAX {
            visit(&pointer);
            continue;
        }
        for (key, member) in members {
            pending.push((
                format!("{pointer}/{}", if value.get().starts_with('[') { "*" } else { &key }),
                member,
            ));
        }
    }
}

/// Returns whether the names of all values are too long together. An engine names each value by all keys above it, so
/// 22 KB with one long key can take it half a minute. It parses as it goes, so this also reads text that ends badly.
pub(crate) fn has_excessive_names(text: &[u8]) -> bool {
    // The lengths of the names of the enclosing containers.
    let mut containers = Vec::new();
    let mut name_bytes = 0;
    let mut total_bytes = 0;
    let mut token_bytes = 0;
    let mut bytes = text.iter();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => {
                let before = bytes.len();
                while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
                    bytes.next();
                }
                token_bytes = before - bytes.len();
            }
            b':' => name_bytes = containers.last().unwrap_or(&0) + std::mem::take(&mut token_bytes),
            b'{' | b'[' => {
                containers.push(name_bytes);
                name_bytes += ".array_999".len();
            }
            b',' | b'}' | b']' => {
                if std::mem::take(&mut token_bytes) > 0 {
                    total_bytes += name_bytes;
                }
                if *byte != b',' {
                    name_bytes = containers.pop().unwrap_or(0);
                }
            }
            _ => token_bytes += usize::from(byte.is_ascii_graphic()),
        }
        if total_bytes + name_bytes > NAME_BYTES_MAX {
            return true;
        }
    }
    false
}

/// Returns the members of an object or array, with their keys as pointers spell them.
fn members(value: &str) -> Option<Vec<(String, &RawValue)>> {
    if !value.starts_with(['{', '[']) {
        return Some(Vec::new());
    }
    serde_json::Deserializer::from_str(value).deserialize_any(Members).ok()
}

/// Stops at [`MEMBERS_MAX`], after which the parser fails on the rest.
struct Members;

impl<'t> Visitor<'t> for Members {
    type Value = Vec<(String, &'t RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while members.len() < MEMBERS_MAX
            && let Some((key, value)) = object.next_entry::<String, _>()?
        {
            members.push((
                if key.contains(['~', '/']) { Token::new(key).encoded().to_owned() } else { key },
                value,
            ));
        }
        Ok(members)
    }

    fn visit_seq<A: SeqAccess<'t>>(self, mut array: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while members.len() < MEMBERS_MAX
            && let Some(value) = array.next_element()?
        {
            members.push((members.len().to_string(), value));
        }
        Ok(members)
    }
}

const NAME_BYTES_MAX: usize = 128 << 10;
/// Bounds a worker's time for one body. Members within skipped values do not count, and 128 KiB cannot have more.
const MEMBERS_MAX: usize = 65_536;

#[cfg(test)]
mod tests {
    use super::*;

    fn without(text: &str, pointers: &[&str]) -> Option<String> {
        let mut search = Search::new(pointers.to_vec());
        search.advance(text.as_bytes(), usize::MAX)?;
        search.result(text.as_bytes()).map(|text| String::from_utf8(text).unwrap())
    }

    #[test]
    fn duplicate_keys_of_neighbours_stay_byte_for_byte() {
        let text = r#" {"b":"\u0078", "a": "1\"", "b":2,"\u0061":[3],"c":{"a":4},"ab":5} "#;
        let expected = r#" {"b":"\u0078", "a": "", "b":2,"\u0061":"","c":{"a":4},"ab":5} "#;
        assert_eq!(without(text, &["/a"]).unwrap(), expected);
    }

    #[test]
    fn pointers_have_positions_wildcards_and_escapes() {
        let text = r#"{"l":[{"t":1,"u":2},{"t":3,"u":4},5],"l/0":6,"l/1/u":7}"#;
        let expected = r#"{"l":[{"t":"","u":2},{"t":"","u":""},5],"l/0":"","l/1/u":7}"#;
        assert_eq!(without(text, &["/l/*/t", "/l/1/u", "/l~10"]).unwrap(), expected);
    }

    #[test]
    fn long_key_counts_for_each_value_below_it() {
        let key = r#"k\"]"#.repeat(5_000);
        let values = "1,".repeat(900);
        for (text, expected) in [
            (format!(r#"{{"{key}" : [{values}1]}}"#), true),
            (format!(r#"{{"{key}":{{"a":[[],{values}"#), true),
            (format!(r#"{{"{key}":[1],"a":[{values}1]}}"#), false),
            (format!(r#"{{"a":["{key}",{values}1]}}"#), false),
        ] {
            assert_eq!(has_excessive_names(text.as_bytes()), expected);
        }
    }

    #[test]
    fn invalid_or_huge_text_is_left_to_the_engine() {
        let long = format!("[{}0]", "0,".repeat(MEMBERS_MAX));
        for text in ["", r#"{"a":"#, r#"{"a":1}{"b":2}"#, &"[".repeat(100_000), &long] {
            assert_eq!(without(text, &["/*"]), None);
        }
        assert_eq!(without(&format!("[{long}]"), &["/0"]).unwrap(), r#"[""]"#);
    }
}
