//! Splits received bytes into frames. The bytes can arrive in pieces of any size.

use bytes::{Buf, BufMut, Bytes, BytesMut};

use super::{FRAME_HEADER_BYTES, FramingError, HeadForm};

/// The kind of a frame, encoded in its first byte.
/// `into_str` returns the name of the kind in errors.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr)]
#[repr(u8)]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum FrameKind {
    Head = 1,
    Data = 2,
    End = 3,
    Accepted = 4,
    Refused = 5,
    #[strum(serialize = "informational head")]
    Informational = 6,
    Exceptions = 7,
    #[strum(serialize = "admin call")]
    AdminCall = 8,
    #[strum(serialize = "admin answer")]
    AdminAnswer = 9,
    #[strum(serialize = "exact reason")]
    ExactReason = 10,
    #[strum(serialize = "head")]
    HeadOfLines = 11,
    Closing = 12,
    Seal = 13,
    Sealed = 14,
}

impl FrameKind {
    /// Returns the kind of heads in this form.
    pub fn head(form: HeadForm) -> Self {
        match form {
            HeadForm::Texts | HeadForm::Wide => Self::Head,
            HeadForm::Lines => Self::HeadOfLines,
        }
    }

    /// Returns the form of the headers in a frame of this kind.
    pub fn head_form(self) -> HeadForm {
        if self == Self::HeadOfLines { HeadForm::Lines } else { HeadForm::Texts }
    }

    /// Checks that the length of a payload is at most `bytes_max`.
    pub fn limit(self, length: usize, bytes_max: usize) -> Result<(), FramingError> {
        if length <= bytes_max { Ok(()) } else { Err(FramingError::TooLarge(self.into_str())) }
    }

    fn from_byte(byte: u8) -> Result<Self, FramingError> {
        Ok(match byte {
            1 => Self::Head,
            2 => Self::Data,
            3 => Self::End,
            4 => Self::Accepted,
            5 => Self::Refused,
            6 => Self::Informational,
            7 => Self::Exceptions,
            8 => Self::AdminCall,
            9 => Self::AdminAnswer,
            10 => Self::ExactReason,
            11 => Self::HeadOfLines,
            12 => Self::Closing,
            13 => Self::Seal,
            14 => Self::Sealed,
            unknown => return Err(FramingError::UnknownFrame(unknown)),
        })
    }
}

/// Appends a frame whose payload is written by `write`. Leaves `out` unchanged if `write` fails or the
/// payload is longer than `bytes_max`.
pub(super) fn encode(
    kind: FrameKind,
    bytes_max: usize,
    out: &mut BytesMut,
    write: impl FnOnce(&mut BytesMut) -> Result<(), FramingError>,
) -> Result<(), FramingError> {
    let start = out.len();
    encode_header(kind, 0, out);
    let written = write(out).and_then(|()| {
        let length = out.len() - start - FRAME_HEADER_BYTES;
        kind.limit(length, bytes_max)?;
        out[start + 1..start + FRAME_HEADER_BYTES].copy_from_slice(&(length as u32).to_be_bytes());
        Ok(())
    });
    if written.is_err() {
        out.truncate(start);
    }
    written
}

/// Appends the header of a frame. `length` must be within the limit of the kind, and therefore fits into
/// 32 bits.
pub(super) fn encode_header(kind: FrameKind, length: usize, out: &mut BytesMut) {
    out.put_u8(kind as u8);
    out.put_u32(length as u32);
}

/// Splits received bytes into frames. The payload of a data frame is returned in pieces as it arrives,
/// any other payload as a whole.
#[derive(Debug, Default)]
pub(super) struct Frames {
    /// Received bytes that have not been parsed.
    chunk: Bytes,
    /// The beginning of an incomplete header or payload. Usually empty.
    partial: BytesMut,
    stage: Stage,
}

#[derive(Debug, Clone, Copy, Default)]
enum Stage {
    /// Between frames, or within a header.
    #[default]
    Header,
    /// Within a payload that is returned as a whole.
    Payload(FrameKind, usize),
    /// Within a data frame with this many bytes left.
    Data(usize),
}

impl Frames {
    /// Adds received bytes.
    pub(super) fn push(&mut self, chunk: Bytes) {
        if self.chunk.is_empty() {
            self.chunk = chunk;
        } else {
            let mut joined = BytesMut::from(std::mem::take(&mut self.chunk));
            joined.extend_from_slice(&chunk);
            self.chunk = joined.freeze();
        }
    }

    /// Returns the next payload, or a piece of it for a data frame. Returns `None` if more bytes are
    /// needed. `admit` is called for every header before anything is buffered for its payload, and has
    /// to enforce limits.
    pub(super) fn next(
        &mut self,
        mut admit: impl FnMut(FrameKind, usize) -> Result<(), FramingError>,
    ) -> Result<Option<(FrameKind, Bytes)>, FramingError> {
        loop {
            match self.stage {
                Stage::Header => {
                    let Some((kind, length)) = self.take_header()? else { return Ok(None) };
                    admit(kind, length)?;
                    self.stage = match kind {
                        FrameKind::Data => Stage::Data(length),
                        kind => Stage::Payload(kind, length),
                    };
                }
                Stage::Data(0) => self.stage = Stage::Header,
                Stage::Data(left) => return Ok(self.take_data(left)),
                Stage::Payload(kind, length) => {
                    let Some(payload) = self.take(length) else { return Ok(None) };
                    self.stage = Stage::Header;
                    return Ok(Some((kind, payload)));
                }
            }
        }
    }

    /// Returns the number of received bytes that have not been parsed.
    pub(super) fn undecoded_bytes(&self) -> usize {
        self.chunk.len() + self.partial.len()
    }

    /// Returns whether part of a payload has not been returned yet.
    pub(super) fn is_within_payload(&self) -> bool {
        !matches!(self.stage, Stage::Header | Stage::Data(0))
    }

    /// Returns whether all received bytes have been returned and no frame is incomplete.
    pub(super) fn is_drained(&self) -> bool {
        !self.is_within_payload() && self.chunk.is_empty() && self.partial.is_empty()
    }

    fn take_header(&mut self) -> Result<Option<(FrameKind, usize)>, FramingError> {
        let header = match self.chunk.first_chunk::<FRAME_HEADER_BYTES>() {
            Some(header) if self.partial.is_empty() => {
                let header = *header;
                self.chunk.advance(FRAME_HEADER_BYTES);
                header
            }
            _ => {
                let Some(collected) = self.take(FRAME_HEADER_BYTES) else { return Ok(None) };
                collected.first_chunk().copied().unwrap_or_default()
            }
        };
        let [kind, length @ ..] = header;
        Ok(Some((FrameKind::from_byte(kind)?, u32::from_be_bytes(length) as usize)))
    }

    fn take_data(&mut self, left: usize) -> Option<(FrameKind, Bytes)> {
        let piece = self.chunk.split_to(left.min(self.chunk.len()));
        self.stage = Stage::Data(left - piece.len());
        (!piece.is_empty()).then_some((FrameKind::Data, piece))
    }

    /// Removes exactly `length` bytes. Returns a slice of the chunk if it contains them all. Otherwise
    /// they are collected in a buffer that grows only with received bytes.
    fn take(&mut self, length: usize) -> Option<Bytes> {
        if self.partial.is_empty() && self.chunk.len() >= length {
            return Some(self.chunk.split_to(length));
        }
        let missing_bytes = length - self.partial.len();
        let more = self.chunk.split_to(missing_bytes.min(self.chunk.len()));
        self.partial.extend_from_slice(&more);
        (self.partial.len() == length).then(|| std::mem::take(&mut self.partial).freeze())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[expect(clippy::unnecessary_wraps, reason = "has the signature of `Protocol::admit`")]
    fn any_length(_: FrameKind, _: usize) -> Result<(), FramingError> {
        Ok(())
    }

    #[test]
    fn kinds_round_trip_and_other_bytes_are_unknown() {
        let known = (0..=u8::MAX).filter_map(|byte| FrameKind::from_byte(byte).ok().map(|kind| (byte, kind)));
        let known: Vec<_> = known.collect();
        assert_eq!(known.len(), 14);
        assert!(known.iter().all(|(byte, kind)| *byte == *kind as u8));
    }

    #[test]
    fn data_is_returned_before_its_frame_is_complete_and_without_copying() {
        let mut out = BytesMut::new();
        encode_header(FrameKind::Data, 100, &mut out);
        out.extend_from_slice(b"first");
        let pushed = out.freeze();
        let expected = pushed.as_ptr_range().end as usize - 5;
        let mut frames = Frames::default();
        frames.push(pushed);
        let (kind, piece) = frames.next(any_length).unwrap().unwrap();
        assert_eq!((kind, &piece[..]), (FrameKind::Data, &b"first"[..]));
        assert_eq!(piece.as_ptr() as usize, expected);
        assert_eq!(frames.next(any_length), Ok(None));
        assert!(!frames.is_drained());
    }

    #[test]
    fn payload_within_one_chunk_is_not_copied() {
        let mut out = BytesMut::new();
        encode(FrameKind::Head, 10, &mut out, |out| {
            out.extend_from_slice(b"0123456789");
            Ok(())
        })
        .unwrap();
        let pushed = out.freeze();
        let expected = pushed.as_ptr() as usize + FRAME_HEADER_BYTES;
        let mut frames = Frames::default();
        frames.push(pushed);
        let (_, payload) = frames.next(any_length).unwrap().unwrap();
        assert_eq!(payload.as_ptr() as usize, expected);
    }

    #[test]
    fn rejected_frame_allocates_nothing() {
        let mut frames = Frames::default();
        frames.push(Bytes::from_static(&[1, 255, 255, 255, 255, 0, 0]));
        let refused = frames.next(|kind, length| kind.limit(length, 10));
        assert_eq!(refused, Err(FramingError::TooLarge("head")));
        assert_eq!(frames.partial.capacity(), 0);
    }

    #[test]
    fn announced_length_is_not_allocated_in_advance() {
        let mut frames = Frames::default();
        frames.push(Bytes::from_static(&[1, 0, 1, 255, 255, 7]));
        assert_eq!(frames.next(any_length), Ok(None));
        assert!(frames.partial.capacity() < 1_024);
    }

    #[test]
    fn payload_over_its_limit_leaves_output_unchanged() {
        let mut out = BytesMut::from(&b"before"[..]);
        let refused = encode(FrameKind::Exceptions, 3, &mut out, |out| {
            out.extend_from_slice(b"four");
            Ok(())
        });
        assert_eq!(refused, Err(FramingError::TooLarge("exceptions")));
        assert_eq!(&out[..], b"before");
    }

    proptest! {
        #[test]
        fn frames_do_not_depend_on_how_the_bytes_are_split(
            payloads in prop::collection::vec((1u8..=9, prop::collection::vec(any::<u8>(), 1..40)), 1..8),
            cuts in prop::collection::vec(1usize..20, 1..60),
            drained in any::<bool>(),
        ) {
            let mut out = BytesMut::new();
            for (kind, payload) in &payloads {
                encode(FrameKind::from_byte(*kind).unwrap(), 40, &mut out, |out| {
                    out.extend_from_slice(payload);
                    Ok(())
                }).unwrap();
            }
            let mut rest = out.freeze();
            let mut frames = Frames::default();
            let mut seen: Vec<(FrameKind, Vec<u8>)> = Vec::new();
            let mut cut = cuts.iter().cycle();
            while !rest.is_empty() || !drained {
                let at = (*cut.next().unwrap()).min(rest.len());
                frames.push(rest.split_to(at));
                if !drained && !rest.is_empty() {
                    continue;
                }
                while let Some((kind, piece)) = frames.next(any_length).unwrap() {
                    seen.push((kind, piece.to_vec()));
                }
                if rest.is_empty() {
                    break;
                }
            }
            let data = |frames: &[(FrameKind, Vec<u8>)]| -> Vec<u8> {
                frames.iter().filter(|(kind, _)| *kind == FrameKind::Data).flat_map(|(_, bytes)| bytes.clone()).collect()
            };
            let sent: Vec<_> =
                payloads.into_iter().map(|(kind, bytes)| (FrameKind::from_byte(kind).unwrap(), bytes)).collect();
            prop_assert_eq!(data(&seen), data(&sent));
            let whole = |frames: Vec<(FrameKind, Vec<u8>)>| -> Vec<_> {
                frames.into_iter().filter(|(kind, _)| *kind != FrameKind::Data).collect()
            };
            prop_assert_eq!(whole(seen), whole(sent));
            prop_assert!(frames.is_drained());
        }
    }
}
