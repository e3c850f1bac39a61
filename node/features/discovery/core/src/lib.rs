//! The protocols of service registries, without I/O: what to request, and what the responses mean.

mod error;
pub mod registries;

pub use error::ResponseError;
