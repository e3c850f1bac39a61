//! The parts of a request that are validated.

/// A request as the client has sent it.
#[derive(Clone, Copy)]
pub struct Request<'a> {
    /// The prefix of the route that has the description.
    pub prefix: &'a str,
    pub method: &'a str,
    /// Not normalized, and without the query.
    pub path: &'a str,
    /// What backends may take the path for, if it is not normalized.
    pub path_forms: &'a [String],
    /// Without the `?`.
    pub query: &'a str,
    /// Names and values.
    pub headers: &'a [(&'a [u8], &'a [u8])],
    /// Returns whether the gateway takes or sets the header with this name, so that it cannot be required here.
    pub is_gateway_header: &'a dyn Fn(&str) -> bool,
}

/// What is known of a request's body.
#[derive(Debug, Clone, Copy)]
pub enum Body<'a> {
    Empty,
    /// There is one, which [needs no reading](crate::Validator::body_need).
    Unread,
    /// All of it, without content codings.
    Read(&'a [u8]),
}

/// How much of a body has to be read for its validation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum BodyNeed {
    /// Enough to know whether it is empty.
    Presence,
    /// All of it, unless it is longer than [`PLACEHOLDER_BYTES_MAX`].
    Placeholder,
    Whole,
}

/// The longest body that can stand for none, as `{}` does.
pub const PLACEHOLDER_BYTES_MAX: usize = 64;

impl Body<'_> {
    /// Returns whether this is what clients send when they have no body, but their library wants one.
    pub(crate) fn is_placeholder(self) -> bool {
        let Self::Read(bytes) = self else { return false };
        bytes.len() <= PLACEHOLDER_BYTES_MAX
            && match bytes.trim_ascii() {
                [b'{', inside @ .., b'}'] => inside.trim_ascii().is_empty(),
                other => matches!(other, b"" | b"null"),
            }
    }
}

impl<'a> Request<'a> {
    pub(crate) fn header_values(&self, name: &str) -> impl Iterator<Item = &'a [u8]> {
        self.headers
            .iter()
            .filter(|(own, _)| own.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, value)| *value)
    }

    /// Returns whether a browser asks if it may send a request (CORS).
    pub(crate) fn is_preflight(&self) -> bool {
        let has = |name| self.header_values(name).next().is_some();
        self.method == "OPTIONS" && has("origin") && has("access-control-request-method")
    }
}
