//! One parsed file: JSON or YAML, in the encodings in which editors save it.

use std::cell::OnceCell;

use graticule_node_openapi::{Fault, Json, json};

use crate::error::{Cause, ImportError, Mistake};
use crate::identifiers::Identifiers;
use crate::yaml;

pub(crate) struct Source {
    pub(crate) path: String,
    pub(crate) root: Json,
    text: String,
    is_json: bool,
    identifiers: OnceCell<Identifiers>,
}

impl Source {
    pub(crate) fn parse(path: &str, bytes: Vec<u8>) -> Result<Self, ImportError> {
        let mut text = decode(bytes).map_err(|mistake| mistake.in_file(path))?;
        let (root, is_json) = parse(path, &mut text).map_err(|mistake| mistake.in_file(path))?;
        Ok(Self { path: path.to_owned(), root, text, is_json, identifiers: OnceCell::new() })
    }

    /// Returns a file that is one string, such as the Markdown of a `description`.
    pub(crate) fn prose(path: &str, bytes: Vec<u8>) -> Result<Self, ImportError> {
        let root = decode(bytes).map_err(|mistake| mistake.in_file(path))?.replace("\r\n", "\n").into();
        Ok(Self {
            path: path.to_owned(),
            root,
            text: String::new(),
            is_json: true,
            identifiers: OnceCell::new(),
        })
    }

    pub(crate) fn identifiers(&self) -> &Identifiers {
        self.identifiers.get_or_init(|| Identifiers::of(&self.root))
    }

    /// Returns an error with the place of the value at `pointer`. This parses the text again.
    pub(crate) fn error(&self, pointer: &str, cause: impl Into<Cause>) -> ImportError {
        let locate = if self.is_json { json::locate } else { yaml::locate };
        let place = locate(&self.text, pointer);
        ImportError {
            file: self.path.as_str().into(),
            place,
            pointer: pointer.to_owned(),
            cause: cause.into(),
        }
    }
}

/// Returns the value, and whether the text is JSON. The name decides only about texts that could be either.
fn parse(path: &str, text: &mut String) -> Result<(Json, bool), Mistake> {
    let members = text.trim_start().strip_prefix(['{', '[']).map(str::trim_start);
    if members.is_some_and(|members| members.starts_with('"') || has_extension(path, &["json"])) {
        match json::parse(text) {
            Ok(value) => return Ok((value, true)),
            Err(invalid)
                if matches!(invalid.fault, Fault::Syntax(_)) && has_extension(path, &["yaml", "yml"]) => {}
            Err(invalid) => return Err(Mistake { place: invalid.place, cause: invalid.fault.into() }),
        }
    }
    Ok((yaml::parse(text)?, false))
}

pub(crate) fn has_extension(path: &str, extensions: &[&str]) -> bool {
    path.rsplit_once('.')
        .is_some_and(|(_, found)| extensions.iter().any(|known| found.eq_ignore_ascii_case(known)))
}

/// Decodes UTF-8 or UTF-16, with or without a byte order mark.
fn decode(mut bytes: Vec<u8>) -> Result<String, Mistake> {
    let text = match bytes.as_slice() {
        [0xff, 0xfe, rest @ ..] | rest @ [1..=0x7f, 0, ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] | rest @ [0, 1..=0x7f, ..] => utf16(rest, u16::from_be_bytes)?,
        _ => {
            if bytes.starts_with(&[0xef, 0xbb, 0xbf]) {
                bytes.drain(..3);
            }
            String::from_utf8(bytes).map_err(|error| {
                let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
                Mistake::at(&String::from_utf8_lossy(valid), valid.len(), Fault::Encoding)
            })?
        }
    };
    // The YAML parser takes NUL for the end, and would drop the rest.
    match text.find('\0') {
        Some(offset) => Err(Mistake::at(&text, offset, Fault::Encoding)),
        None => Ok(text),
    }
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, Mistake> {
    let (pairs, odd) = bytes.as_chunks();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = character.map_err(|_| Mistake::at(&text, text.len(), Fault::Encoding))?;
        text.push(character);
    }
    if odd.is_empty() { Ok(text) } else { Err(Mistake::at(&text, text.len(), Fault::Encoding)) }
}
