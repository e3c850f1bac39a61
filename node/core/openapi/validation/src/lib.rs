//! Validates requests against an OpenAPI description, at a bounded cost and without quoting their values.
//!
//! All schemas of a description's requests are translated to JSON Schema 2020-12, and compiled once by the crate
//! `jsonschema`. That reads values from a tree which counts its steps, and ends the work when they are used up.

mod effort;
mod formats;
mod media_type;
mod mistakes;
mod parameters;
mod request;
mod schemas;
mod tree;
mod validator;

pub use effort::Effort;
pub use formats::Formats;
pub use mistakes::{MISTAKES_MAX, Mistake, Refusal};
pub use request::{Body, BodyNeed, PLACEHOLDER_BYTES_MAX, Request};
pub use schemas::SchemaError;
pub use tree::DEPTH_MAX;
pub use validator::{Validator, Verdict};

#[cfg(test)]
mod tests;
