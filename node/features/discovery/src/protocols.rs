//! The protocols of service registries, without I/O: what to request, and what the responses mean.

pub(crate) mod consul;
mod error;
pub(crate) mod eureka;
pub(crate) mod kubernetes;

pub(crate) use error::ResponseError;
