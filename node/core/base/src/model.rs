//! The terms of model APIs that documents, translations and accounting share.

/// The format of the requests, responses and errors of a model API.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ModelApi {
    OpenAi,
    Anthropic,
}

impl ModelApi {
    /// Returns the name in documents.
    pub const fn name(self) -> &'static str {
        match self {
            Self::OpenAi => "openai",
            Self::Anthropic => "anthropic",
        }
    }
}

/// The tokens of one request. Providers report them, so sums must saturate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tokens {
    /// The whole prompt, including `cached_input` and `cache_write`.
    pub input: u64,
    pub cached_input: u64,
    pub cache_write: u64,
    pub output: u64,
    /// Whether the provider has not reported all of them.
    pub is_estimated: bool,
}

impl Tokens {
    pub const fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }
}
