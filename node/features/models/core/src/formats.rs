//! The translations between chat completions, which is the format of `OpenAI`, and the other formats of providers.
//!
//! Each has a folder here, and a variant of `ModelApi`, for which the compiler asks for its errors and counts. It does not
//! ask for its paths in `endpoint.rs`, or for the calls of its translation in `request.rs` and `response/`.

pub(crate) mod anthropic;
