//! The bytes of a document or file, and their form as text.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};

use crate::codec;

/// The contents of a document. Clones share them.
#[derive(Debug, Clone, PartialEq, Eq, derive_more::Deref)]
#[deref(forward)]
pub struct Contents(pub Bytes);

impl Contents {
    /// Reverses [`to_text`](Self::to_text).
    pub fn from_text(text: String) -> Self {
        let decoded = text.strip_prefix(BINARY_PREFIX).and_then(|encoded| STANDARD.decode(encoded).ok());
        Self(decoded.map_or_else(|| text.into(), Bytes::from))
    }

    /// Returns the contents as the admin API carries them: UTF-8 as it is, and other bytes as a `data:` URL.
    /// Signatures cover the bytes, not this text.
    pub fn to_text(&self) -> String {
        self.plain_text()
            .map_or_else(|| format!("{BINARY_PREFIX}{}", STANDARD.encode(&self.0)), str::to_owned)
    }

    fn plain_text(&self) -> Option<&str> {
        str::from_utf8(&self.0).ok().filter(|text| !text.starts_with(BINARY_PREFIX))
    }
}

impl<C> Encode<C> for Contents {
    fn encode<W: Write>(
        &self,
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        codec::bytes::encode(&self.0, encoder, context)
    }
}

impl<C> Decode<'_, C> for Contents {
    fn decode(decoder: &mut Decoder<'_>, context: &mut C) -> Result<Self, DecodeError> {
        codec::bytes::decode(decoder, context).map(Self)
    }
}

const BINARY_PREFIX: &str = "data:application/vnd.graticule.file;base64,";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_stays_as_it_is_and_all_contents_survive_as_text() {
        assert_eq!(Contents("b\u{fc}cher\r\n".into()).to_text(), "b\u{fc}cher\r\n");
        let like_encoded = format!("{BINARY_PREFIX}/w==");
        assert_eq!(Contents(Bytes::from_static(b"\xff")).to_text(), like_encoded);
        for bytes in [&b""[..], b"id = 1", b"\x89PNG\r\n\x1a\n\0", like_encoded.as_bytes()] {
            let contents = Contents(Bytes::copy_from_slice(bytes));
            assert_eq!(Contents::from_text(contents.to_text()), contents);
        }
    }
}
