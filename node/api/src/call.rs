//! A call to the admin API: its method, path and body, and the parsing of its response.

use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::confirmation::NO_WAIT;
use crate::history::Committed;
use crate::types::Problem;

/// A call: a method, a path, a body, and the type of the response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call<T> {
    method: Method,
    path: String,
    body: Vec<u8>,
    /// Whether status 503 is a regular response.
    accepts_503: bool,
    answer: PhantomData<fn() -> T>,
}

/// The method of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Method {
    /// The call only reads.
    Get,
    /// The call changes something.
    Post,
}

/// The error for a response that is not of the expected type.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The server reported an error.
    #[error("{}: {}", .0.title, .0.detail)]
    Problem(Problem),
    /// The server returned an error status without a description.
    #[error("the admin API returned status {0} without a description; is this the admin address of a node?")]
    Status(u16),
    /// The response does not have the expected form.
    #[error("the admin API returned an invalid response: {0}")]
    Malformed(serde_json::Error),
}

impl<T: DeserializeOwned> Call<T> {
    pub(crate) fn new(method: Method, path: &str) -> Self {
        Self { method, path: path.to_owned(), body: Vec::new(), accepts_503: false, answer: PhantomData }
    }

    pub(crate) fn with_query<Q: Serialize>(self, query: &Q) -> Self {
        Self { path: format!("{}?{}", self.path, encode(query)), ..self }
    }

    pub(crate) fn with_body<B: Serialize>(self, body: &B) -> Self {
        // The types of this crate contain only texts, numbers and lists, which JSON can represent.
        Self { body: serde_json::to_vec(body).unwrap_or_default(), ..self }
    }

    /// Appends a file to the JSON of the body, after a zero byte.
    pub(crate) fn with_file(mut self, file: &[u8]) -> Self {
        self.body.push(0);
        self.body.extend_from_slice(file);
        self
    }

    pub(crate) fn accepting_503(self) -> Self {
        Self { accepts_503: true, ..self }
    }

    /// Returns the body in JSON; empty if the call has none.
    pub fn body(&self) -> &[u8] {
        &self.body
    }

    /// Returns the method.
    pub fn method(&self) -> Method {
        self.method
    }

    /// Returns the path and query.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Parses a response with this status and body. For `/v1/ready`, status 503 is a regular response.
    pub fn read(&self, status: u16, body: &[u8]) -> Result<T, ClientError> {
        if (200..300).contains(&status) || status == 503 && self.accepts_503 {
            return serde_json::from_slice(body).map_err(ClientError::Malformed);
        }
        Err(serde_json::from_slice(body).map_or(ClientError::Status(status), ClientError::Problem))
    }
}

impl Call<Committed> {
    /// Makes a change of the history return as soon as it is committed.
    /// [`unconfirmed_nodes`](crate::client::unconfirmed_nodes) asks the nodes later.
    pub fn without_waiting(mut self) -> Self {
        let separator = if self.path.contains('?') { "&" } else { "?" };
        self.path.extend([separator, NO_WAIT]);
        self
    }
}

/// Encodes a query string. Every field must be a string.
fn encode(query: &impl Serialize) -> String {
    let fields = serde_json::to_value(query).unwrap_or_default();
    let fields = fields.as_object().into_iter().flatten();
    let pairs = fields.filter(|(_, value)| !value.is_null()).map(|(name, value)| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("{name}={}", escape(&text))
    });
    pairs.collect::<Vec<_>>().join("&")
}

pub(crate) fn escape(text: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.~".contains(&byte);
    let byte = |byte: u8| if plain(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") };
    text.bytes().map(byte).collect()
}
