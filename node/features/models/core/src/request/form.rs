//! The multipart forms in which clients send audio and images.
//!
//! A provider gets a form that is written anew, so that it cannot find other fields in it than the gateway has.

use memchr::memmem;

use crate::error::ApiError;
use crate::json::{Json, MEMBERS_MAX, ObjectWriter, Quoted};

pub(super) struct Form<'a>(Vec<Field<'a>>);

struct Field<'a> {
    /// As in `svg[reasoning][effort]`.
    name: &'a str,
    /// `None` for text.
    file: Option<File<'a>>,
    content: &'a [u8],
}

struct File<'a> {
    name: &'a str,
    media_type: &'a str,
}

impl<'a> Form<'a> {
    /// The first line has the boundary, so the header `Content-Type` is not needed.
    pub(super) fn is_in(body: &[u8]) -> bool {
        body.trim_ascii_start().starts_with(b"--")
    }

    pub(super) fn parse(body: &'a [u8]) -> Result<Self, ApiError> {
        let fields = Self::fields(body.trim_ascii_start()).ok_or_else(|| {
            ApiError::invalid_body(format!(
                "The body must be a multipart form of at most {MEMBERS_MAX} named fields."
            ))
        })?;
        match fields.iter().find(|field| memmem::find(field.content, BOUNDARY.as_bytes()).is_some()) {
            Some(field) => Err(ApiError::invalid(field.name, "contains the boundary of the gateway's forms")),
            None => Ok(Self(fields)),
        }
    }

    fn fields(body: &'a [u8]) -> Option<Vec<Field<'a>>> {
        let first_line = memmem::find(&body[..body.len().min(DELIMITER_BYTES_MAX)], b"\r\n")?;
        let delimiter = [b"\r\n", &body[..first_line]].concat();
        let finder = memmem::Finder::new(&delimiter);
        let mut rest = &body[first_line..];
        let mut fields = Vec::new();
        while !rest.starts_with(b"--") {
            if fields.len() == MEMBERS_MAX {
                return None;
            }
            let end = finder.find(rest)?;
            fields.push(Field::parse(rest[..end].strip_prefix(b"\r\n")?)?);
            rest = &rest[end + delimiter.len()..];
        }
        Some(fields)
    }

    /// Returns the JSON that the form stands for, with a placeholder for each file.
    pub(super) fn to_json(&self) -> String {
        let mut json = ObjectWriter::new();
        for field in &self.0 {
            let text = if field.file.is_some() {
                r#"{"data":"a"}"#.into()
            } else {
                String::from_utf8_lossy(field.content)
            };
            let value = match field.key() {
                "stream" if text.eq_ignore_ascii_case("true") || text.eq_ignore_ascii_case("false") => {
                    text.to_ascii_lowercase()
                }
                "model" | "prompt" if field.file.is_none() => Quoted(&text).to_string(),
                // Servers parse the values that they expect to be JSON.
                _ => Json::parse(&text).map_or_else(|| Quoted(&text).to_string(), |value| value.to_string()),
            };
            let inner: Vec<_> = field.keys().skip(1).collect();
            json.add(
                field.key(),
                inner.iter().rfold(value, |value, key| ObjectWriter::new().with(key, value).finish()),
            );
        }
        json.finish()
    }

    /// Returns the body for a target, of the type [`CONTENT_TYPE`].
    pub(super) fn for_model(&self, model: &str) -> Vec<u8> {
        let model = Field { name: "model", file: None, content: model.as_bytes() };
        let kept = self.0.iter().filter(|field| !matches!(field.key(), "model" | "store"));
        let mut body = Vec::with_capacity(self.0.iter().map(|field| field.content.len() + 256).sum());
        for Field { name, file, content } in [&model].into_iter().chain(kept) {
            let file = file.as_ref().map_or_else(String::new, |File { name, media_type }| {
                format!("; filename=\"{}\"\r\nContent-Type: {}", plain(name), plain(media_type))
            });
            let head =
                format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"{file}\r\n\r\n");
            for bytes in [head.as_bytes(), content, b"\r\n"] {
                body.extend_from_slice(bytes);
            }
        }
        body.extend_from_slice(format!("--{BOUNDARY}--\r\n").as_bytes());
        body
    }
}

impl<'a> Field<'a> {
    fn parse(part: &'a [u8]) -> Option<Self> {
        let end = memmem::find(&part[..part.len().min(HEAD_BYTES_MAX)], b"\r\n\r\n")?;
        let head = str::from_utf8(&part[..end]).ok()?;
        let header = |name: &str| {
            let mut lines = head.split("\r\n").filter_map(|line| line.split_once(':'));
            lines.find(|(other, _)| other.eq_ignore_ascii_case(name)).map(|(_, value)| value)
        };
        let disposition = header("content-disposition")?;
        let name = parameter(disposition, "name")?;
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"_-.[]".contains(&byte);
        if name.len() > NAME_BYTES_MAX || !name.bytes().all(is_plain) || name.contains(BOUNDARY) {
            return None;
        }
        let mut field = Self { name, file: None, content: &part[end + 4..] };
        // Any other field is checked as text, and so must reach the provider as text.
        if FILE_KEYS.contains(&field.keys().last()?) {
            let media_type = header("content-type").and_then(|value| value.split(';').next());
            let media_type = media_type.map_or("application/octet-stream", str::trim);
            field.file = parameter(disposition, "filename").map(|name| File { name, media_type });
        }
        Some(field)
    }

    /// Returns the names of the nested members that the field stands for.
    fn keys(&self) -> impl Iterator<Item = &'a str> + use<'a> {
        self.name.split(['[', ']', '.']).filter(|key| !key.bytes().all(|byte| byte.is_ascii_digit()))
    }

    fn key(&self) -> &'a str {
        self.keys().next().unwrap_or_default()
    }
}

/// Returns a parameter of `Content-Disposition`.
fn parameter<'a>(disposition: &'a str, name: &str) -> Option<&'a str> {
    let mut rest = disposition.split_once(';')?.1;
    loop {
        let (key, after) = rest.split_once('=')?;
        let (value, after) = match after.strip_prefix('"') {
            Some(quoted) => quoted.split_once('"')?,
            None => after.split_once(';').unwrap_or((after, "")),
        };
        if key.trim_matches([';', ' ', '\t']).eq_ignore_ascii_case(name) {
            return Some(value.trim());
        }
        rest = after;
    }
}

/// Providers tell the format of a file by its name, of which the ending stays.
fn plain(text: &str) -> String {
    let is_plain = |letter: char| letter.is_alphanumeric() || " _-./+()".contains(letter);
    text.replace(|letter| !is_plain(letter), "_").replace(BOUNDARY, "_")
}

pub(super) const CONTENT_TYPE: &str = "multipart/form-data; boundary=graticule-form-5c1e8f0b72d94a36";
const BOUNDARY: &str = "graticule-form-5c1e8f0b72d94a36";
const FILE_KEYS: [&str; 7] =
    ["file", "image", "images", "mask", "markup", "audio", "known_speaker_references"];
/// A boundary has at most 70 characters.
const DELIMITER_BYTES_MAX: usize = 128;
const HEAD_BYTES_MAX: usize = 2048;
const NAME_BYTES_MAX: usize = 128;
