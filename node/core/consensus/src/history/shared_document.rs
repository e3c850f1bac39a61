//! A reference-counted signed document, so that the catalogue and the documents in force share one copy in memory.

use std::sync::Arc;

use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};

use super::signature::SignedDocument;

/// An `Arc` of a `SignedDocument`, with the same CBOR encoding as the document itself.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Deref)]
#[deref(forward)]
pub(super) struct SharedDocument(Arc<SignedDocument>);

impl From<SignedDocument> for SharedDocument {
    fn from(document: SignedDocument) -> Self {
        Self(Arc::new(document))
    }
}

impl<C> Encode<C> for SharedDocument {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        SignedDocument::encode(&self.0, encoder, context)
    }
}

impl<C> Decode<'_, C> for SharedDocument {
    fn decode(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Self, DecodeError> {
        SignedDocument::decode(decoder, context).map(Self::from)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::history::testing::Author;

    #[test]
    fn stored_form_is_that_of_the_document() {
        let document = Author::new(1).sign("list.txt", 1, Some("text".to_owned()));
        let stored = codec::encode(&document);
        let shared = SharedDocument::from(document);
        assert_eq!(codec::encode(&shared), stored);
        assert_eq!(codec::decode(&stored), Ok(shared));
    }
}
