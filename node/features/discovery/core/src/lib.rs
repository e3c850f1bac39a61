//! The protocols of service registries, without I/O: what to request, and what the responses mean.

mod backoff;
mod error;
pub mod registries;

pub use backoff::Backoff;
pub use error::ResponseError;
