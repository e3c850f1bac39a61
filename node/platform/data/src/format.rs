//! The results of loading a stored file, and the check for a format that a later release has written.

use serde::Deserialize;

/// Why a decoder refuses a file. It has no message, because those of parsers quote keys and the data of tenants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invalid {
    Damaged,
    /// Only decoders of binary formats need this.
    Newer,
    /// It names another node, region or mesh, and is deleted.
    Foreign,
}

/// The result of loading a file.
#[derive(Debug, PartialEq, Eq)]
pub enum Loaded<T> {
    Current(T),
    Absent,
    /// It was damaged or foreign, and is out of the way now.
    Discarded,
    /// A later release has written it, so it cannot be replaced.
    Newer,
}

impl<T> Loaded<T> {
    pub fn current(self) -> Option<T> {
        if let Self::Current(contents) = self { Some(contents) } else { None }
    }
}

impl Invalid {
    /// Refuses JSON with a later `format`, and text with a first line such as `graticule-members 2`.
    pub fn check_format(contents: &[u8]) -> Result<(), Self> {
        if version(contents).is_some_and(|version| version > VERSION) { Err(Self::Newer) } else { Ok(()) }
    }
}

impl From<serde_json::Error> for Invalid {
    fn from(error: serde_json::Error) -> Self {
        tracing::debug!(category = ?error.classify(), column = error.column(), "cannot parse a stored file");
        Self::Damaged
    }
}

impl From<std::str::Utf8Error> for Invalid {
    fn from(_: std::str::Utf8Error) -> Self {
        Self::Damaged
    }
}

fn version(contents: &[u8]) -> Option<u64> {
    #[derive(Deserialize)]
    struct Head {
        format: u64,
    }
    // This spares large files a second pass.
    if contents.starts_with(br#"{"format":1,"#) {
        return Some(1);
    }
    if contents.starts_with(b"{") {
        return Some(Head::deserialize(&mut serde_json::Deserializer::from_slice(contents)).ok()?.format);
    }
    let heading = contents.strip_prefix(b"# ").unwrap_or(contents).strip_prefix(b"graticule")?;
    let line = str::from_utf8(heading.split(|byte| *byte == b'\n').next()?).ok()?;
    line.split(' ').find_map(|word| word.parse().ok())
}

/// The version that all formats with such a marker have so far.
const VERSION: u64 = 1;
