//! The terms of model APIs that documents, translations and accounting share.

/// The format of the requests, responses and errors of a model API.
/// `into_str` returns the name in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase", const_into_str)]
pub enum ModelApi {
    OpenAi,
    Anthropic,
}

/// A format in which a model is asked for an answer.
/// `into_str` returns the name in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum ModelFormat {
    Chat,
    Responses,
    Messages,
}

impl ModelFormat {
    /// In the order in which a translation prefers them.
    pub const ALL: [Self; 3] = [Self::Chat, Self::Responses, Self::Messages];
}

/// The formats that a provider speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ModelFormats(u8);

impl ModelFormats {
    /// Returns those of the maker of `api`.
    pub fn of(api: ModelApi) -> Self {
        match api {
            ModelApi::OpenAi => Self::from_iter([ModelFormat::Chat, ModelFormat::Responses]),
            ModelApi::Anthropic => Self::from_iter([ModelFormat::Messages]),
        }
    }

    pub const fn contains(self, format: ModelFormat) -> bool {
        self.0 & (1 << format as u8) != 0
    }

    /// Returns them in the order of [`ModelFormat::ALL`].
    pub fn members(self) -> impl Iterator<Item = ModelFormat> {
        ModelFormat::ALL.into_iter().filter(move |format| self.contains(*format))
    }
}

impl FromIterator<ModelFormat> for ModelFormats {
    fn from_iter<I: IntoIterator<Item = ModelFormat>>(formats: I) -> Self {
        Self(formats.into_iter().fold(0, |bits, format| bits | (1 << format as u8)))
    }
}

/// The tokens of one request. Providers report them, so sums must saturate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Tokens {
    /// The whole prompt, including `cached_input` and `cache_write`.
    pub input: u64,
    pub cached_input: u64,
    pub cache_write: u64,
    /// The part of `cache_write` that is kept for an hour or more.
    pub cache_write_long: u64,
    /// Parts of `input` that are neither read from a cache nor written to it.
    pub audio_input: u64,
    pub image_input: u64,
    /// The whole output, including `audio_output` and `image_output`.
    pub output: u64,
    pub audio_output: u64,
    pub image_output: u64,
    /// The searches of a hosted tool, which have a price and are no tokens.
    pub web_searches: u64,
    /// The length of a recording that is billed by time.
    pub audio_seconds: u64,
    /// `None` for standard processing.
    pub tier: Option<ServiceTier>,
    /// Whether the provider has not reported all of them.
    pub is_estimated: bool,
}

/// A kind of processing with other prices than the standard one.
/// `into_str` returns the name in documents.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, strum::IntoStaticStr)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum ServiceTier {
    Flex,
    Scale,
    Priority,
    Ultrafast,
}

impl ServiceTier {
    pub const ALL: [Self; 4] = [Self::Flex, Self::Scale, Self::Priority, Self::Ultrafast];

    /// Reads a value of `service_tier` or `speed`. A request for `fast` is reported as `priority`.
    pub fn named(name: &str) -> Option<Self> {
        if name == "fast" {
            Some(Self::Priority)
        } else {
            Self::ALL.into_iter().find(|tier| tier.into_str() == name)
        }
    }
}

impl Tokens {
    pub const fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }
}
