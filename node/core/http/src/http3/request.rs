//! Reads a request stream: the head, the body and the trailers (RFC 9114, section 4.1).

use bytes::Bytes;
use http::Method;

use super::error::{Code, Error};
use super::fields::{RequestHead, read_head, read_trailers};
use super::frame::{self, DATA, FrameHeader, FrameReader, HEADERS};
use crate::headers::Headers;

/// Reads the request on one stream.
#[derive(Debug)]
pub struct RequestReader {
    frames: FrameReader,
    /// What the payload of the current frame is; `None` before its header is complete.
    payload: Option<Payload>,
    phase: Phase,
    head_bytes_max: usize,
    remaining_length: Option<u64>,
    /// The number of frames without content since the last one with content.
    idle_frames: u32,
}

#[derive(Debug)]
pub enum RequestPart {
    Head(RequestHead),
    /// A piece of the body. It is not empty, and shares its memory with the input.
    Data(Bytes),
    Trailers(Headers),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Head,
    Body,
    /// The stream carries the bytes of a CONNECT, which have neither a length nor trailers.
    Connected,
    AfterTrailers,
}

#[derive(Debug, Clone, Copy)]
enum Payload {
    Head,
    Data,
    Trailers,
    Ignored,
}

impl RequestReader {
    /// Creates a reader. `head_bytes_max` limits the head and the trailers, both as they are sent and as they are
    /// decoded, where each line counts 32 bytes more (RFC 9114, section 4.2.2).
    #[inline]
    pub fn new(head_bytes_max: usize) -> Self {
        Self {
            frames: FrameReader::default(),
            payload: None,
            phase: Phase::Head,
            head_bytes_max,
            remaining_length: None,
            idle_frames: 0,
        }
    }

    /// Removes the next part of the request from `input`. Returns `None` if `input` is used up.
    pub fn read(&mut self, input: &mut Bytes) -> Result<Option<RequestPart>, Error> {
        loop {
            let payload = if let Some(payload) = self.payload {
                payload
            } else {
                let Some(header) = self.frames.header(input) else { return Ok(None) };
                self.begin_frame(header)?
            };
            let part = self.read_payload(payload, input)?;
            self.payload = self.frames.is_within_frame().then_some(payload);
            if part.is_some() || input.is_empty() {
                return Ok(part);
            }
        }
    }

    /// Checks that the request is complete when its stream has ended and all input has been read.
    pub fn finish(&self) -> Result<(), Error> {
        if self.frames.is_within_frame() {
            return Err(Error::connection(Code::FRAME_ERROR, "stream ends within a frame"));
        }
        if self.phase == Phase::Head {
            return Err(Error::stream(Code::REQUEST_INCOMPLETE, "stream ends before the head of a request"));
        }
        self.check_body_is_complete()
    }

    /// Returns how many bytes of the body are still to be read, if the request has a `content-length`.
    #[inline]
    pub fn remaining_length(&self) -> Option<u64> {
        self.remaining_length
    }

    /// Checks that a frame may follow, before any of its payload is buffered or passed on.
    fn begin_frame(&mut self, header: FrameHeader) -> Result<Payload, Error> {
        let FrameHeader { kind, payload_bytes } = header;
        match (kind, self.phase) {
            (HEADERS, Phase::Head | Phase::Body) if payload_bytes > self.head_bytes_max as u64 => {
                Err(Error::TOO_LARGE)
            }
            (HEADERS, Phase::Head) => Ok(Payload::Head),
            (HEADERS, Phase::Body) => self.check_body_is_complete().map(|()| Payload::Trailers),
            (DATA, Phase::Body | Phase::Connected) if payload_bytes == 0 => self.ignore_frame(),
            (DATA, Phase::Body | Phase::Connected) => {
                if self.remaining_length.is_some_and(|remaining| payload_bytes > remaining) {
                    return Err(Error::malformed("body is longer than content-length"));
                }
                self.idle_frames = 0;
                Ok(Payload::Data)
            }
            _ if frame::is_known(kind) => Err(Error::connection(
                Code::FRAME_UNEXPECTED,
                "frame is not allowed at this point of a request",
            )),
            _ => self.ignore_frame(),
        }
    }

    fn ignore_frame(&mut self) -> Result<Payload, Error> {
        self.idle_frames += 1;
        if self.idle_frames > IDLE_FRAMES_MAX {
            return Err(Error::connection(Code::EXCESSIVE_LOAD, "too many empty or unknown frames"));
        }
        Ok(Payload::Ignored)
    }

    fn read_payload(&mut self, payload: Payload, input: &mut Bytes) -> Result<Option<RequestPart>, Error> {
        let bytes_max = self.head_bytes_max;
        match payload {
            Payload::Head => {
                let head = self.frames.whole(input, |section| read_head(section, bytes_max));
                let Some(head) = head.transpose()? else { return Ok(None) };
                self.phase = if head.method == Method::CONNECT { Phase::Connected } else { Phase::Body };
                self.remaining_length = head.content_length;
                Ok(Some(RequestPart::Head(head)))
            }
            Payload::Data if input.is_empty() => Ok(None),
            Payload::Data => {
                let data = self.frames.slice(input);
                if let Some(remaining) = &mut self.remaining_length {
                    *remaining -= data.len() as u64;
                }
                Ok(Some(RequestPart::Data(data)))
            }
            Payload::Trailers => {
                self.phase = Phase::AfterTrailers;
                let trailers = self.frames.whole(input, |section| read_trailers(section, bytes_max));
                Ok(trailers.transpose()?.map(RequestPart::Trailers))
            }
            Payload::Ignored => {
                self.frames.skip(input);
                Ok(None)
            }
        }
    }

    fn check_body_is_complete(&self) -> Result<(), Error> {
        match self.remaining_length {
            None | Some(0) => Ok(()),
            Some(_) => Err(Error::malformed("body is shorter than content-length")),
        }
    }
}

/// The maximum number of empty or unknown frames in a row. Clients send one or two to exercise extension points.
pub(super) const IDLE_FRAMES_MAX: u32 = 1000;
