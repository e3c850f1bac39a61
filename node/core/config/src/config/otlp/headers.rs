//! Reads the headers for a collector. They are secrets, so errors have only their positions.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::percent_decode_str;

/// A header that cannot be sent, by its position from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("header {0} has an invalid name or value, or is one that the node sets itself")]
pub struct HeaderError(usize);

/// Reads one `Name: value` from each line that is not empty.
pub fn parse_header_lines(text: &str) -> Result<HeaderMap, HeaderError> {
    parse(text.lines(), |line| line.split_once(':').map(|(name, value)| (name, value.trim().into())))
}

/// Reads `name=value,name=value`, with percent-encoded values.
pub(super) fn parse_header_list(text: &str) -> Result<HeaderMap, HeaderError> {
    parse(text.split(','), |item| {
        item.split_once('=').map(|(name, value)| (name, percent_decode_str(value.trim()).collect()))
    })
}

fn parse<'t>(
    items: impl Iterator<Item = &'t str>,
    split: impl Fn(&'t str) -> Option<(&'t str, Vec<u8>)>,
) -> Result<HeaderMap, HeaderError> {
    let mut headers = HeaderMap::new();
    for (item, position) in items.filter(|item| !item.trim().is_empty()).zip(1..) {
        let error = HeaderError(position);
        let (name, value) = split(item).ok_or(error)?;
        let name: HeaderName = name.trim().parse().map_err(|_| error)?;
        let mut value = HeaderValue::from_bytes(&value).map_err(|_| error)?;
        value.set_sensitive(true);
        if RESERVED.contains(&name) || headers.try_append(name, value).is_err() {
            return Err(error);
        }
    }
    Ok(headers)
}

static RESERVED: [HeaderName; 7] = [
    header::CONNECTION,
    header::CONTENT_ENCODING,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::HOST,
    header::TE,
    header::TRANSFER_ENCODING,
];
