//! Turns the body of a provider's 2xx response into that of the client's.

mod media;
pub(crate) mod replay;
mod stream;
mod whole;

use graticule_node_base::model::Tokens;

use self::stream::Stream;
use crate::error::ApiError;
use crate::formats::Translator;
use crate::meter::Meter;
use crate::onset::Onset;
use crate::sse::Decoder;

use crate::exchange::{self, Delivery, Exchange};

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
    /// What the provider calls a body that may pass as it is.
    stated_type: Option<&'static str>,
    /// The type of a body that passes as it is, once it has begun.
    opaque_type: Option<&'static str>,
}

/// The first byte tells JSON from events, because providers ignore `stream` and mislabel bodies.
enum Input {
    Undecided,
    Whole(Parts),
    Events(Decoder),
    Audio,
    Complete,
    Failed(ApiError),
}

/// A body in parts, so that its growth never copies all of it.
#[derive(Default)]
struct Parts {
    parts: Vec<Vec<u8>>,
    bytes: usize,
}

impl ResponseReader {
    pub(crate) fn new(exchange: Exchange, translator: Option<Box<Translator>>) -> Self {
        let meter = Meter::in_tier(exchange.estimate.tier);
        let stream = Stream::new(translator);
        Self { exchange, input: Input::Undecided, stream, meter, stated_type: None, opaque_type: None }
    }

    /// Takes the provider's `Content-Type`, before its body.
    pub fn note_content_type(&mut self, header: Option<&[u8]>) {
        if self.exchange.client.is_media() {
            self.stated_type = header.and_then(media::known_type);
        }
    }

    /// Returns the `Content-Type` of the output.
    pub fn content_type(&self) -> &'static str {
        self.opaque_type.unwrap_or(if self.exchange.is_stream() {
            "text/event-stream"
        } else {
            "application/json"
        })
    }

    /// Reads the next bytes, and appends whole events to `out`. Other output waits for [`Self::finish`].
    pub fn push(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) -> Result<(), ApiError> {
        if matches!(self.input, Input::Undecided) && self.exchange.client.is_media() && !bytes.is_empty() {
            self.begin_opaque(bytes);
        }
        if matches!(self.input, Input::Undecided) {
            let is_padding = |byte: &&u8| byte.is_ascii_whitespace() || BYTE_ORDER_MARK.contains(byte);
            bytes = &bytes[bytes.iter().take_while(is_padding).count()..];
            match bytes.first() {
                None => {}
                Some(b'{') => self.input = Input::Whole(Parts::default()),
                Some(first) if self.exchange.is_stream() => {
                    self.input = Input::Events(Decoder::for_first_byte(*first));
                }
                Some(_) => return self.advance(Err(exchange::malformed()), out),
            }
        }
        let result = match &mut self.input {
            Input::Undecided | Input::Complete => return Ok(()),
            Input::Failed(error) => return Err(error.clone()),
            Input::Whole(body) if body.bytes + bytes.len() > BODY_BYTES_MAX => {
                Err(ApiError::bad_gateway("The provider's response exceeds the size limit."))
            }
            Input::Whole(body) => {
                body.push(bytes);
                Ok(())
            }
            Input::Audio => {
                out.extend_from_slice(bytes);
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
        // The transcript of silence is empty.
        if matches!(self.input, Input::Undecided)
            && self.stated_type.is_some()
            && self.exchange.delivery == Delivery::Whole
        {
            self.begin_opaque(b"");
        }
        match &mut self.input {
            Input::Audio => self.input = Input::Complete,
            Input::Whole(body) if self.opaque_type.is_some() => {
                out.append(&mut std::mem::take(body).join());
                self.input = Input::Complete;
            }
            Input::Whole(body) => {
                let body = std::mem::take(body).join();
                let translator = self.stream.translator.take();
                let result = whole::read(
                    &String::from_utf8_lossy(&body),
                    &self.exchange,
                    translator,
                    &mut self.meter,
                    out,
                );
                self.input = result.map_or_else(Input::Failed, |()| Input::Complete);
            }
            // The empty line below would look like audio.
            Input::Undecided => return self.advance(Err(exchange::incomplete()), out),
            _ => {}
        }
        // The last event may lack its empty line.
        self.push(b"\n\n", out)?;
        if self.is_complete() {
            return Ok(());
        }
        let result = self.stream.finish(&self.exchange, &self.meter, out);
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
        self.stream.has_begun() || self.has_audio() || self.is_complete()
    }

    /// Returns whether audio was written. It has no event for an error, so a response that fails must be aborted.
    pub fn has_audio(&self) -> bool {
        self.opaque_type.is_some() && self.exchange.delivery == Delivery::Audio
    }

    /// Returns whether text, reasoning or a tool call was written, or the whole response.
    pub fn has_first_token(&self) -> bool {
        self.meter.has_output() || self.is_complete()
    }

    /// Before [`Onset::Output`], a caller that has held back what was written can discard it, and try the next target.
    pub fn onset(&self) -> Onset {
        if self.is_complete() || self.has_audio() { Onset::Output } else { self.stream.onset }
    }

    /// Returns whether all of a successful response was written. Further input is ignored.
    pub fn is_complete(&self) -> bool {
        matches!(self.input, Input::Complete)
    }

    /// Returns how much input is held back.
    pub fn buffered_bytes(&self) -> usize {
        match &self.input {
            Input::Whole(body) => body.bytes,
            Input::Events(decoder) => decoder.buffered_bytes() + self.stream.retained_bytes(),
            Input::Undecided | Input::Audio | Input::Complete | Input::Failed(_) => 0,
        }
    }

    /// Returns how many bytes [`Self::push`] may have to parse for `next`, or [`Self::finish`] for `None`.
    pub fn parsed_bytes(&self, next: Option<&[u8]>) -> usize {
        let repeated = self.stream.retained_bytes() / REPEATS_PER_PARSE;
        match (&self.input, next) {
            (_, None) => self.buffered_bytes() + repeated,
            (Input::Undecided, Some(next)) => next.len() + repeated,
            (Input::Events(decoder), Some(next)) if decoder.may_complete(next) => {
                decoder.buffered_bytes() + next.len() + repeated
            }
            // They are only copied.
            (_, Some(next)) => next.len() / COPIES_PER_PARSE,
        }
    }

    /// Returns whether the response is a batch of embeddings that is better passed on as it arrives, although no other
    /// target can take over then. `fits` says whether there is memory for what is held.
    pub fn is_too_long_to_hold(&self, fits: bool) -> bool {
        let bytes_max = if fits { HELD_EMBEDDINGS_BYTES_MAX } else { PART_BYTES_MAX };
        self.exchange.client == crate::Endpoint::Embeddings && self.buffered_bytes() > bytes_max
    }

    /// Takes what is held of such a response. The reader then expects the [`Outline`](crate::Outline) of the whole body.
    pub fn take_held(&mut self) -> Vec<Vec<u8>> {
        if let Input::Whole(body) = &mut self.input { std::mem::take(body).parts } else { Vec::new() }
    }

    /// Moves the reader out, for another thread. What stays has the same tokens and progress, and must get no input.
    #[must_use]
    pub fn detach(&mut self) -> Self {
        let input = match &self.input {
            Input::Undecided => Input::Undecided,
            Input::Whole(_) => Input::Whole(Parts::default()),
            Input::Events(_) => Input::Events(Decoder::default()),
            Input::Audio => Input::Audio,
            Input::Complete => Input::Complete,
            Input::Failed(error) => Input::Failed(error.clone()),
        };
        let stand_in = Self {
            exchange: self.exchange.clone(),
            input,
            stream: self.stream.progress(),
            meter: self.meter.clone(),
            ..*self
        };
        std::mem::replace(self, stand_in)
    }

    /// Returns what to charge if the response ends now.
    pub fn tokens(&self) -> Tokens {
        // Without a stream, the provider generates unobserved.
        if !self.exchange.is_stream() && matches!(self.input, Input::Undecided | Input::Whole(_)) {
            return self.exchange.estimate;
        }
        let tokens = self.meter.tokens(self.exchange.estimate.input);
        match self.exchange.client {
            client if client.is_count() => Tokens::default(),
            // The provider charges by duration.
            _ if tokens.audio_seconds > 0 && tokens.is_estimated => {
                Tokens { audio_seconds: tokens.audio_seconds, ..Tokens::default() }
            }
            _ => tokens,
        }
    }

    fn begin_opaque(&mut self, start: &[u8]) {
        self.opaque_type = media::opaque_type(&self.exchange, self.stated_type, start);
        if self.opaque_type.is_some() {
            self.input = if self.has_audio() { Input::Audio } else { Input::Whole(Parts::default()) };
        }
    }

    fn advance(&mut self, mut result: Result<(), ApiError>, out: &mut Vec<u8>) -> Result<(), ApiError> {
        // After a stop sequence, the client has all of the text, and only the usage is missing.
        if result.is_err() && self.stream.has_stopped() && !self.stream.is_complete() {
            result = self.stream.end_stopped(&self.exchange, &self.meter, out);
        }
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

impl Parts {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes += bytes.len();
        match self.parts.last_mut() {
            Some(last) if last.len() + bytes.len() <= PART_BYTES_MAX => last.extend_from_slice(bytes),
            _ => self.parts.push(bytes.to_vec()),
        }
    }

    fn join(mut self) -> Vec<u8> {
        if self.parts.len() == 1 { self.parts.swap_remove(0) } else { self.parts.concat() }
    }
}

const PART_BYTES_MAX: usize = 256 << 10;
/// About how many bytes are copied in the time in which one is parsed and translated.
const COPIES_PER_PARSE: usize = 64;
/// The same for what a translation has kept, and repeats in several events.
const REPEATS_PER_PARSE: usize = 8;
/// A full batch of large embeddings has 32 MiB in base64, and over 100 MiB as numbers.
const HELD_EMBEDDINGS_BYTES_MAX: usize = 8 << 20;
const BODY_BYTES_MAX: usize = 64 << 20;
const BYTE_ORDER_MARK: &[u8] = "\u{feff}".as_bytes();
