//! The translations between chat completions, which is the format of `OpenAI`, and the other formats of providers.
//!
//! Each has a folder here, and a variant of `ModelApi`, for which the compiler asks for its paths, errors and counts.

pub(crate) mod anthropic;
