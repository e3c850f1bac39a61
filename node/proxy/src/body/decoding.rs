//! Undoes the content codings of a whole body, within a limit.

use std::io::{self, Read};

use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use graticule_node_http::headers::Headers;

/// The content codings of a body, in the order in which they were applied; at least one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Codings([Option<Coding>; CODINGS_MAX]);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Coding {
    Gzip,
    Deflate,
    Brotli,
    Zstd,
}

/// The error for an unknown coding, or too many.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct UnsupportedCoding;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DecodeError {
    Corrupt,
    TooLarge,
}

impl Codings {
    /// Reads `Content-Encoding`. Returns `None` for a body that is not encoded.
    pub(crate) fn of(headers: &Headers) -> Result<Option<Self>, UnsupportedCoding> {
        let mut codings = [None; CODINGS_MAX];
        let names = headers.elements("content-encoding");
        for (at, name) in names.filter(|name| !name.eq_ignore_ascii_case(b"identity")).enumerate() {
            let known = NAMES.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
            *codings.get_mut(at).ok_or(UnsupportedCoding)? = Some(known.ok_or(UnsupportedCoding)?.1);
        }
        Ok(codings[0].is_some().then_some(Self(codings)))
    }
}

/// Returns the content, of at most `bytes_max`. Even a short body can take milliseconds, so workers must not call this.
pub(crate) fn decode(codings: Codings, body: &[u8], bytes_max: usize) -> Result<Vec<u8>, DecodeError> {
    let mut decoded: Option<Vec<u8>> = None;
    for coding in codings.0.into_iter().rev().flatten() {
        let mut output = Vec::new();
        decoder(coding, decoded.as_deref().unwrap_or(body))
            .and_then(|decoder| decoder.take(bytes_max as u64 + 1).read_to_end(&mut output))
            .map_err(|_| DecodeError::Corrupt)?;
        if output.len() > bytes_max {
            return Err(DecodeError::TooLarge);
        }
        decoded = Some(output);
    }
    Ok(decoded.unwrap_or_default())
}

fn decoder(coding: Coding, input: &[u8]) -> io::Result<Box<dyn Read + '_>> {
    Ok(match (coding, input) {
        (Coding::Gzip, _) => Box::new(MultiGzDecoder::new(input)),
        (Coding::Deflate, [method, flags, ..])
            if method & 0x0f == 8 && u16::from_be_bytes([*method, *flags]).is_multiple_of(31) =>
        {
            Box::new(ZlibDecoder::new(input))
        }
        // Some senders omit the frame of zlib (RFC 9110, section 8.4.1.2).
        (Coding::Deflate, _) => Box::new(DeflateDecoder::new(input)),
        // This extension, which is not part of `br`, asks for a window of up to 1 GiB.
        (Coding::Brotli, [first, ..]) if first & 0x7f == 0x11 => {
            return Err(io::ErrorKind::InvalidData.into());
        }
        (Coding::Brotli, _) => Box::new(brotli::Decompressor::new(input, BROTLI_BUFFER_BYTES)),
        (Coding::Zstd, _) => {
            let mut decoder = zstd::Decoder::with_buffer(input)?;
            decoder.window_log_max(ZSTD_WINDOW_BITS_MAX)?;
            Box::new(decoder)
        }
    })
}

const NAMES: [(&str, Coding); 5] = [
    ("gzip", Coding::Gzip),
    ("x-gzip", Coding::Gzip),
    ("deflate", Coding::Deflate),
    ("br", Coding::Brotli),
    ("zstd", Coding::Zstd),
];
const CODINGS_MAX: usize = 2;
const BROTLI_BUFFER_BYTES: usize = 8 << 10;
/// RFC 9659, section 3.
const ZSTD_WINDOW_BITS_MAX: u32 = 23;

#[cfg(test)]
mod tests {
    use flate2::Compression;
    use flate2::bufread::{DeflateEncoder, GzEncoder, ZlibEncoder};

    use super::*;

    fn all(mut reader: impl Read) -> Vec<u8> {
        let mut bytes = Vec::new();
        reader.read_to_end(&mut bytes).unwrap();
        bytes
    }

    fn codings(names: &str) -> Result<Option<Codings>, UnsupportedCoding> {
        Codings::of(&Headers::from_iter([("content-encoding", names)]))
    }

    #[test]
    fn each_coding_is_undone_whole_and_within_the_limit() {
        let text = &b"[1234567890]".repeat(1_000)[..];
        let gzip = all(GzEncoder::new(text, Compression::fast()));
        for (names, body) in [
            ("GZIP", gzip.clone()),
            ("deflate", all(ZlibEncoder::new(text, Compression::fast()))),
            ("deflate", all(DeflateEncoder::new(text, Compression::fast()))),
            ("br", all(brotli::CompressorReader::new(text, 4_096, 1, 16))),
            ("identity, zstd", zstd::encode_all(text, 1).unwrap()),
            ("gzip, zstd", zstd::encode_all(&gzip[..], 1).unwrap()),
        ] {
            let codings = codings(names).unwrap().unwrap();
            assert_eq!(decode(codings, &body, text.len()).as_deref(), Ok(text), "{names}");
            assert_eq!(decode(codings, &body, text.len() - 1), Err(DecodeError::TooLarge), "{names}");
            assert_ne!(decode(codings, &body[..body.len() / 2], text.len()).as_deref(), Ok(text), "{names}");
        }
    }

    #[test]
    fn unknown_and_many_codings_are_unsupported() {
        assert_eq!(codings("identity"), Ok(None));
        assert_eq!(["compress", "gzip, gzip, gzip"].map(codings), [Err(UnsupportedCoding); 2]);
    }
}
