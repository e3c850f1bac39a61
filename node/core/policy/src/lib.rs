//! The rules of a fleet and its tenants: how they are read, compared and applied to requests.

pub mod compression;
pub mod destination;
pub mod document;
pub mod gate;
pub mod policy;
