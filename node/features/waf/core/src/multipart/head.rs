//! Reads the type of a multipart body and the heads of its parts, as browsers and the libraries of clients write them.

use std::borrow::Cow;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use percent_encoding::percent_decode;

/// The parameters of `multipart/form-data`.
pub(super) struct MediaType {
    pub(super) boundary: String,
    pub(super) charset: Option<String>,
}

/// The head of a part, with decoded names.
#[derive(Debug, Default)]
pub(super) struct PartHead {
    pub(super) name: Vec<u8>,
    /// The different spellings of its file name that are not empty.
    pub(super) file_names: Vec<Vec<u8>>,
    /// Whether all backends take it for a file.
    is_file: bool,
    /// The other lines, with their line breaks.
    other_lines: Vec<u8>,
}

struct Parameter<'t> {
    name: &'t [u8],
    value: Cow<'t, [u8]>,
    is_quoted: bool,
}

impl MediaType {
    pub(super) fn read(value: &[u8]) -> Option<Self> {
        // Backends differ in which of several they take, and some search the whole header.
        if String::from_utf8_lossy(value).to_ascii_lowercase().matches("boundary=").count() != 1
            || value.contains(&b'\\')
        {
            return None;
        }
        let mut boundary = None;
        let mut charset = None;
        for Parameter { name, value, is_quoted } in parameters(value)?.1 {
            let value = String::from_utf8(value.into_owned()).ok()?;
            let has_only = |others: &str| {
                value.chars().all(|character| character.is_ascii_alphanumeric() || others.contains(character))
            };
            let is_boundary = (1..=BOUNDARY_BYTES_MAX).contains(&value.len())
                && value.trim() == value
                && has_only(if is_quoted { "'()*+_-./:=?, " } else { "'()*+_-./:=?" })
                && !value.starts_with('\'');
            let is_charset = has_only("_-") && !value.to_ascii_lowercase().contains("boundary");
            match name.to_ascii_lowercase().as_slice() {
                b"boundary" if is_boundary => boundary = Some(value),
                b"charset" if is_charset && charset.is_none() => charset = Some(value),
                _ => return None,
            }
        }
        // The rules do not list it, although it is a part of those that they do.
        charset.take_if(|charset| charset.eq_ignore_ascii_case("us-ascii"));
        Some(Self { boundary: boundary?, charset })
    }
}

impl PartHead {
    /// Reads lines without the last line break.
    pub(super) fn read(text: &[u8]) -> Option<Self> {
        let mut head = Self::default();
        let mut names: Vec<Vec<u8>> = Vec::new();
        let mut media_type = None;
        for line in [text, b"\r\n"].concat().split_inclusive(|byte| *byte == b'\n') {
            let content = line.strip_suffix(b"\r\n")?;
            let (name, value) = content.split_at(content.iter().position(|byte| *byte == b':')?);
            let name = name.to_ascii_lowercase();
            let value = value[1..].trim_ascii();
            let is_valid = name.first().is_some_and(u8::is_ascii_alphabetic)
                && name.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
                && !content.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t');
            if !is_valid || names.contains(&name) || names.len() == LINES_MAX {
                return None;
            }
            let lowercase = value.to_ascii_lowercase();
            match (name.as_slice(), lowercase.as_slice()) {
                (b"content-disposition", _) => head.read_disposition(value)?,
                // The rules refuse this header, although these values change nothing.
                (b"content-transfer-encoding", b"binary" | b"8bit" | b"7bit") => {}
                // Some backends search all lines for it.
                _ if memchr::memmem::find(&content.to_ascii_lowercase(), b"content-disposition")
                    .is_some() =>
                {
                    return None;
                }
                (b"content-type", _) => media_type = Some(lowercase.clone()),
                _ => head.other_lines.extend_from_slice(line),
            }
            names.push(name);
        }
        if let Some(media_type) = media_type.filter(|media_type| !media_type.is_empty()) {
            head.add_type(&media_type);
        }
        names.iter().any(|name| name == b"content-disposition").then_some(head)
    }

    /// The engine refuses a part with any charset, so it gets only parameters that can change what a field's bytes mean.
    fn add_type(&mut self, lowercase: &[u8]) {
        // Apps often give their files the type of the whole body. Without a boundary, it cannot have parts.
        self.is_file &= !lowercase.starts_with(b"multipart/")
            || matches!(lowercase, b"multipart/form-data" | b"multipart/form-data; charset=utf-8");
        let is_harmless = |parameter: &Parameter<'_>| {
            parameter.name == b"charset"
                && PLAIN_CHARSETS.iter().any(|plain| plain.as_bytes() == &*parameter.value)
        };
        let is_plain =
            self.is_file || parameters(lowercase).is_some_and(|(_, all)| all.iter().all(is_harmless));
        let kept = lowercase.split(|byte| is_plain && *byte == b';').next().unwrap_or_default();
        self.other_lines.extend_from_slice(&[b"Content-Type: ", kept, b"\r\n"].concat());
    }

    fn read_disposition(&mut self, value: &[u8]) -> Option<()> {
        let (b"form-data", parameters) = parameters(value)? else { return None };
        let mut name = None;
        let mut plain = None;
        let mut extended = None;
        for parameter in parameters {
            let (place, value) = match parameter.name {
                // For PHP, an apostrophe begins a quotation, which can hide the file name.
                b"name" if parameter.is_quoted || !parameter.value.contains(&b'\'') => {
                    (&mut name, decode_word(&parameter.value))
                }
                b"filename" if parameter.is_quoted || !parameter.value.starts_with(b"'") => {
                    (&mut plain, decode_word(&parameter.value))
                }
                b"filename*" => (&mut extended, decode_extended(&parameter.value)?),
                b"size" | b"filelength" if parameter.value.iter().all(u8::is_ascii_digit) => continue,
                _ => return None,
            };
            if value.iter().any(u8::is_ascii_control) || place.replace(value).is_some() {
                return None;
            }
        }
        // Backends take a part for a field if the file name that they prefer is missing or blank.
        let is_named = |name: &Vec<u8>| !String::from_utf8_lossy(name).trim().is_empty();
        // A word that is still encoded can be blank for them too.
        self.is_file = plain.as_ref().is_some_and(|name| is_named(name) && !name.starts_with(b"=?"))
            && extended.as_ref().is_none_or(is_named);
        self.name = name.unwrap_or_default();
        self.file_names = plain.into_iter().chain(extended).filter(is_named).collect();
        self.file_names.dedup();
        Some(())
    }

    pub(super) fn is_file(&self) -> bool {
        self.is_file
    }

    pub(super) fn shown_name(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.name)
    }

    /// Returns the lines of a field that has only this part's name.
    pub(super) fn written_name(&self) -> Vec<u8> {
        Self { name: self.name.clone(), ..Self::default() }.written(None)
    }

    /// Returns the lines for an engine, which needs a name.
    pub(super) fn written(&self, file_name: Option<&[u8]>) -> Vec<u8> {
        let mut lines = b"Content-Disposition: form-data".to_vec();
        write_parameter(&mut lines, "name", if self.name.is_empty() { b"unnamed" } else { &self.name });
        if let Some(file_name) = file_name {
            write_parameter(&mut lines, "filename", file_name);
        }
        lines.extend_from_slice(b"\r\n");
        lines.extend_from_slice(&self.other_lines);
        lines
    }
}

/// Returns a file name without its apostrophes if it is like `John's photo.jpg`. The rules refuse these only because
/// parsers could take them for quotes, which none does within a quoted string.
pub(super) fn without_apostrophes(file_name: &[u8]) -> Option<Vec<u8>> {
    let is_letter = |byte: &u8| byte.is_ascii_alphabetic() || !byte.is_ascii();
    let mut words = file_name.split(|byte| *byte == b'\'').rev().skip(1);
    let is_prose = file_name.contains(&b'\'')
        && words.all(|before| before.last().is_some_and(is_letter))
        && file_name
            .iter()
            .all(|byte| is_letter(byte) || byte.is_ascii_digit() || b"' _-.,()&".contains(byte));
    is_prose.then(|| file_name.iter().copied().filter(|byte| *byte != b'\'').collect())
}

fn write_parameter(line: &mut Vec<u8>, name: &str, value: &[u8]) {
    line.extend_from_slice(format!("; {name}=\"").as_bytes());
    for &byte in value {
        if matches!(byte, b'"' | b'\\') {
            line.push(b'\\');
        }
        line.push(byte);
    }
    line.push(b'"');
}

/// Splits a header into what precedes its first `;`, and its parameters.
fn parameters(text: &[u8]) -> Option<(&[u8], Vec<Parameter<'_>>)> {
    let until_semicolon = |text: &[u8]| text.iter().position(|byte| *byte == b';').unwrap_or(text.len());
    let (first, mut rest) = text.split_at(until_semicolon(text));
    let mut parameters = Vec::new();
    while !matches!(rest, b"" | b";") {
        rest = rest.strip_prefix(b";")?.trim_ascii_start();
        let (name, after) = rest.split_at(rest.iter().position(|byte| *byte == b'=')?);
        let after = &after[1..];
        let (value, following) = if let Some(quoted) = after.strip_prefix(b"\"") {
            let (value, following) = unquote(quoted)?;
            (Cow::Owned(value), following)
        } else {
            let (value, following) = after.split_at(until_semicolon(after));
            let value = value.trim_ascii_end();
            if value.iter().any(|byte| b"\"\\ \t,".contains(byte)) {
                return None;
            }
            (Cow::Borrowed(value), following)
        };
        parameters.push(Parameter { name, value, is_quoted: after.starts_with(b"\"") });
        rest = following.trim_ascii_start();
    }
    Some((first.trim_ascii(), parameters))
}

/// Returns a string up to its closing quote, and what follows that. Only quotes are escaped, because clients send the
/// backslashes of paths as they are.
fn unquote(mut text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    let mut value = Vec::new();
    loop {
        text = match text {
            // Backends disagree on whether such a quote ends the string.
            [] | [b'\\', b'\\', b'"', ..] => return None,
            [b'"', rest @ ..] => return Some((value, rest)),
            [b'\\', byte @ b'"', rest @ ..] | [byte, rest @ ..] => {
                value.push(*byte);
                rest
            }
        };
    }
}

/// Decodes the word of RFC 2047 in which .NET writes a name that is not ASCII. Other names stay as they are.
fn decode_word(name: &[u8]) -> Vec<u8> {
    let encoded = name.strip_prefix(b"=?utf-8?B?").and_then(|rest| rest.strip_suffix(b"?="));
    let decoded =
        encoded.and_then(|encoded| STANDARD.decode(encoded).ok()).filter(|decoded| !decoded.is_ascii());
    decoded.unwrap_or_else(|| name.to_vec())
}

/// Decodes a value of RFC 8187, in a charset that includes ASCII.
fn decode_extended(value: &[u8]) -> Option<Vec<u8>> {
    let [charset, _language, encoded] = value.split(|byte| *byte == b'\'').collect::<Vec<_>>()[..] else {
        return None;
    };
    let is_known = charset.eq_ignore_ascii_case(b"utf-8") || charset.eq_ignore_ascii_case(b"iso-8859-1");
    is_known.then(|| percent_decode(encoded).collect())
}

/// RFC 2046 allows 70, and some clients write more.
const BOUNDARY_BYTES_MAX: usize = 200;
/// In these charsets, bytes below 128 are ASCII, and no others are.
const PLAIN_CHARSETS: [&str; 5] = ["utf-8", "us-ascii", "iso-8859-1", "iso-8859-15", "windows-1252"];
const LINES_MAX: usize = 16;
