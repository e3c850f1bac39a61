//! Encodes values in CBOR. Fields are numbered, and unknown ones are ignored, so that adjacent releases
//! can read each other's data.

use minicbor::decode::{Decoder, Error as DecodeError};
use minicbor::encode::{Encoder, Error as EncodeError, Write};
use minicbor::{Decode, Encode};

/// Why bytes are not the expected value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CodecError {
    /// Has the message of the CBOR decoder, whose error can be neither cloned nor compared.
    #[error("{0}")]
    Malformed(String),
    #[error("data after the end")]
    TrailingData,
    /// A list of the named things exceeds its limit.
    #[error("too many {0}")]
    TooMany(&'static str),
}

/// Gives types the methods `encode` and `decode`, so that other crates need not know CBOR.
macro_rules! encoded {
    ($($message:ty),+) => {$(
        impl $message {
            pub fn encode(&self) -> Vec<u8> {
                $crate::codec::encode_exactly(self)
            }

            pub fn decode(bytes: &[u8]) -> Result<Self, $crate::CodecError> {
                $crate::codec::decode(bytes)
            }
        }
    )+};
}
pub(crate) use encoded;

pub(crate) fn encode<T: Encode<()>>(value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    // Writing to memory cannot fail, and no encoder of this crate returns an error of its own.
    let _ = minicbor::encode(value, &mut out);
    out
}

/// Like [`encode`], for a large value: a growing buffer would take several times its size.
pub(crate) fn encode_exactly<T: Encode<()>>(value: &T) -> Vec<u8> {
    let mut out = Vec::with_capacity(encoded_bytes(value));
    let _ = minicbor::encode(value, &mut out);
    out
}

/// Returns the size of an encoded value.
pub(crate) fn encoded_bytes<T: Encode<()>>(value: &T) -> usize {
    let mut counter = ByteCounter(0);
    let _ = minicbor::encode(value, &mut counter);
    counter.0
}

struct ByteCounter(usize);

impl Write for ByteCounter {
    type Error = std::convert::Infallible;

    fn write_all(&mut self, bytes: &[u8]) -> Result<(), Self::Error> {
        self.0 += bytes.len();
        Ok(())
    }
}

/// Decodes a value from exactly `bytes`.
pub(crate) fn decode<'b, T: Decode<'b, ()>>(bytes: &'b [u8]) -> Result<T, CodecError> {
    let mut decoder = Decoder::new(bytes);
    let value = decoder.decode().map_err(|error| CodecError::Malformed(error.to_string()))?;
    if decoder.position() == bytes.len() { Ok(value) } else { Err(CodecError::TrailingData) }
}

/// Encodes names and other values as their text.
pub(crate) mod text {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::{DecodeError, Decoder, EncodeError, Encoder, Write};

    pub(crate) fn encode<C, T: Display, W: Write>(
        value: &T,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        encoder.str(&value.to_string())?.ok()
    }

    pub(crate) fn decode<C, T: FromStr<Err: Display>>(
        decoder: &mut Decoder<'_>,
        _: &mut C,
    ) -> Result<T, DecodeError> {
        decoder.str()?.parse().map_err(DecodeError::message)
    }
}

/// Encodes lists of such values.
pub(crate) mod texts {
    use std::fmt::Display;
    use std::str::FromStr;

    use super::text;

    use super::{DecodeError, Decoder, EncodeError, Encoder, Write};

    pub(crate) fn encode<C, T: Display, W: Write>(
        values: &[T],
        encoder: &mut Encoder<W>,
        context: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        encoder.array(values.len() as u64)?;
        values.iter().try_for_each(|value| text::encode(value, encoder, context))
    }

    pub(crate) fn decode<C, T: FromStr<Err: Display>>(
        decoder: &mut Decoder<'_>,
        context: &mut C,
    ) -> Result<Vec<T>, DecodeError> {
        let length = decoder.array()?.ok_or_else(|| DecodeError::message("a list without a length"))?;
        (0..length).map(|_| text::decode(decoder, context)).collect()
    }
}

/// Encodes byte strings.
pub(crate) mod bytes {
    use ::bytes::Bytes;

    use super::{DecodeError, Decoder, EncodeError, Encoder, Write};

    pub(crate) fn encode<C, W: Write>(
        value: &Bytes,
        encoder: &mut Encoder<W>,
        _: &mut C,
    ) -> Result<(), EncodeError<W::Error>> {
        encoder.bytes(value)?.ok()
    }

    pub(crate) fn decode<C>(decoder: &mut Decoder<'_>, _: &mut C) -> Result<Bytes, DecodeError> {
        decoder.bytes().map(Bytes::copy_from_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Eq, Encode, Decode)]
    struct Ports {
        #[cbor(n(0), with = "texts")]
        ports: Vec<u16>,
    }

    /// The same in a later release.
    #[derive(Encode)]
    struct NamedPorts {
        #[cbor(n(0), with = "texts")]
        ports: Vec<&'static str>,
        #[n(1)]
        name: &'static str,
    }

    #[test]
    fn fields_of_later_releases_are_ignored() {
        let sent = encode(&NamedPorts { ports: vec!["1", "65535"], name: "new" });
        assert_eq!(decode(&sent), Ok(Ports { ports: vec![1, 65_535] }));
    }

    #[test]
    fn invalid_text_and_trailing_data_are_refused() {
        let sent = encode(&NamedPorts { ports: vec!["1", "65536"], name: "" });
        assert!(decode::<Ports>(&sent).unwrap_err().to_string().contains("too large"));
        let mut sent = encode(&Ports { ports: vec![1] });
        sent.push(0);
        assert_eq!(decode::<Ports>(&sent), Err(CodecError::TrailingData));
    }
}
