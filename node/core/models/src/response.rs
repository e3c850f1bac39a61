//! Turns the body of a provider's 2xx response into that of the client's.

mod exchange;
mod meter;
pub(crate) mod replay;
mod stream;
mod translation;
mod whole;

use graticule_node_base::model::Tokens;

pub(crate) use self::exchange::{Delivery, Exchange};
use self::meter::Meter;
use self::stream::Stream;
use crate::error::ApiError;
use crate::sse::Decoder;

/// Reads one response. How the body is split affects neither the output nor the tokens.
///
/// After an error, [`Self::has_begun`] decides. If it is false, nothing was written: try the next target,
/// or respond with the error. Otherwise the output already ends with the error event: send it, and end the
/// response.
pub struct ResponseReader {
    exchange: Exchange,
    input: Input,
    stream: Stream,
    meter: Meter,
}

/// The first byte tells JSON from events, because providers ignore `stream` and mislabel bodies.
enum Input {
    Undecided,
    Whole(Vec<u8>),
    Events(Decoder),
    Complete,
    Failed(ApiError),
}

impl ResponseReader {
    pub(crate) fn new(exchange: Exchange) -> Self {
        Self { exchange, input: Input::Undecided, stream: Stream::default(), meter: Meter::default() }
    }

    /// Returns the `Content-Type` of the output.
    pub fn content_type(&self) -> &'static str {
        if self.exchange.is_stream() { "text/event-stream" } else { "application/json" }
    }

    /// Reads the next bytes, and appends whole events to `out`. Other output waits for [`Self::finish`].
    pub fn push(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ApiError> {
        if matches!(self.input, Input::Undecided) {
            let is_padding = |byte: &&u8| byte.is_ascii_whitespace() || BYTE_ORDER_MARK.contains(byte);
            bytes = &bytes[bytes.iter().take_while(is_padding).count()..];
            match bytes.first() {
                None => {}
                Some(b'{') => self.input = Input::Whole(Vec::new()),
                Some(_) if self.exchange.is_stream() => self.input = Input::Events(Decoder::default()),
                Some(_) => return self.advance(Err(exchange::malformed()), out),
            }
        }
        let result = match &mut self.input {
            Input::Undecided | Input::Complete => return Ok(()),
            Input::Failed(error) => return Err(error.clone()),
            Input::Whole(body) if body.len() + bytes.len() > BODY_BYTES_MAX => {
                Err(ApiError::bad_gateway("The provider's response exceeds the size limit."))
            }
            Input::Whole(body) => {
                body.extend_from_slice(bytes);
                Ok(())
            }
            Input::Events(decoder) => {
                decoder.push(bytes, |item| self.stream.handle(&item, &self.exchange, &mut self.meter, out))
            }
        };
        self.advance(result, out)
    }

    /// Handles the regular end of the provider's body. The response is complete unless this fails.
    pub fn finish(&mut self, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if let Input::Whole(body) = &mut self.input {
            let body = std::mem::take(body);
            let result = whole::read(&String::from_utf8_lossy(&body), &self.exchange, &mut self.meter, out);
            self.input = result.map_or_else(Input::Failed, |()| Input::Complete);
        }
        // The last event may lack its empty line.
        self.push(b"\n\n", out)?;
        if self.is_complete() {
            return Ok(());
        }
        let result = self.stream.finish(&self.meter, out);
        self.advance(result, out)
    }

    /// Handles a broken connection or a timeout: appends the error event if output has begun and not ended.
    pub fn fail(&mut self, out: &mut Vec<u8>) {
        if !matches!(self.input, Input::Complete | Input::Failed(_)) {
            let _ = self.advance(Err(exchange::incomplete()), out);
        }
    }

    /// Returns whether anything was written. Comments and pings before the first event are not.
    pub fn has_begun(&self) -> bool {
        self.stream.has_begun() || self.is_complete()
    }

    /// Returns whether text, reasoning or a tool call was written, or the whole response.
    pub fn has_first_token(&self) -> bool {
        self.meter.has_output() || self.is_complete()
    }

    /// Returns whether all of a successful response was written. Further input is ignored.
    pub fn is_complete(&self) -> bool {
        matches!(self.input, Input::Complete)
    }

    /// Returns how much input is held back.
    pub fn buffered_bytes(&self) -> usize {
        match &self.input {
            Input::Whole(body) => body.len(),
            Input::Events(decoder) => decoder.buffered_bytes(),
            Input::Undecided | Input::Complete | Input::Failed(_) => 0,
        }
    }

    /// Returns what to charge if the response ends now.
    pub fn tokens(&self) -> Tokens {
        // Without a stream, the provider generates unobserved.
        if !self.exchange.is_stream() && matches!(self.input, Input::Undecided | Input::Whole(_)) {
            return self.exchange.estimate;
        }
        self.meter.tokens(self.exchange.estimate.input)
    }

    fn advance(&mut self, result: Result<(), ApiError>, out: &mut Vec<u8>) -> Result<(), ApiError> {
        if self.stream.is_complete() {
            self.input = Input::Complete;
            return Ok(());
        }
        if let Err(error) = &result {
            self.stream.write_error(error, self.exchange.client, out);
            self.input = Input::Failed(error.clone());
        }
        result
    }
}

/// A full batch of large embeddings has 32 MiB in base64.
const BODY_BYTES_MAX: usize = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
