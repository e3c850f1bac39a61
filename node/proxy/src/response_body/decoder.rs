//! One interface to the libraries that decompress a stream, piece by piece.

use std::io;

use brotli::enc::StandardAlloc;
use brotli::{BrotliDecompressStream, BrotliResult, BrotliState};
use bytes::{Buf, Bytes};
use flate2::{Decompress, FlushDecompress, Status};
use graticule_node_policy::policy::Encoding;
use zstd::stream::raw::{self, DParameter, Operation};

/// Decompresses one body.
pub(super) struct Decoder {
    decompressor: Decompressor,
    buffer: Box<[u8]>,
    is_complete: bool,
    /// Whether the library has no output until it gets more input.
    is_drained: bool,
}

/// The state of a library within one stream.
pub(crate) enum Decompressor {
    Zstd(raw::Decoder<'static>),
    Brotli(Box<BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>>),
    Flate(Decompress),
}

/// What one call of a library has done.
pub(crate) struct Step {
    pub(crate) read: usize,
    pub(crate) written: usize,
    pub(crate) is_last: bool,
}

impl Decoder {
    pub(super) fn new(encoding: Encoding) -> io::Result<Self> {
        let decompressor = Decompressor::new(encoding)?;
        Ok(Self {
            decompressor,
            buffer: vec![0; PIECE_BYTES_MAX].into(),
            is_complete: false,
            is_drained: false,
        })
    }

    /// Consumes some of `input`, and returns the next piece of the content. That is empty only if all input is used up.
    pub(super) fn read(&mut self, input: &mut Bytes) -> io::Result<Bytes> {
        // A task can be woken many times without data, and zstd takes 16 calls without progress for an error.
        if self.is_drained && input.is_empty() {
            return Ok(Bytes::new());
        }
        while !self.is_complete {
            let Step { read, written, is_last } = self.decompressor.step(input, &mut self.buffer)?;
            input.advance(read);
            self.is_complete = is_last;
            self.is_drained = read == 0 && written == 0;
            if written > 0 {
                return Ok(Bytes::copy_from_slice(&self.buffer[..written]));
            }
            if read == 0 {
                break;
            }
        }
        if input.is_empty() { Ok(Bytes::new()) } else { Err(io::ErrorKind::InvalidData.into()) }
    }

    /// Returns whether the stream has ended, and all of its content was returned.
    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
    }
}

impl Decompressor {
    pub(crate) fn new(encoding: Encoding) -> io::Result<Self> {
        Ok(match encoding {
            Encoding::Zstd => {
                let mut decoder = raw::Decoder::new()?;
                decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_BITS_MAX))?;
                Self::Zstd(decoder)
            }
            Encoding::Brotli => {
                let heap = StandardAlloc::default();
                Self::Brotli(Box::new(BrotliState::new_strict(heap, heap, heap)))
            }
            Encoding::Gzip => Self::Flate(Decompress::new_gzip(GZIP_WINDOW_BITS)),
        })
    }

    /// Returns the decompressor for the coding `deflate`, whose stream starts with `beginning`.
    pub(crate) fn deflate(beginning: &[u8]) -> Self {
        // Some servers leave out the header of zlib, whose first byte names the method 8.
        Self::Flate(Decompress::new(beginning.first().is_some_and(|byte| byte & 15 == 8)))
    }

    pub(crate) fn step(&mut self, input: &[u8], output: &mut [u8]) -> io::Result<Step> {
        match self {
            Self::Zstd(decoder) => {
                let status = decoder.run_on_buffers(input, output)?;
                Ok(Step {
                    read: status.bytes_read,
                    written: status.bytes_written,
                    is_last: status.remaining == 0,
                })
            }
            Self::Brotli(state) => {
                let mut step = Step { read: 0, written: 0, is_last: false };
                match BrotliDecompressStream(
                    &mut input.len(),
                    &mut step.read,
                    input,
                    &mut output.len(),
                    &mut step.written,
                    output,
                    &mut 0,
                    state,
                ) {
                    BrotliResult::ResultFailure => Err(io::ErrorKind::InvalidData.into()),
                    result => Ok(Step { is_last: matches!(result, BrotliResult::ResultSuccess), ..step }),
                }
            }
            Self::Flate(decoder) => {
                let read_before = decoder.total_in();
                let written_before = decoder.total_out();
                let status = decoder.decompress(input, output, FlushDecompress::None)?;
                Ok(Step {
                    read: (decoder.total_in() - read_before) as usize,
                    written: (decoder.total_out() - written_before) as usize,
                    is_last: status == Status::StreamEnd,
                })
            }
        }
    }
}

pub(super) const PIECE_BYTES_MAX: usize = 32 << 10;
/// RFC 9659, section 3.
const ZSTD_WINDOW_BITS_MAX: u32 = 23;
const GZIP_WINDOW_BITS: u8 = 15;
