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
    /// There is one, which [needs no reading](crate::Validator::reads_body).
    Unread,
    /// All of it, without content codings.
    Read(&'a [u8]),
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
