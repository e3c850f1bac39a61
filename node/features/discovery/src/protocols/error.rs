//! Why the response of a registry is not used.

#[derive(Debug, thiserror::Error)]
pub(crate) enum ResponseError {
    #[error("the response is not the expected JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("the response {0}")]
    Invalid(&'static str),
    #[error("status {code}: {message}")]
    Status { code: u16, message: String },
}

impl ResponseError {
    /// Describes a response with an error status by the message in its body.
    pub(crate) fn of_status(code: u16, body: &[u8]) -> Self {
        let json = serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
        let text = String::from_utf8_lossy(body);
        // Other JSON has timestamps, which would make every repetition look like a new error.
        let message = json["message"].as_str().or(json["error"].as_str()).unwrap_or(text.trim());
        Self::Status { code, message: if message.is_empty() { "no message" } else { message }.to_owned() }
    }
}
