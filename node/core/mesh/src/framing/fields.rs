//! Encodes and decodes the header lines of heads and trailers, and rejects headers that must not cross a
//! tunnel.

use bytes::{BufMut, BytesMut};
use graticule_node_base::text::parse_decimal;
use graticule_node_http::headers::{Headers, Kind, KindSet};

use super::payload::{Payload, put_long, put_short, put_wide};
use super::{BodyLength, FramingError, HEADERS_MAX, HeadForm, WIDE_HEADERS_MAX};

/// The part of a message that header lines belong to. It determines which headers are forbidden.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Section {
    /// The head of a request.
    Request {
        /// Whether the request asks for an upgrade.
        upgrade: bool,
    },
    /// The head of a response.
    Response {
        /// Whether the status is 101 or 426.
        upgrade: bool,
    },
    /// The trailers after a body.
    Trailers,
}

/// Appends all lines of `headers` except the `host` of a request, which the head contains as its
/// authority.
pub(super) fn encode_as(
    form: HeadForm,
    headers: &Headers,
    section: Section,
    out: &mut BytesMut,
) -> Result<DeclaredLength, FramingError> {
    match form {
        HeadForm::Texts => encode(headers, section, out),
        HeadForm::Lines => encode_lines(headers, section, out),
        HeadForm::Wide => encode_wide(headers, section, out),
    }
}

/// Decodes what [`encode_as`] has written, up to the end of the payload.
pub(super) fn decode_as(
    form: HeadForm,
    payload: &mut Payload,
    section: Section,
) -> Result<(Headers, DeclaredLength), FramingError> {
    match form {
        HeadForm::Texts | HeadForm::Wide => decode(payload, section),
        HeadForm::Lines => decode_lines(payload, section),
    }
}

/// Like [`encode_as`], in the form [`HeadForm::Texts`].
pub(super) fn encode(
    headers: &Headers,
    section: Section,
    out: &mut BytesMut,
) -> Result<DeclaredLength, FramingError> {
    let lines = headers.iter().filter(|(name, _)| !section.omits(name));
    let count = u16::try_from(lines.clone().count()).unwrap_or(u16::MAX);
    check_count(count)?;
    out.put_u16(count);
    for (name, value) in lines.clone() {
        put_short(name, "header name", out)?;
        put_long(value, "header value", out)?;
    }
    DeclaredLength::of(lines, section)
}

/// Decodes what [`encode`] or [`encode_wide`] has written, up to the end of the payload.
pub(super) fn decode(
    payload: &mut Payload,
    section: Section,
) -> Result<(Headers, DeclaredLength), FramingError> {
    let count = payload.u16()?;
    if count == WIDE_MARK {
        return decode_wide(payload, section);
    }
    check_count(count)?;
    if payload.left() < usize::from(count) * LINE_BYTES_MIN {
        return Err(payload.malformed());
    }
    let mut headers = Headers::with_capacity(usize::from(count) + LINES_ADDED_LATER, payload.left());
    let mut declared = DeclaredLength::default();
    for _ in 0..count {
        let (name, value) = payload.line()?;
        check_line(name, value)?;
        declared.check_header(name, value, section)?;
        headers.append_valid(name, value);
    }
    payload.finish()?;
    Ok((headers, declared))
}

#[cold]
fn encode_wide(
    headers: &Headers,
    section: Section,
    out: &mut BytesMut,
) -> Result<DeclaredLength, FramingError> {
    let lines = headers.iter().filter(|(name, _)| !section.omits(name));
    let count = lines.clone().count();
    check_wide_count(count)?;
    out.put_u16(WIDE_MARK);
    out.put_u16(count as u16);
    for (name, value) in lines.clone() {
        put_wide(name, out);
        put_wide(value, out);
    }
    put_wide(headers.spellings(), out);
    DeclaredLength::of(lines, section)
}

#[cold]
fn decode_wide(payload: &mut Payload, section: Section) -> Result<(Headers, DeclaredLength), FramingError> {
    let count = usize::from(payload.u16()?);
    check_wide_count(count)?;
    let mut headers = Headers::new();
    let mut declared = DeclaredLength::default();
    for _ in 0..count {
        let name = payload.wide()?;
        let value = payload.wide()?;
        check_line(&name, &value)?;
        declared.check_header(&name, &value, section)?;
        headers.append_valid(&name, &value);
    }
    headers.set_spellings(&payload.wide()?);
    payload.finish()?;
    Ok((headers, declared))
}

fn check_wide_count(count: usize) -> Result<(), FramingError> {
    if count <= WIDE_HEADERS_MAX { Ok(()) } else { Err(FramingError::TooLarge("headers")) }
}

fn encode_lines(
    headers: &Headers,
    section: Section,
    out: &mut BytesMut,
) -> Result<DeclaredLength, FramingError> {
    let lengths = headers.lengths_except(section.omitted());
    let count_at = out.len();
    let mut count = 0;
    out.put_u16(0);
    for (name_bytes, value_bytes) in lengths {
        let name_bytes = u8::try_from(name_bytes).map_err(|_| FramingError::TooLarge("header name"))?;
        let value_bytes = u16::try_from(value_bytes).map_err(|_| FramingError::TooLarge("header value"))?;
        let [high, low] = value_bytes.to_be_bytes();
        out.extend_from_slice(&[name_bytes, high, low]);
        count += 1;
        check_count(count)?;
    }
    out[count_at..count_at + 2].copy_from_slice(&count.to_be_bytes());
    headers.write_except(out, section.omitted());
    DeclaredLength::of(headers.classified().filter(|(name, _)| !section.omits(name)), section)
}

fn decode_lines(payload: &mut Payload, section: Section) -> Result<(Headers, DeclaredLength), FramingError> {
    let count = payload.u16()?;
    check_count(count)?;
    let (lengths, text) = payload.split_rest(usize::from(count) * LENGTHS_BYTES)?;
    let lengths = lengths.as_chunks::<LENGTHS_BYTES>().0.iter();
    let lengths =
        lengths.map(|[name, value @ ..]| (usize::from(*name), usize::from(u16::from_be_bytes(*value))));
    let headers = match Headers::read_with_lengths(text, lengths.clone()) {
        Some(headers) => headers,
        None => read_unusual_lines(text, lengths)?,
    };
    let declared = DeclaredLength::of(headers.classified(), section)?;
    Ok((headers, declared))
}

/// Reads lines with these lengths of names and values, whichever valid characters they contain.
fn read_unusual_lines(
    mut text: &[u8],
    lengths: impl ExactSizeIterator<Item = (usize, usize)>,
) -> Result<Headers, FramingError> {
    let malformed = FramingError::Malformed("header line");
    let mut headers = Headers::with_capacity(lengths.len() + LINES_ADDED_LATER, text.len());
    for (name_bytes, value_bytes) in lengths {
        let (name, rest) = text.split_at_checked(name_bytes).ok_or(malformed)?;
        let value = rest.strip_prefix(b": ").and_then(|rest| rest.split_at_checked(value_bytes));
        let (value, rest) = value.ok_or(malformed)?;
        text = rest.strip_prefix(b"\r\n").ok_or(malformed)?;
        check_line(name, value)?;
        headers.append_valid(name, value);
    }
    if text.is_empty() { Ok(headers) } else { Err(malformed) }
}

fn check_line(name: &[u8], value: &[u8]) -> Result<(), FramingError> {
    // Both loops check every byte, because that is faster than stopping at the first invalid one.
    if name.is_empty() || !name.iter().fold(true, |valid, byte| valid & IS_IN_NAME[usize::from(*byte)]) {
        return Err(FramingError::Malformed("header name"));
    }
    let is_control = |byte: u8| byte < b' ' && byte != b'\t' || byte == 0x7f;
    if value.iter().fold(false, |found, byte| found | is_control(*byte)) {
        return Err(FramingError::Malformed("header value"));
    }
    Ok(())
}

fn check_count(count: u16) -> Result<(), FramingError> {
    if usize::from(count) <= HEADERS_MAX { Ok(()) } else { Err(FramingError::TooLarge("headers")) }
}

/// The body length that header lines declare.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct DeclaredLength {
    content_length: Option<u64>,
}

impl DeclaredLength {
    /// Returns the length that `lines` declare, or an error if one of them is forbidden in `section`. In a
    /// head, only [classified](Headers::classified) lines can be either.
    fn of<'h>(
        lines: impl Iterator<Item = (&'h [u8], &'h [u8])>,
        section: Section,
    ) -> Result<Self, FramingError> {
        let mut declared = Self::default();
        for (name, value) in lines {
            declared.check_header(name, value, section)?;
        }
        Ok(declared)
    }

    /// Checks that a body of `length` may follow a request's head with these lines.
    pub(super) fn check_request(self, length: BodyLength) -> Result<(), FramingError> {
        match (self.content_length, length) {
            (None, _) | (Some(0), BodyLength::None) => Ok(()),
            (Some(declared), BodyLength::Known(length)) if declared == length => Ok(()),
            _ => Err(FramingError::LengthMismatch),
        }
    }

    /// Checks that a body of `length` may follow a response's head with these lines. A response without
    /// a body may declare the length that the body would have had (to HEAD, and with status 304).
    pub(super) fn check_response(self, length: BodyLength) -> Result<(), FramingError> {
        match length {
            BodyLength::None => Ok(()),
            _ => self.check_request(length),
        }
    }

    /// A header that matters in a head must have a [`Kind`], because others are not checked there.
    fn check_header(&mut self, name: &[u8], value: &[u8], at: Section) -> Result<(), FramingError> {
        match name {
            b"content-length" => self.read_length(value, at),
            b"connection" => Err(FramingError::ForbiddenHeader("connection")),
            b"keep-alive" => Err(FramingError::ForbiddenHeader("keep-alive")),
            b"proxy-connection" => Err(FramingError::ForbiddenHeader("proxy-connection")),
            b"transfer-encoding" => Err(FramingError::ForbiddenHeader("transfer-encoding")),
            b"te" if at == Section::Trailers || value != b"trailers" => {
                Err(FramingError::ForbiddenHeader("te"))
            }
            b"upgrade" if !at.is_upgrade() => Err(FramingError::ForbiddenHeader("upgrade")),
            b"host" if !matches!(at, Section::Response { .. }) => Err(FramingError::ForbiddenHeader("host")),
            b"trailer" if at == Section::Trailers => Err(FramingError::ForbiddenHeader("trailer")),
            _ => Ok(()),
        }
    }

    fn read_length(&mut self, digits: &[u8], section: Section) -> Result<(), FramingError> {
        if section == Section::Trailers {
            return Err(FramingError::ForbiddenHeader("content-length"));
        }
        let length = parse_decimal(digits).ok_or(FramingError::Malformed("content-length"))?;
        match self.content_length.replace(length) {
            None => Ok(()),
            Some(_) => Err(FramingError::Malformed("content-length")),
        }
    }
}

impl Section {
    /// Returns whether a header is omitted because the head contains its value elsewhere.
    fn omits(self, name: &[u8]) -> bool {
        matches!(self, Self::Request { .. }) && name == b"host"
    }

    /// Returns the kinds of the headers that it [omits](Self::omits).
    fn omitted(self) -> KindSet {
        if self.omits(b"host") { KindSet::EMPTY.with(Kind::Host) } else { KindSet::EMPTY }
    }

    fn is_upgrade(self) -> bool {
        matches!(self, Self::Request { upgrade: true } | Self::Response { upgrade: true })
    }
}

/// Whether each byte is allowed in a header name in lower case (RFC 9110, section 5.1).
static IS_IN_NAME: [bool; 256] = {
    let mut is_in_name = [false; 256];
    let mut byte = 0;
    while byte < is_in_name.len() {
        let character = byte as u8;
        is_in_name[byte] = character.is_ascii_lowercase()
            || character.is_ascii_digit()
            || matches!(
                character,
                b'!' | b'#'
                    | b'$'
                    | b'%'
                    | b'&'
                    | b'\''
                    | b'*'
                    | b'+'
                    | b'-'
                    | b'.'
                    | b'^'
                    | b'_'
                    | b'`'
                    | b'|'
                    | b'~'
            );
        byte += 1;
    }
    is_in_name
};

/// Takes the place of the number of lines in the form [`HeadForm::Wide`].
const WIDE_MARK: u16 = u16::MAX;
/// The number of lines that a node adds to received ones, such as `Via`. Capacity is reserved for them.
const LINES_ADDED_LATER: usize = 4;
/// The size of the lengths of a name and a value.
const LENGTHS_BYTES: usize = 3;
/// The minimum size of a line: the lengths of its name and value, and one byte of the name.
const LINE_BYTES_MIN: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::framing::{HEADER_NAME_BYTES_MAX, HEADER_VALUE_BYTES_MAX};

    const REQUEST: Section = Section::Request { upgrade: false };
    const RESPONSE: Section = Section::Response { upgrade: false };

    fn map(lines: &[(&'static str, &str)]) -> Headers {
        lines.iter().copied().collect()
    }

    fn crossed(headers: &Headers, section: Section) -> Result<Headers, FramingError> {
        let [texts, lines] = [HeadForm::Texts, HeadForm::Lines].map(|form| {
            let mut out = BytesMut::new();
            let declared = encode_as(form, headers, section, &mut out)?;
            let (headers, again) = decode_as(form, &mut Payload::new(out.freeze(), "test"), section)?;
            assert_eq!(declared, again);
            Ok(headers)
        });
        assert_eq!(texts, lines);
        texts
    }

    /// Decodes a header block that [`encode`] does not write.
    fn forged(lines: &[(&[u8], &[u8])], section: Section) -> Result<Headers, FramingError> {
        let mut out = BytesMut::new();
        out.put_u16(lines.len() as u16);
        for (name, value) in lines {
            put_short(name, "", &mut out).unwrap();
            put_long(value, "", &mut out).unwrap();
        }
        let texts = decode(&mut Payload::new(out.freeze(), "test"), section).map(|(headers, _)| headers);
        assert_eq!(texts, forged_lines(lines, b"", section));
        texts
    }

    /// Like [`forged`], in the form [`HeadForm::Lines`] and with `rest` after the lines.
    fn forged_lines(
        lines: &[(&[u8], &[u8])],
        rest: &[u8],
        section: Section,
    ) -> Result<Headers, FramingError> {
        let mut out = BytesMut::new();
        out.put_u16(lines.len() as u16);
        for (name, value) in lines {
            out.put_u8(name.len() as u8);
            out.put_u16(value.len() as u16);
        }
        for (name, value) in lines {
            out.extend_from_slice(&[name, &b": "[..], value, b"\r\n"].concat());
        }
        out.extend_from_slice(rest);
        decode_lines(&mut Payload::new(out.freeze(), "test"), section).map(|(headers, _)| headers)
    }

    #[test]
    fn lines_must_match_their_lengths() {
        let malformed = Err(FramingError::Malformed("header line"));
        let line: (&[u8], &[u8]) = (b"accept", b"*/*");
        assert_eq!(forged_lines(&[line], b"", REQUEST), Ok(map(&[("accept", "*/*")])));
        assert_eq!(forged_lines(&[line], b"a: b\r\n", REQUEST), malformed);
        for text in [&b"accept: */*\r"[..], b"accept:  */*\n", b"accept; */*\r\n", b"accept: */*\n\r", b""] {
            let payload = [&[0, 1, 6, 0, 3], text].concat();
            let decoded = decode_lines(&mut Payload::new(payload.into(), "test"), REQUEST);
            assert_eq!(decoded.map(drop), malformed.clone().map(drop), "{}", text.escape_ascii());
        }
    }

    #[test]
    fn repeated_headers_keep_their_number_and_order() {
        let headers = map(&[("cookie", "a=1"), ("x-own", ""), ("cookie", "b=2")]);
        assert_eq!(crossed(&headers, REQUEST), Ok(headers));
    }

    #[test]
    fn hop_by_hop_headers_are_neither_encoded_nor_decoded() {
        for name in ["connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"] {
            for section in [REQUEST, RESPONSE, Section::Trailers] {
                let refused = Err(FramingError::ForbiddenHeader(name));
                assert_eq!(crossed(&map(&[(name, "x")]), section), refused);
                assert_eq!(forged(&[(name.as_bytes(), b"x")], section), refused);
            }
        }
        assert_eq!(forged(&[(b"te", b"gzip")], REQUEST), Err(FramingError::ForbiddenHeader("te")));
        assert!(forged(&[(b"te", b"trailers")], REQUEST).is_ok());
    }

    #[test]
    fn upgrade_header_is_allowed_in_upgrades() {
        let upgrade = map(&[("upgrade", "websocket")]);
        assert_eq!(crossed(&upgrade, Section::Request { upgrade: true }), Ok(upgrade.clone()));
        assert_eq!(crossed(&upgrade, Section::Response { upgrade: true }), Ok(upgrade));
    }

    #[test]
    fn host_is_sent_only_as_the_authority() {
        let headers = map(&[("host", "a.example"), ("accept", "*/*")]);
        assert_eq!(crossed(&headers, REQUEST), Ok(map(&[("accept", "*/*")])));
        assert_eq!(forged(&[(b"host", b"b.example")], REQUEST), Err(FramingError::ForbiddenHeader("host")));
    }

    #[test]
    fn pseudo_headers_upper_case_and_line_breaks_are_malformed() {
        let name = Err(FramingError::Malformed("header name"));
        assert_eq!(forged(&[(b":path", b"/")], REQUEST), name);
        assert_eq!(forged(&[(b"Accept", b"*/*")], REQUEST), name);
        assert_eq!(forged(&[(b"", b"x")], REQUEST), name);
        let value = Err(FramingError::Malformed("header value"));
        assert_eq!(forged(&[(b"accept", b"a\r\nhost: b")], REQUEST), value);
        assert_eq!(forged(&[(b"accept", b"\0")], REQUEST), value);
    }

    #[test]
    fn content_length_must_be_unique_and_decimal() {
        let malformed = Err(FramingError::Malformed("content-length"));
        assert_eq!(forged(&[(b"content-length", b"1"), (b"content-length", b"1")], REQUEST), malformed);
        for wrong in [&b"+1"[..], b"1, 1", b"", b" 1", b"0x1", b"18446744073709551616"] {
            assert_eq!(forged(&[(b"content-length", wrong)], REQUEST), malformed);
        }
        assert_eq!(
            forged(&[(b"content-length", b"1")], Section::Trailers),
            Err(FramingError::ForbiddenHeader("content-length"))
        );
    }

    #[test]
    fn content_length_must_match_the_announced_body() {
        let five = DeclaredLength { content_length: Some(5) };
        assert_eq!(five.check_request(BodyLength::Known(5)), Ok(()));
        assert_eq!(five.check_request(BodyLength::Known(6)), Err(FramingError::LengthMismatch));
        assert_eq!(five.check_request(BodyLength::Unknown), Err(FramingError::LengthMismatch));
        assert_eq!(five.check_request(BodyLength::None), Err(FramingError::LengthMismatch));
        assert_eq!(five.check_response(BodyLength::None), Ok(()));
        assert_eq!(five.check_response(BodyLength::Unknown), Err(FramingError::LengthMismatch));
        assert_eq!(DeclaredLength { content_length: Some(0) }.check_request(BodyLength::None), Ok(()));
        assert_eq!(DeclaredLength::default().check_request(BodyLength::Known(5)), Ok(()));
    }

    #[test]
    fn limits_are_exact() {
        let lines = |count: usize| {
            let mut headers = Headers::new();
            (0..count).for_each(|_| {
                headers.append("x", "y");
            });
            headers
        };
        assert_eq!(crossed(&lines(HEADERS_MAX), REQUEST), Ok(lines(HEADERS_MAX)));
        assert_eq!(crossed(&lines(HEADERS_MAX + 1), REQUEST), Err(FramingError::TooLarge("headers")));
        let over: Vec<(&[u8], &[u8])> = vec![(b"x", b"y"); HEADERS_MAX + 1];
        assert_eq!(forged(&over, REQUEST), Err(FramingError::TooLarge("headers")));

        let named = |length: usize| Headers::from_iter([("n".repeat(length), "")]);
        assert!(crossed(&named(HEADER_NAME_BYTES_MAX), REQUEST).is_ok());
        let over = crossed(&named(HEADER_NAME_BYTES_MAX + 1), REQUEST);
        assert_eq!(over, Err(FramingError::TooLarge("header name")));

        let valued = |length: usize| Headers::from_iter([("cookie", "v".repeat(length))]);
        assert!(crossed(&valued(HEADER_VALUE_BYTES_MAX), REQUEST).is_ok());
        let over = crossed(&valued(HEADER_VALUE_BYTES_MAX + 1), REQUEST);
        assert_eq!(over, Err(FramingError::TooLarge("header value")));
    }

    #[test]
    fn count_without_lines_allocates_nothing() {
        let claim = bytes::Bytes::from_static(&[1, 0]);
        assert_eq!(
            decode(&mut Payload::new(claim, "head"), REQUEST).map(drop),
            Err(FramingError::Malformed("head"))
        );
    }
}
