//! Decides whether a response is compressed, and adapts its headers.

pub use crate::rules::compression::{DIGESTS, Negotiation, forbids_transformation, restore_entity_tags};
