//! The requests and responses of each kind of registry.

pub mod consul;
pub mod eureka;
pub mod kubernetes;
