//! The body of a provider's response. Some providers and their proxies compress it although they were asked not to.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use graticule_node_base::BodyError;
use graticule_node_policy::policy::Encoding;
use http_body::{Body, Frame};

use crate::message::Response;
use crate::pipeline::json_work::poll_turn;
use crate::response_body::{Decompressor, Step};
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
    decoder: Option<Decompressor>,
    input: Bytes,
    output: Vec<u8>,
    /// Whether the decoder may have more output without more input.
    is_full: bool,
}

#[derive(Clone, Copy)]
enum Coding {
    /// One that nodes also compress with.
    Common(Encoding),
    Deflate,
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
        let mut decoder = match (self.decoder.take(), self.coding) {
            (Some(decoder), _) => decoder,
            (None, Coding::Common(encoding)) => Decompressor::new(encoding)?,
            (None, Coding::Deflate) => Decompressor::deflate(&self.input),
        };
        let input = &self.input[..self.input.len().min(FRAME_BYTES_MAX)];
        let Step { read, written, is_last } = decoder.step(input, &mut self.output)?;
        if read == 0 && written == 0 && !is_last && !input.is_empty() {
            return Err(io::ErrorKind::InvalidData.into());
        }
        self.input.advance(read);
        self.is_full = !is_last && written == self.output.len();
        if !is_last {
            self.decoder = Some(decoder);
        }
        Ok(&self.output[..written])
    }
}

const CODINGS: [(&str, Coding); 5] = [
    ("gzip", Coding::Common(Encoding::Gzip)),
    ("x-gzip", Coding::Common(Encoding::Gzip)),
    ("deflate", Coding::Deflate),
    ("br", Coding::Common(Encoding::Brotli)),
    ("zstd", Coding::Common(Encoding::Zstd)),
];
const FRAME_BYTES_MAX: usize = 16 << 10;
/// About how much JSON is parsed in the time of one step.
const STEP_AS_JSON_BYTES: usize = 2 << 10;
