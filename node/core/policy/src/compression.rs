//! Decides whether a response is compressed, and adapts its headers.

pub use crate::rules::compression::{
    DIGESTS, Negotiation, accepted_encodings, forbids_transformation, restore_entity_tags,
};
