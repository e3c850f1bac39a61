//! Rules that set and remove the headers of a message.

use graticule_node_http::headers::Headers;

/// Changes to the headers of requests or responses.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// The names, in lower case, of all headers that are removed or replaced.
    pub names: Vec<Box<str>>,
    /// The lines that are added.
    pub lines: Headers,
}

impl HeaderRules {
    /// Changes the headers of a request. Spellings with `_` are removed too.
    pub fn apply_to_request(&self, headers: &mut Headers) {
        self.names.iter().for_each(|name| headers.remove_in_any_spelling(name));
        headers.append_all(&self.lines);
    }

    /// Changes the headers of a response.
    pub fn apply_to_response(&self, headers: &mut Headers) {
        self.names.iter().for_each(|name| headers.remove(name));
        headers.append_all(&self.lines);
    }
}
