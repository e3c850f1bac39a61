//! The rules of a fleet and its tenants: how they are read, compared and applied to requests.

pub mod compression;
mod condition;
pub mod destination;
mod digest;
pub mod document;
mod effect;
pub mod gate;
mod index;
mod names;
pub mod policy;
mod prefix_match;
mod regex;
mod rules;
