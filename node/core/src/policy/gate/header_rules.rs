//! Rules that set and remove the headers of a message.

use crate::headers::Headers;

/// Changes to the headers of requests or responses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// The names, in lower case, of all headers that are removed or replaced.
    pub names: Vec<Box<str>>,
    /// The lines that are added.
    pub lines: Headers,
}

impl HeaderRules {
    /// Changes the headers of a request. Spellings with `_` are removed too, because CGI and WSGI backends
    /// cannot tell them apart.
    pub fn apply_to_request(&self, headers: &mut Headers) {
        headers.retain(|name, _| !self.names.iter().any(|removed| is_same_name(removed, name)));
        headers.append_all(&self.lines);
    }

    /// Changes the headers of a response.
    pub fn apply_to_response(&self, headers: &mut Headers) {
        self.names.iter().for_each(|name| headers.remove(name));
        headers.append_all(&self.lines);
    }
}

/// Returns whether two names in lower case are equal if `_` is read as `-`.
pub(crate) fn is_same_name(one: &str, other: &[u8]) -> bool {
    let dashed = |byte: u8| if byte == b'_' { b'-' } else { byte };
    one.len() == other.len() && one.bytes().zip(other).all(|(one, other)| dashed(one) == dashed(*other))
}
