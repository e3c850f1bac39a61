//! The operations of an OpenAPI description, and the changes between two.
//!
//! A description is one JSON text whose references all point into itself. It is untrusted: reading it, matching a
//! request and comparing two have bounded cost.

mod breaking;
mod description;
mod document;
mod invalid;
pub mod json;
mod kind;
mod operation;
mod operations;
pub mod pointer;
mod references;
mod responses;
mod router;
mod servers;
mod template;
mod tree;

pub use breaking::{BreakingChange, breaking_changes};
pub use description::{Description, Dialect, Match};
pub use document::Document;
pub use invalid::{BYTES_MAX, DEPTH_MAX, Fault, Invalid, Place, VALUES_MAX};
pub use kind::Kind;
pub use operation::{Body, Content, Location, Methods, Operation, Parameter, Style};
pub use responses::Subject;
pub use router::Mismatch;
pub use tree::{Json, Members};

#[cfg(test)]
mod tests;
