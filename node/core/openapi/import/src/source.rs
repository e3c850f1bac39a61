//! One parsed file: JSON or YAML, in the encodings in which editors save it.

use std::cell::OnceCell;

use graticule_node_base::encoding::decode;
use graticule_node_openapi::{Fault, Invalid, Json, json};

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
    pub(crate) fn parse(path: &str, bytes: &[u8]) -> Result<Self, ImportError> {
        let mut text = text_of(path, bytes)?;
        let (root, is_json) = parse(path, &mut text).map_err(|mistake| mistake.in_file(path))?;
        Ok(Self { path: path.to_owned(), root, text, is_json, identifiers: OnceCell::new() })
    }

    /// Returns a file that is one string, such as the Markdown of a `description`.
    pub(crate) fn prose(path: &str, bytes: &[u8]) -> Result<Self, ImportError> {
        let root = text_of(path, bytes)?.replace("\r\n", "\n").into();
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

fn text_of(path: &str, bytes: &[u8]) -> Result<String, ImportError> {
    let text = decode(bytes).map_err(|error| {
        let Invalid { place, fault, .. } = error.into();
        Mistake { place, cause: fault.into() }.in_file(path)
    })?;
    // The parser of YAML would take a NUL for the end of the file.
    if let Some(offset) = text.find('\0') {
        return Err(Mistake::at(&text, offset, Fault::Encoding).in_file(path));
    }
    Ok(text.into_owned())
}
