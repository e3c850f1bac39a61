//! Normalizes request paths, so that no alternative spelling of a path bypasses the rules for it.
//!
//! Backends interpret `/%65u/x`, `//eu/x` and `/eu%2fx` as `/eu/x`, so a rule for `/eu` must match them
//! too. Backends differ on `;`, on encoded backslashes and on dot segments. A path that contains one of them has a
//! normalized form for each interpretation, and is forwarded only if the same rules apply to all forms.
//!
//! Normalized paths are only used for matching; the request is forwarded with its original path.
//! Matching is case-sensitive: rules for a case-insensitive backend must cover all upper-case and
//! lower-case variants of a path.

use std::borrow::Cow;

use graticule_node_base::Reason;

mod dot_segments;
mod segment;

use segment::{HEX, PathByte, Segment, form_of, stays_encoded};

/// The normalized forms of one path, under every interpretation that backends use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NormalizedPath<'a> {
    /// The form that rules match. Borrowed if the path is already normalized.
    ///
    /// Visible ASCII characters other than `%` are decoded, including `/`, and all other bytes are
    /// percent-encoded with upper-case digits. Empty segments are removed, except for a trailing `/`.
    /// Path parameters (from `;` to the end of the segment) are removed, and an encoded backslash
    /// becomes `/`. Dot segments are resolved.
    pub path: Cow<'a, str>,
    /// The forms for backends that interpret `;`, a backslash or a dot segment differently; at most
    /// [`ALTERNATIVES_MAX`], and none for a path without them. No rule can match a segment that still contains one of
    /// them. The directory that `..` climbs to is among the forms, so that a path never leaves a prefix that is replaced.
    pub alternatives: Vec<String>,
}

/// Maximum number of [`NormalizedPath::alternatives`] of a path.
pub const ALTERNATIVES_MAX: usize = 15;

/// Normalizes `path`, which must not include a query. The `*` of an OPTIONS request for the whole server
/// becomes `/`.
///
/// Fails with [`Reason::BadRequest`] if the path does not begin with `/`, climbs above the root under any
/// interpretation, has too many forms, or contains a malformed escape, NUL or an unencoded backslash.
pub fn read(path: &str) -> Result<NormalizedPath<'_>, Reason> {
    let only = |path| Ok(NormalizedPath { path, alternatives: Vec::new() });
    match path {
        "*" => only(Cow::Borrowed("/")),
        path if !path.starts_with('/') => Err(Reason::BadRequest),
        path if is_normalized(path) => only(Cow::Borrowed(path)),
        path => normalize_all(path),
    }
}

/// Returns whether one of the [alternatives](NormalizedPath::alternatives) of a path has a segment `.` or `..`.
pub fn has_dot_segments(alternatives: &[String]) -> bool {
    alternatives.iter().flat_map(|form| form.split('/')).any(|segment| matches!(segment, "." | ".."))
}

/// Returns whether `path` is that of one HTTP-01 challenge, whose token is in base64url (RFC 8555, section 8.3).
pub fn is_acme_token_path(path: &str) -> bool {
    path.strip_prefix("/.well-known/acme-challenge/").is_some_and(|token| {
        !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
    })
}

/// Returns whether `path` is valid and already normalized.
fn is_normalized(path: &str) -> bool {
    let mut bytes = path.bytes();
    let plain = std::iter::from_fn(|| {
        bytes.next().map(|byte| match byte {
            b'%' => escaped(&mut bytes.by_ref().take_while(|digit| HEX.contains(digit)))
                .is_some_and(stays_encoded),
            byte => byte.is_ascii_graphic() && !b";\\".contains(&byte),
        })
    })
    .all(|plain| plain);
    let mut segments = path.strip_suffix('/').unwrap_or(path).split('/').skip(1);
    plain && (path == "/" || segments.all(|segment| !matches!(segment, "" | "." | "..")))
}

/// One interpretation of a path.
#[derive(Debug, Clone, Copy)]
struct Interpretation {
    parameters: Parameters,
    /// Whether a backslash separates segments, as it does on Windows.
    backslash_separates: bool,
}

/// The treatment of path parameters: `;` and the rest of the segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Parameters {
    /// Parameters are removed after percent-decoding.
    RemovedAfterDecoding,
    /// Parameters are removed before percent-decoding, as in servlet containers: an encoded `/` does not
    /// end them, and an encoded `;` does not begin them.
    RemovedBeforeDecoding,
    /// Parameters are part of the segment.
    Retained,
}

fn normalize_all(path: &str) -> Result<NormalizedPath<'_>, Reason> {
    let decoded = decode(path)?;
    let has = |byte| decoded.iter().any(|path_byte| path_byte.byte == byte);
    let parameters = if has(b';') {
        &[Parameters::RemovedAfterDecoding, Parameters::RemovedBeforeDecoding, Parameters::Retained][..]
    } else {
        &[Parameters::Retained]
    };
    let backslashes = if has(b'\\') { &[true, false][..] } else { &[false] };
    let interpretations = parameters.iter().flat_map(|parameters| {
        backslashes
            .iter()
            .map(|separates| Interpretation { parameters: *parameters, backslash_separates: *separates })
    });
    let mut forms: Vec<String> = Vec::new();
    let mut add = |form: String| {
        if !forms.contains(&form) {
            forms.push(form);
        }
        if forms.len() > 1 + ALTERNATIVES_MAX { Err(Reason::BadRequest) } else { Ok(()) }
    };
    for interpretation in interpretations {
        let segments = interpretation.split(&decoded);
        if segments.iter().any(Segment::is_dots) {
            if path.len() > DOTTED_PATH_BYTES_MAX {
                return Err(Reason::BadRequest);
            }
            dot_segments::for_each_form(&segments, &mut add)?;
        }
        add(form_of(&segments))?;
    }
    let path = Cow::Owned(forms.remove(0));
    Ok(NormalizedPath { path, alternatives: forms })
}

/// Decodes the percent-escapes of a path.
fn decode(path: &str) -> Result<Vec<PathByte>, Reason> {
    let mut decoded = Vec::with_capacity(path.len());
    let mut bytes = path.bytes();
    while let Some(raw) = bytes.next() {
        let path_byte = match raw {
            b'%' => PathByte { byte: escaped(&mut bytes).ok_or(Reason::BadRequest)?, is_encoded: true },
            b'\\' => return Err(Reason::BadRequest),
            byte => PathByte { byte, is_encoded: false },
        };
        if path_byte.byte == b'\0' {
            return Err(Reason::BadRequest);
        }
        decoded.push(path_byte);
    }
    Ok(decoded)
}

fn escaped(bytes: &mut impl Iterator<Item = u8>) -> Option<u8> {
    let mut digit = || char::from(bytes.next()?).to_digit(16);
    let high = digit()?;
    let low = digit()?;
    u8::try_from(high << 4 | low).ok()
}

impl Interpretation {
    /// Returns all segments, including empty ones.
    fn split(self, decoded: &[PathByte]) -> Vec<Segment<'_>> {
        let mut segments = Vec::new();
        // The first byte is always `/`.
        let mut start = 1;
        let mut parameters = None;
        for at in 1..=decoded.len() {
            if decoded.get(at).is_none_or(|path_byte| self.separates(*path_byte, parameters.is_some())) {
                let text = &decoded[start..parameters.take().unwrap_or(at)];
                segments.push(Segment { text, follows_escape: decoded[start - 1].is_encoded });
                start = at + 1;
            } else if parameters.is_none() && self.begins_parameters(decoded[at]) {
                parameters = Some(at);
            }
        }
        segments
    }

    fn separates(self, path_byte: PathByte, in_parameters: bool) -> bool {
        let is_separator = path_byte.byte == b'/' || (path_byte.byte == b'\\' && self.backslash_separates);
        let is_hidden =
            in_parameters && path_byte.is_encoded && self.parameters == Parameters::RemovedBeforeDecoding;
        is_separator && !is_hidden
    }

    fn begins_parameters(self, path_byte: PathByte) -> bool {
        path_byte.byte == b';'
            && match self.parameters {
                Parameters::RemovedAfterDecoding => true,
                Parameters::RemovedBeforeDecoding => !path_byte.is_encoded,
                Parameters::Retained => false,
            }
    }
}

/// The maximum length of a path with dot segments, which takes longer to read. It suffices for every key of S3.
const DOTTED_PATH_BYTES_MAX: usize = 4 * 1024;

#[cfg(test)]
mod tests;
