//! Finds the boundaries of the messages in a stream, at which it can be ended as its protocol expects.

/// A protocol whose streams consist of messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StreamFormat {
    /// The frames of one direction of a WebSocket (RFC 6455, section 5.2).
    WebSocket,
    /// The messages of gRPC and of gRPC-Web, which have their length in front.
    Grpc,
    /// Server-sent events, which end with an empty line.
    Events,
}

/// Follows a stream from its first byte. It keeps no payload, and accepts any bytes.
#[derive(Debug)]
pub struct Boundaries {
    format: StreamFormat,
    /// The part of a header that has passed.
    header: [u8; HEADER_BYTES_MAX],
    header_bytes: usize,
    /// The part of a payload that has not passed.
    missing_bytes: u64,
    /// The last three bytes of an event stream.
    tail: [u8; 3],
    is_closed: bool,
}

impl Boundaries {
    pub fn new(format: StreamFormat) -> Self {
        Self {
            format,
            header: [0; HEADER_BYTES_MAX],
            header_bytes: 0,
            missing_bytes: 0,
            tail: [b'\n'; 3],
            is_closed: false,
        }
    }

    /// Returns whether no message is incomplete.
    pub fn is_between_messages(&self) -> bool {
        match self.format {
            StreamFormat::WebSocket | StreamFormat::Grpc => self.header_bytes == 0 && self.missing_bytes == 0,
            StreamFormat::Events => {
                matches!(self.tail, [_, b'\n', b'\n'] | [_, b'\r', b'\r'] | [b'\n', b'\r', b'\n'])
            }
        }
    }

    /// Returns whether the sender has begun its last message: a Close frame, or the trailers of gRPC-Web.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// Follows all of `data`.
    pub fn advance(&mut self, mut data: &[u8]) {
        if self.format == StreamFormat::Events {
            data = &data[data.len().saturating_sub(self.tail.len())..];
        }
        while !data.is_empty() {
            data = &data[self.step(data)..];
        }
    }

    /// Follows `data` up to the end of the incomplete message. Returns how many bytes belong to that.
    pub fn finish_message(&mut self, data: &[u8]) -> usize {
        let mut taken = 0;
        while taken < data.len() && !self.is_between_messages() {
            taken += self.step(&data[taken..]);
        }
        taken
    }

    /// Follows at least one byte of `data`, which is not empty, and none beyond a boundary. Returns their number.
    fn step(&mut self, data: &[u8]) -> usize {
        if self.format == StreamFormat::Events {
            self.tail = [self.tail[1], self.tail[2], data[0]];
            return 1;
        }
        if self.missing_bytes > 0 {
            let taken = self.missing_bytes.min(data.len() as u64);
            self.missing_bytes -= taken;
            return taken as usize;
        }
        self.header[self.header_bytes] = data[0];
        self.header_bytes += 1;
        let header = &self.header[..self.header_bytes];
        let (length, is_last) = if self.format == StreamFormat::WebSocket {
            (websocket_length(header), header[0] & 0x0f == CLOSE & 0x0f)
        } else {
            (grpc_length(header), header[0] & GRPC_WEB_TRAILERS != 0)
        };
        self.is_closed |= is_last;
        if let Some(length) = length {
            self.missing_bytes = length;
            self.header_bytes = 0;
        }
        1
    }
}

/// The status of a WebSocket's Close frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseStatus {
    PolicyViolation = 1008,
    /// Invites the client to reconnect.
    ServiceRestart = 1012,
}

/// Returns a Close frame. Frames to a server need a `mask`. `reason` is ASCII, and is cut to what fits into a control
/// frame.
pub fn websocket_close(status: CloseStatus, reason: &str, mask: Option<[u8; 4]>) -> Vec<u8> {
    let mut payload = [&(status as u16).to_be_bytes(), reason.as_bytes()].concat();
    payload.truncate(CONTROL_BYTES_MAX);
    let mut frame = vec![CLOSE, payload.len() as u8];
    if let Some(mask) = mask {
        frame[1] |= MASKED;
        frame.extend(mask);
        payload.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    }
    frame.extend(payload);
    frame
}

/// Returns the last message of a gRPC-Web response.
pub fn grpc_web_trailers(status: u8, message: &str) -> Vec<u8> {
    let trailers = format!("grpc-status:{status}\r\ngrpc-message:{message}\r\n");
    [&[GRPC_WEB_TRAILERS][..], &(trailers.len() as u32).to_be_bytes(), trailers.as_bytes()].concat()
}

/// Returns the length of a frame's payload, if `header` is complete.
fn websocket_length(header: &[u8]) -> Option<u64> {
    let [_, second, rest @ ..] = header else { return None };
    let short = second & !MASKED;
    let length_bytes = match short {
        126 => 2,
        127 => 8,
        _ => 0,
    };
    let mask_bytes = if second & MASKED == 0 { 0 } else { 4 };
    if rest.len() < length_bytes + mask_bytes {
        return None;
    }
    Some(if length_bytes == 0 { short.into() } else { big_endian(&rest[..length_bytes]) })
}

/// Returns the length of a message, if `header` is complete.
fn grpc_length(header: &[u8]) -> Option<u64> {
    (header.len() == 5).then(|| big_endian(&header[1..]))
}

fn big_endian(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// That of a masked WebSocket frame with a length of 64 bits.
const HEADER_BYTES_MAX: usize = 14;
/// The first byte of a Close frame.
const CLOSE: u8 = 0x88;
const MASKED: u8 = 0x80;
const CONTROL_BYTES_MAX: usize = 125;
const GRPC_WEB_TRAILERS: u8 = 0x80;

#[cfg(test)]
mod tests {
    use super::*;

    /// Cuts the stream at every position, and expects that the rest of exactly one message is taken.
    fn assert_boundaries(format: StreamFormat, messages: &[&[u8]]) {
        let stream = messages.concat();
        let ends: Vec<_> = (0..=messages.len()).map(|count| messages[..count].concat().len()).collect();
        for cut in 0..=stream.len() {
            for piece_bytes in [1, 7, usize::MAX] {
                let mut boundaries = Boundaries::new(format);
                stream[..cut].chunks(piece_bytes).for_each(|piece| boundaries.advance(piece));
                assert_eq!(boundaries.is_between_messages(), ends.contains(&cut), "at {cut}");
                let end = cut + boundaries.finish_message(&stream[cut..]);
                assert_eq!(Some(&end), ends.iter().find(|end| **end >= cut), "at {cut}");
                assert!(!boundaries.is_closed());
            }
        }
    }

    #[test]
    fn websocket_frames_end_after_their_payload() {
        let medium = [&[0x82, 126, 1, 0][..], &[CLOSE; 256]].concat();
        let long = [&[0x02, 0xff, 0, 0, 0, 0, 0, 0, 0, 3, 1, 2, 3, 4][..], &[CLOSE; 3]].concat();
        let masked = b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58";
        assert_boundaries(StreamFormat::WebSocket, &[b"\x81\x05Hello", masked, b"\x89\0", &medium, &long]);
    }

    #[test]
    fn grpc_messages_end_after_their_length() {
        let long = [&[1, 0, 0, 1, 1][..], &[0x80; 257]].concat();
        assert_boundaries(StreamFormat::Grpc, &[b"\0\0\0\0\x02hi", b"\0\0\0\0\0", &long]);
    }

    #[test]
    fn events_end_with_an_empty_line() {
        assert_boundaries(
            StreamFormat::Events,
            &[b"id: 1\ndata: a\n\n", b"data: b\r\ndata: c\r\n\r\n", b":\r\r"],
        );
    }

    #[test]
    fn last_messages_are_whole_and_close_the_stream() {
        assert_eq!(websocket_close(CloseStatus::PolicyViolation, "no", None), b"\x88\x04\x03\xf0no");
        assert_eq!(
            websocket_close(CloseStatus::PolicyViolation, "bye", Some([1, 0, 0, 1])),
            b"\x88\x85\x01\0\0\x01\x02\xf0bxd"
        );
        assert_eq!(grpc_web_trailers(7, "no"), b"\x80\0\0\0\x20grpc-status:7\r\ngrpc-message:no\r\n");
        for (format, last) in [
            (
                StreamFormat::WebSocket,
                websocket_close(CloseStatus::PolicyViolation, &"x".repeat(200), Some([9; 4])),
            ),
            (StreamFormat::Grpc, grpc_web_trailers(14, "")),
        ] {
            let mut boundaries = Boundaries::new(format);
            boundaries.advance(&last);
            assert!(boundaries.is_closed() && boundaries.is_between_messages());
        }
    }
}
