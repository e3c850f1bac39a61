//! Divides a JSON text with many values into texts that an engine accepts.
//!
//! Each value keeps the keys above it. Under the same keys, a string is inspected once, and of the numbers, booleans and
//! nulls only the first, because they cannot contain an attack.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use graticule_node_base::waf_outcome::WafResult;
use serde::de::IgnoredAny;

/// The work on one text, in steps between which a worker can serve other requests.
pub struct JsonDivision<'t> {
    text: &'t [u8],
    read_bytes: usize,
    /// The containers around the next value.
    containers: Vec<Container<'t>>,
    /// The key of the next value, with its quotes; empty in an array.
    key: &'t [u8],
    /// Numbers each sequence of keys, by the number of its container and its last key.
    paths: BTreeMap<(usize, &'t [u8]), usize>,
    seen: BTreeSet<(usize, &'t [u8])>,
    values: usize,
    name_bytes: usize,
    piece: Piece,
    pieces: Vec<Bytes>,
}

struct Container<'t> {
    key: &'t [u8],
    is_array: bool,
    path: usize,
    name_bytes: usize,
}

/// The text that is being written.
#[derive(Default)]
struct Piece {
    text: Vec<u8>,
    /// The brackets that close the containers which it has opened, outermost first.
    closers: Vec<u8>,
    values: usize,
    name_bytes: usize,
}

impl<'t> JsonDivision<'t> {
    /// Returns `None` if the text has few values, or is invalid. The engine then gets it as it is.
    pub fn new(text: &'t [u8]) -> Option<Self> {
        let has_many = memchr::memchr_iter(b',', text).count() >= PIECE_VALUES_MAX;
        (has_many && serde_json::from_slice::<IgnoredAny>(text).is_ok()).then(|| Self {
            text,
            read_bytes: 0,
            containers: Vec::new(),
            key: &[],
            paths: BTreeMap::new(),
            seen: BTreeSet::new(),
            values: 0,
            name_bytes: 0,
            piece: Piece::default(),
            pieces: Vec::new(),
        })
    }

    /// Does some of the work. At the end, it returns the texts to inspect, or none if the original has few values after all.
    pub fn step(&mut self) -> Result<Option<Vec<Bytes>>, WafResult> {
        let end = self.text.len().min(self.read_bytes + STEP_BYTES);
        while self.read_bytes < end {
            let token = token(&self.text[self.read_bytes..]);
            self.read_bytes += token.len();
            self.handle(token)?;
        }
        if self.read_bytes < self.text.len() {
            return Ok(None);
        }
        self.end_piece();
        Ok(Some(if self.values > PIECE_VALUES_MAX { std::mem::take(&mut self.pieces) } else { Vec::new() }))
    }

    fn handle(&mut self, token: &'t [u8]) -> Result<(), WafResult> {
        let expects_key = self.key.is_empty() && self.containers.last().is_some_and(|inner| !inner.is_array);
        match token {
            b"{" | b"[" => {
                let (path, name_bytes) = self.path()?;
                let key = std::mem::take(&mut self.key);
                self.containers.push(Container { key, is_array: token == b"[", path, name_bytes });
            }
            b"}" | b"]" => {
                self.containers.pop();
                if self.piece.closers.len() > self.containers.len() {
                    self.piece.text.extend(self.piece.closers.pop());
                }
            }
            [b',' | b':' | b' ' | b'\t' | b'\r' | b'\n'] => {}
            _ if expects_key => self.key = token,
            _ => self.add_value(token)?,
        }
        Ok(())
    }

    /// Returns the number of the next value's path, and the length of the name that an engine gives it.
    fn path(&mut self) -> Result<(usize, usize), WafResult> {
        let (outer, outer_bytes) =
            self.containers.last().map_or((0, 0), |inner| (inner.path, inner.name_bytes));
        let name_bytes = outer_bytes + if self.key.is_empty() { ".array_0".len() } else { self.key.len() };
        let new = self.paths.len() + 1;
        if name_bytes > NAME_BYTES_MAX || new > PATHS_MAX {
            return Err(WafResult::Unreadable);
        }
        Ok((*self.paths.entry((outer, self.key)).or_insert(new), name_bytes))
    }

    fn add_value(&mut self, value: &'t [u8]) -> Result<(), WafResult> {
        let (path, name_bytes) = self.path()?;
        let key = std::mem::take(&mut self.key);
        self.values += 1;
        if !self.seen.insert((path, if value.starts_with(b"\"") { value } else { &[] })) {
            return Ok(());
        }
        self.name_bytes += name_bytes;
        if self.seen.len() > VALUES_MAX || self.name_bytes > ALL_NAME_BYTES_MAX {
            return Err(WafResult::Unreadable);
        }
        for container in &self.containers[self.piece.closers.len()..] {
            self.piece.write(container.key, if container.is_array { b"[" } else { b"{" });
            self.piece.closers.push(if container.is_array { b']' } else { b'}' });
        }
        self.piece.write(key, value);
        self.piece.values += 1;
        self.piece.name_bytes += name_bytes;
        if self.piece.values == PIECE_VALUES_MAX || self.piece.name_bytes >= PIECE_NAME_BYTES_MAX {
            self.end_piece();
        }
        Ok(())
    }

    fn end_piece(&mut self) {
        let Piece { mut text, closers, values, .. } = std::mem::take(&mut self.piece);
        if values > 0 {
            text.extend(closers.iter().rev());
            self.pieces.push(text.into());
        }
    }
}

impl Piece {
    fn write(&mut self, key: &[u8], token: &[u8]) {
        if !matches!(self.text.last(), None | Some(b'{' | b'[')) {
            self.text.push(b',');
        }
        if !key.is_empty() {
            self.text.extend_from_slice(key);
            self.text.push(b':');
        }
        self.text.extend_from_slice(token);
    }
}

/// Returns the first token of the rest of a valid text. Each blank is a token.
fn token(text: &[u8]) -> &[u8] {
    let length = if text.starts_with(b"\"") {
        let mut bytes = text[1..].iter();
        while bytes.find(|byte| matches!(byte, b'"' | b'\\')) == Some(&b'\\') {
            bytes.next();
        }
        text.len() - bytes.len()
    } else {
        text.iter().take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte)).count().max(1)
    };
    &text[..length]
}

/// The different values of one text that are inspected.
const VALUES_MAX: usize = 10_000;
const PATHS_MAX: usize = 2 * VALUES_MAX;
const NAME_BYTES_MAX: usize = 1 << 10;
const ALL_NAME_BYTES_MAX: usize = 1 << 20;
/// An engine refuses 1,000 arguments, including those of the query.
const PIECE_VALUES_MAX: usize = 500;
const PIECE_NAME_BYTES_MAX: usize = 32 << 10;
const STEP_BYTES: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn divide(text: &str) -> Result<Vec<Bytes>, WafResult> {
        let mut division = JsonDivision::new(text.as_bytes()).unwrap();
        loop {
            if let Some(pieces) = division.step()? {
                return Ok(pieces);
            }
        }
    }

    #[test]
    fn numbers_and_repetitions_are_inspected_once_and_duplicate_keys_twice() {
        let items = r#"{"n": -1.5e+3, "t": "a\"]", "e": []}, "#.repeat(600);
        let pieces =
            divide(&format!(r#"{{"l": [{items}{{"t": "b", "t": "c", "": true}}], "t": "b"}}"#)).unwrap();
        assert_eq!(pieces, [r#"{"l":[{"n":-1.5e+3,"t":"a\"]"},{"t":"b","t":"c","":true}],"t":"b"}"#]);
    }

    #[test]
    fn every_string_is_in_a_piece_under_its_keys() {
        let words: Vec<_> = (0..1_234).map(|number| json!(format!("w{number}"))).collect();
        let pieces = divide(&json!({ "a": [words] }).to_string()).unwrap();
        let words_of = |piece: &Bytes| {
            serde_json::from_slice::<Value>(piece).unwrap()["a"][0].as_array().unwrap().clone()
        };
        assert_eq!((pieces.len(), pieces.iter().flat_map(words_of).collect::<Vec<_>>()), (3, words));
    }

    #[test]
    fn limits_apply_and_short_or_invalid_texts_stay_whole() {
        let words =
            |count: usize| json!((0..count).map(|number| number.to_string()).collect::<Vec<_>>()).to_string();
        assert!(divide(&words(VALUES_MAX)).is_ok());
        assert_eq!(divide(&words(VALUES_MAX + 1)), Err(WafResult::Unreadable));
        assert_eq!(
            divide(&json!({ "k".repeat(2_000): vec![1; 900] }).to_string()),
            Err(WafResult::Unreadable)
        );
        assert_eq!(divide(&json!([",".repeat(900)]).to_string()), Ok(Vec::new()));
        assert!(JsonDivision::new(format!("[{}", "1,".repeat(900)).as_bytes()).is_none());
    }
}
