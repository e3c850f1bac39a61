//! Selects among the responses of one URL by the request headers that `Vary` names (RFC 9111, section 4.1).

use graticule_node_http::headers::Headers;
use graticule_node_policy::compression::accepted_encodings;
use graticule_node_policy::policy::{Consumers, Encoding};

use crate::directives::members;
use crate::request::Profile;
use crate::secret::{Digest, Parts};

/// The names of the selecting headers: in lower case, sorted, and separated by commas.
#[derive(Debug, Default)]
pub(crate) struct Vary(Box<str>);

impl Vary {
    /// A response that varies by one header with credentials varies by all, because the gateway takes each for the others.
    pub(crate) fn of(response: &Headers, consumers: &Consumers) -> Self {
        let names = response.elements("vary").map(|name| String::from_utf8_lossy(name).to_ascii_lowercase());
        // Backends that compress often forget to name it.
        let implied = response.contains("content-encoding").then(|| ACCEPT_ENCODING.to_owned());
        let mut names: Vec<_> = names.chain(implied).collect();
        if names.iter().any(|name| consumers.is_credential_header(name)) {
            names.push(CREDENTIALS.to_owned());
        }
        names.sort_unstable();
        names.dedup();
        Self(names.join(",").into())
    }

    pub(crate) fn names(&self) -> &str {
        &self.0
    }

    /// Returns a hash that is equal for requests which get the same response.
    pub(crate) fn variant(&self, request: &Headers, profile: &Profile) -> Digest {
        if self.0.is_empty() {
            return Digest::default();
        }
        let mut parts = Parts::default();
        parts.push(self.0.as_bytes());
        for name in self.0.split(',') {
            match name {
                CREDENTIALS => parts.push_digest(profile.credentials),
                ACCEPT_ENCODING => {
                    accepted_encodings(request).for_each(|encoding| parts.push(encoding.name().as_bytes()));
                }
                "accept-language" => {
                    members(request, name).for_each(|member| parts.push(&member.to_ascii_lowercase()));
                }
                "authorization" | "cookie" => request.get_all(name).for_each(|line| parts.push(line)),
                _ => members(request, name).for_each(|member| parts.push(member)),
            }
            for (alias, value) in request.in_any_spelling(name).filter(|(other, _)| *other != name.as_bytes())
            {
                parts.push(&[alias, b"\r", value].concat());
            }
            // No value contains this byte.
            parts.push(b"\r");
        }
        parts.digest(profile.secret)
    }
}

/// Returns whether a later request can select the response.
pub(crate) fn can_match(response: &Headers) -> bool {
    let is_name = |name: &[u8]| name != b"*" && http::HeaderName::from_bytes(name).is_ok();
    response.elements("vary").all(is_name) && response.elements("vary").count() <= NAMES_MAX
}

/// Replaces `Accept-Encoding` by what it says about the supported encodings, as variants are selected.
pub fn reduce_encodings(request: &mut Headers) {
    if request.contains(ACCEPT_ENCODING) {
        let names = accepted_encodings(request).map(Encoding::name).collect::<Vec<_>>().join(", ");
        request.insert(ACCEPT_ENCODING, if names.is_empty() { "identity" } else { &names });
    }
}

const ACCEPT_ENCODING: &str = "accept-encoding";
/// Stands for [`Profile::credentials`]. No header can have this name.
const CREDENTIALS: &str = ":credentials";
const NAMES_MAX: usize = 32;
