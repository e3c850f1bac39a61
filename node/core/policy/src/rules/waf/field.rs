//! The names of the fields that the firewall can skip, such as `json:/text`.

use std::str::FromStr;

use http::HeaderName;

/// A field of a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}:{name}", self.kind.into_str())]
pub struct WafField {
    pub kind: FieldKind,
    /// Decoded. In lower case for a header, and a pointer of RFC 6901 for JSON, in which `*` is any key or position.
    pub name: Box<str>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum FieldKind {
    Query,
    Form,
    Cookie,
    Header,
    Json,
    /// The name of an uploaded file.
    File,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum WafFieldError {
    #[error(
        "expected `query:NAME`, `form:NAME`, `cookie:NAME`, `header:NAME`, `file:NAME` or `json:/POINTER`"
    )]
    Kind,
    #[error("expected a valid name of 1 to {NAME_BYTES_MAX} bytes after the colon")]
    Name,
    #[error(
        "expected a JSON pointer of at most {} levels, such as `json:/items/*/text`",
        WafField::LEVELS_MAX
    )]
    Pointer,
    #[error("the engine needs this header to read the request; use `skip_rules` or `body = false`")]
    Needed,
}

impl FieldKind {
    const ALL: [Self; 6] = [Self::Query, Self::Form, Self::Cookie, Self::Header, Self::Json, Self::File];
}

impl WafField {
    /// The depth of a pointer. A worker reads a body once for each level.
    pub const LEVELS_MAX: usize = 8;

    pub fn new(kind: FieldKind, name: &str) -> Result<Self, WafFieldError> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
            return Err(WafFieldError::Name);
        }
        match kind {
            FieldKind::Header => {
                match name.parse::<HeaderName>().map_err(|_| WafFieldError::Name)?.as_str() {
                    "host" | "content-type" | "content-length" | "content-encoding" => {
                        Err(WafFieldError::Needed)
                    }
                    name => Ok(Self { kind, name: name.into() }),
                }
            }
            FieldKind::Json if !is_pointer(name) => Err(WafFieldError::Pointer),
            _ => Ok(Self { kind, name: name.into() }),
        }
    }
}

fn is_pointer(text: &str) -> bool {
    text.starts_with('/')
        && text.matches('/').count() <= WafField::LEVELS_MAX
        && text.split('~').skip(1).all(|escaped| escaped.starts_with(['0', '1']))
}

impl FromStr for WafField {
    type Err = WafFieldError;

    fn from_str(text: &str) -> Result<Self, WafFieldError> {
        let (label, name) = text.split_once(':').ok_or(WafFieldError::Kind)?;
        Self::new(
            FieldKind::ALL.into_iter().find(|kind| kind.into_str() == label).ok_or(WafFieldError::Kind)?,
            name,
        )
    }
}

const NAME_BYTES_MAX: usize = 256;
