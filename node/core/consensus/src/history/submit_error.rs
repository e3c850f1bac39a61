//! Why a request about the history is refused, and how that is sent to another node.
//!
//! Nodes of release 0.5.0 decode only three variants, and recognise the other two by the beginning of their text. Only
//! this file knows these prefixes.

use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};

use super::change_refusal::ChangeRefusal;

/// The reason why a request was refused. Details are texts, because they can come from a node of another release.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SubmitError {
    /// Another node has to decide. `leader` is its name, if this node knows it.
    #[error("this node does not lead the history")]
    NotLeader { leader: Option<String> },
    /// The request is invalid or comes too late.
    #[error("{0}")]
    Rejected(String),
    /// The change is rejected, because a tenant claims requests of another.
    #[error("{CONFLICT_PREFIX}{0}")]
    Conflict(String),
    /// A node is slow, behind or cut off. The entry may still take effect.
    #[error("{0}")]
    Unavailable(String),
    /// Most voters seem to be gone. The entry may still take effect. The text continues the words "no majority".
    #[error("{NO_MAJORITY_PREFIX} {0}")]
    NoMajority(String),
}

/// A [`SubmitError`] on the wire.
#[derive(Encode, Decode)]
enum WireError {
    #[n(0)]
    NotLeader(#[n(0)] Option<String>),
    #[n(1)]
    Rejected(#[n(0)] String),
    #[n(2)]
    Unavailable(#[n(0)] String),
}

impl SubmitError {
    /// Returns whether the request has no effect, and must not be repeated as it is.
    pub fn is_rejection(&self) -> bool {
        matches!(self, Self::Rejected(_) | Self::Conflict(_))
    }
}

impl From<ChangeRefusal> for SubmitError {
    fn from(refusal: ChangeRefusal) -> Self {
        match refusal {
            ChangeRefusal::Conflict(conflict) => Self::Conflict(conflict.to_string()),
            other => Self::Rejected(other.to_string()),
        }
    }
}

impl<C> Encode<C> for SubmitError {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        let sent = match self {
            Self::NotLeader { leader } => WireError::NotLeader(leader.clone()),
            Self::Rejected(_) | Self::Conflict(_) => WireError::Rejected(self.to_string()),
            Self::Unavailable(_) | Self::NoMajority(_) => WireError::Unavailable(self.to_string()),
        };
        sent.encode(encoder, context)
    }
}

impl<C> Decode<'_, C> for SubmitError {
    fn decode(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Self, DecodeError> {
        Ok(match WireError::decode(decoder, context)? {
            WireError::NotLeader(leader) => Self::NotLeader { leader },
            WireError::Rejected(text) => match text.strip_prefix(CONFLICT_PREFIX) {
                Some(rest) => Self::Conflict(rest.to_owned()),
                None => Self::Rejected(text),
            },
            WireError::Unavailable(text) => match text.strip_prefix(NO_MAJORITY_PREFIX) {
                Some(rest) => Self::NoMajority(rest.trim_start().to_owned()),
                None => Self::Unavailable(text),
            },
        })
    }
}

const CONFLICT_PREFIX: &str = "conflict: ";
const NO_MAJORITY_PREFIX: &str = "no majority";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::history::{InvalidChange, TenantConflict};

    #[test]
    fn every_variant_has_the_wire_form_of_release_0_5_0() {
        // CBOR (RFC 8949): a variant is the array of its number and of the array of its fields.
        let errors: [(SubmitError, &[u8]); 6] = [
            (SubmitError::NotLeader { leader: None }, b"\x82\x00\x80"),
            (SubmitError::NotLeader { leader: Some("a".to_owned()) }, b"\x82\x00\x81\x61a"),
            (SubmitError::Rejected("a".to_owned()), b"\x82\x01\x81\x61a"),
            (SubmitError::Conflict("a".to_owned()), b"\x82\x01\x81\x6bconflict: a"),
            (SubmitError::Unavailable("a".to_owned()), b"\x82\x02\x81\x61a"),
            (SubmitError::NoMajority("a".to_owned()), b"\x82\x02\x81\x6dno majority a"),
        ];
        for (error, sent) in errors {
            assert_eq!(codec::encode(&error), sent, "{error:?}");
            assert_eq!(codec::decode(sent), Ok(error));
        }
    }

    #[test]
    fn refused_changes_are_rejections_and_only_conflicts_have_the_prefix() {
        let conflict = SubmitError::from(ChangeRefusal::Conflict(TenantConflict::Uncertain));
        assert_eq!(conflict.to_string(), format!("conflict: {}", TenantConflict::Uncertain));
        let invalid = SubmitError::from(ChangeRefusal::Invalid(InvalidChange::FleetRemoved));
        assert_eq!(invalid, SubmitError::Rejected("the fleet document cannot be removed".to_owned()));
        assert!(conflict.is_rejection() && invalid.is_rejection());
    }
}
