//! Parses JSON within the limits of descriptions, and finds the place of a value in its text.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::value::RawValue;

use crate::invalid::{DEPTH_MAX, Fault, Invalid, Place, VALUES_MAX};
use crate::pointer;
use crate::tree::Json;

/// Parses a text, after a scan that allocates little has found it within the limits of nesting and values.
pub fn parse(text: &str) -> Result<Json, Invalid> {
    let duplicate = scan(text)?;
    let value = serde_json::from_str(text).map_err(|error| {
        let line: usize = text.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
        let message = error.to_string();
        let message = message.rsplit_once(" at line ").map_or(message.as_str(), |(message, _)| message);
        Invalid::at(text, line + error.column().saturating_sub(1), Fault::Syntax(message.to_owned()))
    })?;
    duplicate.map_or(Ok(value), Err)
}

/// Returns the place of the value at `pointer`, or of its nearest ancestor that exists.
pub fn locate(text: &str, pointer: &str) -> Option<Place> {
    let mut value: &RawValue = serde_json::from_str(text).ok()?;
    for key in pointer::keys(pointer) {
        let Some(child) = child(value, &key) else { break };
        value = child;
    }
    Some(Place::of(text, value.get().as_ptr().addr() - text.as_ptr().addr()))
}

fn child<'t>(parent: &'t RawValue, key: &str) -> Option<&'t RawValue> {
    if parent.get().starts_with('[') {
        let items: Vec<&RawValue> = serde_json::from_str(parent.get()).ok()?;
        return items.get(key.parse::<usize>().ok()?).copied();
    }
    serde_json::from_str::<BTreeMap<String, &RawValue>>(parent.get()).ok()?.remove(key)
}

/// Checks the limits. Returns the first duplicate key, which is a mistake only if the text turns out to be JSON.
fn scan(text: &str) -> Result<Option<Invalid>, Invalid> {
    let mut open: Vec<BTreeSet<&str>> = Vec::new();
    let mut duplicate = None;
    let mut string = None;
    let mut values = 1;
    let mut previous = b' ';
    let mut bytes = text.bytes().enumerate();
    while let Some((offset, byte)) = bytes.next() {
        if byte.is_ascii_whitespace() {
            continue;
        }
        if matches!(previous, b'{' | b'[' | b',') && !matches!(byte, b'}' | b']') {
            values += 1;
        }
        if values > VALUES_MAX {
            return Err(Invalid::at(text, offset, Fault::TooManyValues));
        }
        previous = byte;
        match byte {
            b'"' => string = end_of_string(&mut bytes).map(|end| (offset, &text[offset + 1..end])),
            b'{' | b'[' if open.len() == DEPTH_MAX => return Err(Invalid::at(text, offset, Fault::TooDeep)),
            b'{' | b'[' => open.push(BTreeSet::new()),
            b'}' | b']' => drop(open.pop()),
            b':' => {
                if let (Some(keys), Some((start, key)), None) = (open.last_mut(), string.take(), &duplicate)
                    && !keys.insert(key)
                {
                    duplicate = Some(Invalid::at(text, start, Fault::DuplicateKey(Fault::excerpt(key))));
                }
            }
            _ => {}
        }
    }
    Ok(duplicate)
}

/// Consumes the rest of a string, and returns the offset of its closing quote.
fn end_of_string(bytes: &mut impl Iterator<Item = (usize, u8)>) -> Option<usize> {
    loop {
        match bytes.next()? {
            (offset, b'"') => return Some(offset),
            (_, b'\\') => _ = bytes.next(),
            _ => {}
        }
    }
}
