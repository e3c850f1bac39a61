//! The protocols of service registries, without I/O: what to request, and what the responses mean.

mod backoff;
pub mod consul;
mod error;
pub mod eureka;
pub mod kubernetes;

pub use backoff::Backoff;
pub use error::ResponseError;
