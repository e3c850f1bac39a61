//! Tells uploads and gRPC from the bodies that are inspected whole. A type alone never decides that, because backends
//! may ignore it.

use graticule_node_http::headers::Headers;
use http::Method;
use serde::de::IgnoredAny;

/// What the head of a request claims about its body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyType {
    Multipart,
    Grpc,
    /// The whole body is one file, unless its [`Contents`] say otherwise.
    File,
    Other,
}

/// What the beginning of an alleged file looks like.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Contents {
    /// JSON, XML, a form or a Java object, in which a backend may find fields.
    Fields,
    Text,
    Binary,
}

impl BodyType {
    pub fn of(method: &Method, headers: &Headers, is_http2_pool: bool) -> Self {
        if !matches!(*method, Method::POST | Method::PUT | Method::PATCH)
            || headers.in_any_spelling("content-type").count() > usize::from(headers.contains("content-type"))
        {
            return Self::Other;
        }
        let value =
            String::from_utf8_lossy(headers.get("content-type").unwrap_or_default()).to_ascii_lowercase();
        let media_type = value.split(';').next().unwrap_or_default().trim();
        match media_type {
            "multipart/form-data" => Self::Multipart,
            // Some backends look for these words anywhere in the header.
            _ if value.contains(',') || value.contains("urlencoded") || value.contains("multipart") => {
                Self::Other
            }
            _ if media_type == "application/grpc" || media_type.starts_with("application/grpc+") => {
                if is_http2_pool && method == Method::POST {
                    Self::Grpc
                } else {
                    Self::Other
                }
            }
            "" | "text/plain" if method == Method::PUT => Self::File,
            _ if is_file_type(media_type) => Self::File,
            _ => Self::Other,
        }
    }
}

fn is_file_type(media_type: &str) -> bool {
    let is_listed = FILE_TYPES.split(' ').any(|listed| match listed.strip_suffix('*') {
        Some(prefix) => media_type.starts_with(prefix),
        None => media_type == listed,
    });
    is_listed && !media_type.ends_with("+xml") && !media_type.ends_with("+json")
}

impl Contents {
    /// How much of a body [`of`](Self::of) reads.
    pub const SAMPLE_BYTES: usize = 4 << 10;

    pub fn of(start: &[u8]) -> Self {
        let sample = &start[..start.len().min(Self::SAMPLE_BYTES)];
        // Without its mark and its zeros, the ASCII of UTF-16 and UTF-32 looks like that of UTF-8.
        let narrow: Vec<u8> = sample.iter().copied().filter(|byte| *byte != 0).collect();
        let unmarked = BYTE_ORDER_MARKS.iter().find_map(|mark| narrow.strip_prefix(*mark)).unwrap_or(&narrow);
        let text = unmarked.trim_ascii_start();
        let is_padding = text.is_empty() && !unmarked.is_empty();
        if is_padding || sample.starts_with(JAVA_OBJECT) || has_fields(text) {
            Self::Fields
        } else if text_bytes(sample) == sample.len() {
            Self::Text
        } else {
            Self::Binary
        }
    }
}

fn has_fields(text: &[u8]) -> bool {
    // Encrypted data can begin with any few characters.
    let is_readable = text_bytes(text) >= text.len().min(READABLE_BYTES_MIN);
    let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_-.%+[]&".contains(byte);
    match text {
        [b'{' | b'[', ..] => {
            let first = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>().next();
            is_readable || first.is_some_and(|value| value.err().is_none_or(|error| error.is_eof()))
        }
        [b'<', ..] => is_readable,
        _ => is_readable && text.iter().find(|byte| !is_in_name(byte)) == Some(&b'='),
    }
}

/// Returns the length of the beginning that is UTF-8 without control characters. Its last character may be cut off.
fn text_bytes(bytes: &[u8]) -> usize {
    let invalid = str::from_utf8(bytes).err().filter(|error| error.error_len().is_some());
    let valid = &bytes[..invalid.map_or(bytes.len(), |error| error.valid_up_to())];
    valid.iter().take_while(|byte| !byte.is_ascii_control() || byte.is_ascii_whitespace()).count()
}

const FILE_TYPES: &str = "image/* video/* audio/* font/* model/* text/csv binary/octet-stream application/octet-stream \
    application/offset+octet-stream application/pdf application/zip application/x-zip-compressed application/gzip \
    application/x-gzip application/x-tar application/x-7z-compressed application/x-bzip2 application/x-xz application/zstd \
    application/epub+zip application/wasm application/msword application/vnd.ms-* application/vnd.openxmlformats-* \
    application/vnd.oasis.opendocument.*";
const BYTE_ORDER_MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];
const JAVA_OBJECT: &[u8] = b"\xac\xed\x00\x05";
const READABLE_BYTES_MIN: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn type_depends_on_method_and_pool() {
        let of = |method, types: &[&str], is_http2_pool| {
            BodyType::of(
                &method,
                &types.iter().map(|value| ("content-type", *value)).collect(),
                is_http2_pool,
            )
        };
        assert_eq!(of(Method::POST, &["application/grpc+proto"], true), BodyType::Grpc);
        assert_eq!(of(Method::POST, &["application/grpc"], false), BodyType::Other);
        assert_eq!(of(Method::POST, &["Image/PNG"], false), BodyType::File);
        assert_eq!(of(Method::PUT, &[], false), BodyType::File);
        for types in [
            &[][..],
            &["text/plain"],
            &["image/svg+xml"],
            &["image/png", "text/xml"],
            &["image/png,text/xml"],
        ] {
            assert_eq!(of(Method::POST, types, true), BodyType::Other, "{types:?}");
        }
        assert_eq!(of(Method::GET, &["image/png"], false), BodyType::Other);
    }

    #[test]
    fn fields_are_recognised_behind_padding_and_before_garbage() {
        for start in [
            &b" {\"a\":\"\xff\"}\x01\x02"[..],
            b"\xff\xfe[\x001\x00]\x00",
            b"\xef\xbb\xbf<order><note/></order>\x01",
            b"note=a+rather+long+text&b=\x01",
            b"\n\n\n",
            b"\xac\xed\x00\x05",
        ] {
            assert_eq!(Contents::of(start), Contents::Fields, "{start:?}");
        }
        for start in [
            &b"\x89PNG\r\n"[..],
            b"\0\0\0\0",
            b"{\x01\xff",
            b"<a\x01\xff",
            b"a=\x01\xff",
            b"%PDF-1.7\n%\xe2\xe3\xcf",
        ] {
            assert_eq!(Contents::of(start), Contents::Binary, "{start:?}");
        }
        assert_eq!(Contents::of(b"name,price\r\nGr\xc3"), Contents::Text);
    }
}
