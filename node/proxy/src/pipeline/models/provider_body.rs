//! The body of a provider's response. Some providers and their proxies compress it although they were asked not to.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use brotli::enc::StandardAlloc;
use brotli::{BrotliDecompressStream, BrotliResult, BrotliState};
use bytes::{Buf, Bytes};
use flate2::{Decompress, FlushDecompress, Status};
use graticule_node_base::BodyError;
use http_body::{Body, Frame};
use zstd::stream::raw::{DParameter, Decoder as ZstdDecoder, Operation};

use crate::message::Response;
use crate::pipeline::json_work::poll_turn;
use crate::upstream::PooledBody;

/// A provider's body, decompressed if necessary. It decompresses only as much as is read, so the limits of its reader apply
/// to the result.
pub(super) struct ProviderBody {
    source: PooledBody,
    decompression: Option<Box<Decompression>>,
}

struct Decompression {
    coding: Coding,
    /// Is created for the first byte of each member, because a body may consist of several.
    decoder: Option<Decoder>,
    input: Bytes,
    output: Vec<u8>,
    /// Whether the decoder may have more output without more input.
    is_full: bool,
}

#[derive(Clone, Copy)]
enum Coding {
    Gzip,
    Deflate,
    Brotli,
    Zstd,
}

enum Decoder {
    Flate(Box<Decompress>),
    Brotli(Box<BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>>),
    Zstd(Box<ZstdDecoder<'static>>),
}

/// What one call of a decoder has done.
struct Progress {
    read: usize,
    written: usize,
    is_end: bool,
}

impl ProviderBody {
    /// A body in an unknown coding stays as it is, and is then in none of the formats.
    pub(super) fn of(response: Response<PooledBody>) -> Self {
        let coding = response.headers().get("content-encoding").and_then(|name| {
            let found = CODINGS.iter().find(|(known, _)| name.eq_ignore_ascii_case(known.as_bytes()));
            found.map(|(_, coding)| *coding)
        });
        let decompression = coding.map(|coding| {
            let output = vec![0; FRAME_BYTES_MAX];
            Box::new(Decompression { coding, decoder: None, input: Bytes::new(), output, is_full: false })
        });
        Self { source: response.into_body(), decompression }
    }
}

impl Body for ProviderBody {
    type Data = Bytes;
    type Error = BodyError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BodyError>>> {
        let Self { source, decompression } = self.get_mut();
        let Some(decompression) = decompression else { return Pin::new(source).poll_frame(cx) };
        loop {
            if decompression.input.is_empty() && !decompression.is_full {
                // The formats show whether a body is complete.
                match ready!(Pin::new(&mut *source).poll_frame(cx)) {
                    Some(Ok(frame)) => decompression.input = frame.into_data().unwrap_or_default(),
                    end => return Poll::Ready(end),
                }
                continue;
            }
            ready!(poll_turn(cx, STEP_AS_JSON_BYTES));
            match decompression.step() {
                Ok([]) => {}
                Ok(output) => return Poll::Ready(Some(Ok(Frame::data(Bytes::copy_from_slice(output))))),
                Err(error) => return Poll::Ready(Some(Err(error.into()))),
            }
        }
    }
}

impl Decompression {
    /// Returns the next output, which may be empty.
    fn step(&mut self) -> io::Result<&[u8]> {
        let mut decoder = match self.decoder.take() {
            Some(decoder) => decoder,
            None => Decoder::new(self.coding, &self.input)?,
        };
        let input = &self.input[..self.input.len().min(FRAME_BYTES_MAX)];
        let Progress { read, written, is_end } = decoder.run(input, &mut self.output)?;
        if read == 0 && written == 0 && !is_end && !input.is_empty() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.input.advance(read);
        self.is_full = !is_end && written == self.output.len();
        if !is_end {
            self.decoder = Some(decoder);
        }
        Ok(&self.output[..written])
    }
}

impl Decoder {
    fn new(coding: Coding, beginning: &[u8]) -> io::Result<Self> {
        Ok(match coding {
            Coding::Gzip => Self::Flate(Box::new(Decompress::new_gzip(15))),
            // Some servers leave out the header of zlib, whose first byte names the method 8.
            Coding::Deflate => {
                Self::Flate(Box::new(Decompress::new(beginning.first().is_some_and(|byte| byte & 15 == 8))))
            }
            Coding::Brotli => {
                let heap = StandardAlloc::default;
                Self::Brotli(Box::new(BrotliState::new_strict(heap(), heap(), heap())))
            }
            Coding::Zstd => {
                let mut decoder = ZstdDecoder::new()?;
                decoder.set_parameter(DParameter::WindowLogMax(ZSTD_WINDOW_BITS_MAX))?;
                Self::Zstd(Box::new(decoder))
            }
        })
    }

    fn run(&mut self, input: &[u8], output: &mut [u8]) -> io::Result<Progress> {
        match self {
            Self::Flate(decoder) => {
                let read_before = decoder.total_in();
                let written_before = decoder.total_out();
                let status = decoder.decompress(input, output, FlushDecompress::None)?;
                Ok(Progress {
                    read: (decoder.total_in() - read_before) as usize,
                    written: (decoder.total_out() - written_before) as usize,
                    is_end: status == Status::StreamEnd,
                })
            }
            Self::Brotli(state) => {
                let mut progress = Progress { read: 0, written: 0, is_end: false };
                let mut unread = input.len();
                let mut room = output.len();
                let Progress { read, written, .. } = &mut progress;
                match BrotliDecompressStream(
                    &mut unread,
                    read,
                    input,
                    &mut room,
                    written,
                    output,
                    &mut 0,
                    &mut **state,
                ) {
                    BrotliResult::ResultFailure => Err(io::ErrorKind::InvalidData.into()),
                    result => {
                        Ok(Progress { is_end: matches!(result, BrotliResult::ResultSuccess), ..progress })
                    }
                }
            }
            Self::Zstd(decoder) => {
                let status = decoder.run_on_buffers(input, output)?;
                Ok(Progress {
                    read: status.bytes_read,
                    written: status.bytes_written,
                    is_end: status.remaining == 0,
                })
            }
        }
    }
}

const CODINGS: [(&str, Coding); 5] = [
    ("gzip", Coding::Gzip),
    ("x-gzip", Coding::Gzip),
    ("deflate", Coding::Deflate),
    ("br", Coding::Brotli),
    ("zstd", Coding::Zstd),
];
const FRAME_BYTES_MAX: usize = 16 << 10;
/// About how much JSON is parsed in the time of one step.
const STEP_AS_JSON_BYTES: usize = 2 << 10;
/// RFC 9659.
const ZSTD_WINDOW_BITS_MAX: u32 = 23;
