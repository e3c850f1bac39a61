//! One interface to the compression libraries, with settings that bound their memory and CPU time.

use std::io::{self, Write};

use brotli::CompressorWriter;
use bytes::Bytes;
use flate2::write::GzEncoder;
use graticule_node_cache_core::Effort;
use graticule_node_policy::policy::Encoding;

/// Compresses one body into a buffer.
pub(crate) struct Encoder(Library);

enum Library {
    Zstd(zstd::Encoder<'static, Vec<u8>>),
    Brotli(Box<CompressorWriter<Vec<u8>>>),
    Gzip(GzEncoder<Vec<u8>>),
}

/// The settings of the libraries for one effort.
struct Levels {
    /// Matches are searched within the last `2^window_bits` bytes, except by gzip.
    window_bits: u32,
    zstd: i32,
    brotli: u32,
    gzip: u32,
}

impl Encoder {
    /// Creates an encoder. It needs less memory for a short body whose length is known.
    pub(crate) fn new(encoding: Encoding, effort: Effort, body_bytes: Option<u64>) -> io::Result<Self> {
        let levels = match effort {
            Effort::Quick => QUICK,
            Effort::Thorough => THOROUGH,
        };
        Ok(Self(match encoding {
            Encoding::Zstd => {
                let mut encoder = zstd::Encoder::new(Vec::new(), levels.zstd)?;
                encoder.window_log(levels.window_bits)?;
                encoder.set_pledged_src_size(body_bytes)?;
                Library::Zstd(encoder)
            }
            Encoding::Brotli => {
                let encoder =
                    CompressorWriter::new(Vec::new(), BROTLI_BUFFER_BYTES, levels.brotli, levels.window_bits);
                Library::Brotli(Box::new(encoder))
            }
            Encoding::Gzip => {
                Library::Gzip(GzEncoder::new(Vec::new(), flate2::Compression::new(levels.gzip)))
            }
        }))
    }

    /// Compresses `data`. Some of the output may be held back.
    pub(crate) fn write(&mut self, data: &[u8]) -> io::Result<()> {
        match &mut self.0 {
            Library::Zstd(encoder) => encoder.write_all(data),
            Library::Brotli(encoder) => encoder.write_all(data),
            Library::Gzip(encoder) => encoder.write_all(data),
        }
    }

    /// Produces the output that a decoder needs for all data so far.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Library::Zstd(encoder) => encoder.flush(),
            Library::Brotli(encoder) => encoder.flush(),
            Library::Gzip(encoder) => encoder.flush(),
        }
    }

    /// Takes the output that has been produced.
    pub(super) fn take_output(&mut self) -> Bytes {
        Bytes::from(std::mem::take(match &mut self.0 {
            Library::Zstd(encoder) => encoder.get_mut(),
            Library::Brotli(encoder) => encoder.get_mut(),
            Library::Gzip(encoder) => encoder.get_mut(),
        }))
    }

    /// Ends the stream, and returns the rest of the output.
    pub(crate) fn finish(self) -> io::Result<Bytes> {
        let output = match self.0 {
            Library::Zstd(encoder) => encoder.finish(),
            Library::Brotli(encoder) => encoder.finish(),
            Library::Gzip(encoder) => encoder.finish(),
        };
        output.map(Bytes::from)
    }
}

const QUICK: Levels = Levels { window_bits: 17, zstd: 3, brotli: 4, gzip: 5 };
/// Higher levels gain a few percent, for several times the CPU time and memory.
const THOROUGH: Levels = Levels { window_bits: 20, zstd: 9, brotli: 7, gzip: 9 };
const BROTLI_BUFFER_BYTES: usize = 4_096;

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    const ENCODINGS: [Encoding; 3] = [Encoding::Zstd, Encoding::Brotli, Encoding::Gzip];

    fn decoder(encoding: Encoding, data: &[u8]) -> Box<dyn Read + '_> {
        match encoding {
            Encoding::Zstd => Box::new(zstd::Decoder::new(data).unwrap()),
            Encoding::Brotli => Box::new(brotli::Decompressor::new(data, 4_096)),
            Encoding::Gzip => Box::new(flate2::read::GzDecoder::new(data)),
        }
    }

    #[test]
    fn empty_body_is_a_valid_stream() {
        for encoding in ENCODINGS {
            let output = Encoder::new(encoding, Effort::Quick, None).unwrap().finish().unwrap();
            assert_eq!(decoder(encoding, &output).read_to_end(&mut Vec::new()).unwrap(), 0, "{encoding:?}");
        }
    }

    #[test]
    fn output_is_taken_only_once() {
        for encoding in ENCODINGS {
            let mut encoder = Encoder::new(encoding, Effort::Quick, None).unwrap();
            encoder.write(b"first, ").unwrap();
            encoder.flush().unwrap();
            let first = encoder.take_output();
            assert!(!first.is_empty() && encoder.take_output().is_empty(), "{encoding:?}");
            encoder.write(b"second").unwrap();
            let whole = [first, encoder.finish().unwrap()].concat();
            let mut text = String::new();
            decoder(encoding, &whole).read_to_string(&mut text).unwrap();
            assert_eq!(text, "first, second", "{encoding:?}");
        }
    }

    #[test]
    fn zstd_does_not_complete_a_body_that_is_shorter_than_declared() {
        let mut encoder = Encoder::new(Encoding::Zstd, Effort::Quick, Some(10)).unwrap();
        encoder.write(b"short").unwrap();
        assert!(encoder.finish().is_err());
    }
}
