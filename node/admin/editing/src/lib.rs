//! Edits the documents of tenants as JSON, for the tenant API.
//!
//! Apart from consumers and their keys, the crate knows no key of a document. The policy crate validates the result.

mod edit;
mod json;
mod pointer;
mod precondition;
mod text;

pub use edit::{Action, Edit, EditError, Target, consumers, keys};
pub use json::{InvalidValue, Object, parse_object};
pub use pointer::pointer_of;
pub use precondition::{Precondition, entity_tag};
pub use text::{from_toml, is_managed, to_toml, unmanaged};
