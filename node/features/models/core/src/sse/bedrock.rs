//! Reads the binary framing (`application/vnd.amazon.eventstream`) in which Bedrock sends the events of Claude.
//!
//! A frame has its length, the length of its headers and a CRC of both, then headers, payload and a CRC of all.

use aws_smithy_eventstream::frame::{DecodedFrame, MessageFrameDecoder};
use aws_smithy_types::event_stream::Message;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use crate::error::ApiError;
use crate::json::{Object, ObjectWriter, Quoted};

/// Finds the same events however the stream is split.
#[derive(Default)]
pub(super) struct Frames {
    /// The beginning of the next frame.
    partial: Vec<u8>,
}

impl Frames {
    /// Calls `handle` with the name and data of each event that `input` completes, until that fails.
    pub(super) fn push(
        &mut self,
        input: &[u8],
        mut handle: impl FnMut(&str, &str) -> Result<(), ApiError>,
    ) -> Result<(), ApiError> {
        self.partial.extend_from_slice(input);
        let mut start = 0;
        while let Some(length) = self.partial[start..].first_chunk() {
            if u32::from_be_bytes(*length) > FRAME_BYTES_MAX {
                return Err(damaged());
            }
            // The decoder's own limit bounds the memory for headers. It is new each time, so that it keeps no bytes.
            let mut rest = &self.partial[start..];
            let frame = MessageFrameDecoder::new_with_size_limits().decode_frame(&mut rest);
            let DecodedFrame::Complete(frame) = frame.map_err(|_| damaged())? else { break };
            read(&frame, &mut handle)?;
            start = self.partial.len() - rest.len();
        }
        self.partial.drain(..start);
        Ok(())
    }

    pub(super) fn buffered_bytes(&self) -> usize {
        self.partial.len()
    }
}

fn read(
    frame: &Message,
    handle: &mut impl FnMut(&str, &str) -> Result<(), ApiError>,
) -> Result<(), ApiError> {
    let payload = String::from_utf8_lossy(frame.payload());
    let fields = Object::parse(&payload).unwrap_or_default();
    let exception = match (header(frame, ":message-type"), header(frame, ":event-type")) {
        (Some("event"), Some("chunk")) => {
            let data = STANDARD.decode(fields.get("bytes").text().as_bytes()).map_err(|_| damaged())?;
            let data = String::from_utf8_lossy(&data);
            let name = Object::parse(&data).map_err(|_| damaged())?.kind();
            return handle(&name, data.trim_ascii());
        }
        (Some("event"), Some(name)) if name.ends_with("Exception") => name,
        (Some("event"), _) => return Ok(()),
        (Some("exception"), _) => header(frame, ":exception-type").unwrap_or_default(),
        (Some("error"), _) => header(frame, ":error-code").unwrap_or_default(),
        _ => return Err(damaged()),
    };
    let known = EXCEPTIONS.iter().find(|(name, _)| name.eq_ignore_ascii_case(exception));
    let message = fields.get("message").or(fields.get("Message").raw()).text();
    let error = ObjectWriter::of_kind(known.map_or("api_error", |(_, kind)| *kind))
        .with("message", Quoted(header(frame, ":error-message").unwrap_or(&message)));
    handle("error", &ObjectWriter::of_kind("error").with("error", error).finish())
}

/// Returns the value of a header whose type is string.
fn header<'f>(frame: &'f Message, name: &str) -> Option<&'f str> {
    let found = frame.headers().iter().find(|header| header.name().as_str() == name)?;
    Some(found.value().as_string().ok()?.as_str())
}

fn damaged() -> ApiError {
    ApiError::bad_gateway("An event of the provider is damaged, or exceeds the size limit.")
}

/// The types of errors in Anthropic's format. All other exceptions are failures of the provider.
const EXCEPTIONS: [(&str, &str); 5] = [
    ("accessDeniedException", "permission_error"),
    ("modelTimeoutException", "timeout_error"),
    ("serviceUnavailableException", "overloaded_error"),
    ("throttlingException", "rate_limit_error"),
    ("validationException", "invalid_request_error"),
];
/// Below 16 MiB, the first byte of a frame is 0, with which no text begins.
const FRAME_BYTES_MAX: u32 = 8 << 20;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn frame(headers: &[(&str, &str)], payload: &str) -> Vec<u8> {
        // A header of another type comes first.
        let mut encoded = b"\x01n\x04\0\0\0\x07".to_vec();
        for (name, value) in headers {
            encoded.push(name.len() as u8);
            encoded.extend(name.bytes().chain([7, 0, value.len() as u8]).chain(value.bytes()));
        }
        let lengths = [encoded.len() + payload.len() + 16, encoded.len()];
        let mut frame = lengths.map(|length| (length as u32).to_be_bytes()).concat();
        frame.extend(crc32fast::hash(&frame).to_be_bytes());
        frame.extend(encoded.into_iter().chain(payload.bytes()));
        frame.extend(crc32fast::hash(&frame).to_be_bytes());
        frame
    }

    fn stream() -> Vec<u8> {
        let chunk = format!(r#"{{"bytes":"{}","p":"abc"}}"#, STANDARD.encode(r#"{"type":"ping"}"#));
        [
            frame(&[(":event-type", "chunk"), (":message-type", "event")], &chunk),
            frame(&[(":event-type", "later"), (":message-type", "event")], ""),
            frame(
                &[(":message-type", "exception"), (":exception-type", "throttlingException")],
                r#"{"message":"Wait."}"#,
            ),
        ]
        .concat()
    }

    fn events(stream: &[u8], piece_bytes: usize) -> Result<Vec<String>, ApiError> {
        let mut frames = Frames::default();
        let mut events = Vec::new();
        for piece in stream.chunks(piece_bytes) {
            frames.push(piece, |name, data| {
                events.push(format!("{name} {data}"));
                Ok(())
            })?;
        }
        Ok(events)
    }

    #[test]
    fn long_frame_and_long_headers_are_refused_before_they_arrive() {
        let begun = |frame_bytes: u32, header_bytes: u32| {
            let mut prelude = [frame_bytes, header_bytes].map(u32::to_be_bytes).concat();
            prelude.extend(crc32fast::hash(&prelude).to_be_bytes());
            events(&prelude, 5)
        };
        assert!(begun(FRAME_BYTES_MAX, 0).is_ok());
        assert!(begun(FRAME_BYTES_MAX + 1, 0).is_err());
        assert!(begun(FRAME_BYTES_MAX, 1 << 20).is_err());
    }

    proptest! {
        #[test]
        fn any_split_gives_the_same_events(piece_bytes in 1..400_usize) {
            let error = r#"error {"type":"error","error":{"type":"rate_limit_error","message":"Wait."}}"#;
            let expected = vec![r#"ping {"type":"ping"}"#.to_owned(), error.to_owned()];
            prop_assert_eq!(events(&stream(), piece_bytes).unwrap(), expected);
        }

        #[test]
        fn any_changed_byte_is_noticed(at in 0..stream().len(), change in 1..=u8::MAX) {
            let mut stream = stream();
            stream[at] ^= change;
            prop_assert!(events(&stream, 64).is_err());
        }
    }
}
