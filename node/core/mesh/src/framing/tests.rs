//! Tests for the encoding, decoding and order of frames, including malicious ones.

use bytes::{BufMut, Bytes, BytesMut};
use graticule_node_base::Reason;
use graticule_node_http::headers::Headers;
use graticule_node_policy::policy::ClientCountry;
use http::header::{CONTENT_LENGTH, HeaderName, HeaderValue};
use http::uri::{Authority, PathAndQuery};
use http::{Method, StatusCode};

use super::decoder::Protocol;
use super::*;

mod properties;

// --- encoding ---

fn head() -> RequestHead {
    RequestHead {
        tenant: "acme".parse().unwrap(),
        tenant_version: 4,
        fleet_version: 9,
        client: ClientCountry::Known("DE".parse().unwrap()),
        method: Method::GET,
        authority: Authority::from_static("shop.example:8443"),
        target: PathAndQuery::from_static("/a/b?c=d"),
        headers: Headers::from_iter([(http::header::ACCEPT, HeaderValue::from_static("*/*"))]),
        body: BodyLength::None,
        upgrade: false,
        upgrade_body: Bytes::new(),
    }
}

fn response(status: StatusCode, body: BodyLength) -> ResponseHead {
    ResponseHead { status, headers: Headers::new(), body }
}

/// A buffer to which frames are appended.
#[derive(Default)]
struct Wire(BytesMut, HeadForm);

impl Wire {
    fn with_heads(form: HeadForm) -> Self {
        Self(BytesMut::new(), form)
    }

    fn request(mut self, head: &RequestHead) -> Self {
        head.as_ref().encode(self.1, &mut self.0).unwrap();
        self
    }

    fn response(mut self, head: &ResponseHead) -> Self {
        head.as_ref().encode(self.1, &mut self.0).unwrap();
        self
    }

    fn accepted(mut self) -> Self {
        encode_accepted(&mut self.0);
        self
    }

    fn refused(mut self, reason: Reason) -> Self {
        encode_refused(reason, &mut self.0);
        self
    }

    fn raw(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    fn informational(mut self, status: u16) -> Self {
        let status = StatusCode::from_u16(status).unwrap();
        encode_informational(status, &Headers::new(), HeadForm::Texts, &mut self.0).unwrap();
        self
    }

    fn data(mut self, data: &[u8]) -> Self {
        encode_data(data, &mut self.0);
        self
    }

    fn trailers(mut self, trailers: &Headers) -> Self {
        encode_trailers(trailers, HeadForm::Texts, &mut self.0).unwrap();
        self
    }

    fn end(mut self) -> Self {
        encode_end(&mut self.0);
        self
    }

    fn bytes(self) -> Bytes {
        self.0.freeze()
    }
}

// --- decoding ---

/// Returns the frames in `bytes`, which arrive in pieces of the given sizes. The sizes are repeated as
/// needed.
fn decode<P: Protocol>(
    mut decoder: Decoder<P>,
    mut bytes: Bytes,
    cuts: &[usize],
) -> Result<Vec<P::Frame>, FramingError> {
    let mut frames = Vec::new();
    let mut cut = cuts.iter().cycle();
    while !bytes.is_empty() {
        let at = cut.next().map_or(bytes.len(), |at| (*at).min(bytes.len()));
        decoder.push(bytes.split_to(at));
        while let Some(frame) = decoder.next()? {
            frames.push(frame);
        }
    }
    decoder.finish()?;
    Ok(frames)
}

fn requests(bytes: Bytes) -> Result<Vec<RequestFrame>, FramingError> {
    decode(RequestDecoder::new(), bytes, &[])
}

fn responses(bytes: Bytes) -> Result<Vec<ResponseFrame>, FramingError> {
    decode(ResponseDecoder::new(false), bytes, &[])
}

// --- stream kinds and gossip ---

#[test]
fn preface_contains_kind_and_version() {
    for &kind in StreamKind::VARIANTS {
        assert_eq!(StreamKind::from_preface(kind.preface()), Ok(kind));
    }
    assert_eq!(StreamKind::from_preface([0, 1]), Err(FramingError::UnknownStreamKind(0)));
    assert_eq!(StreamKind::from_preface([99, 1]), Err(FramingError::UnknownStreamKind(99)));
    assert_eq!(StreamKind::from_preface([1, 2]), Err(FramingError::UnknownVersion(2)));
}

#[test]
fn length_of_gossip_messages_is_checked() {
    for (length, fits) in [(0, false), (1, true), (GOSSIP_BYTES_MAX, true), (GOSSIP_BYTES_MAX + 1, false)] {
        let message = Bytes::from(vec![5; length]);
        assert_eq!(decode_gossip(message.clone()).ok(), fits.then_some(message));
    }
}

// --- order ---

#[test]
fn request_begins_with_its_only_head() {
    let out_of_order = |what| Err(FramingError::OutOfOrder(what));
    assert_eq!(requests(Wire::default().data(b"x").bytes()), out_of_order("data"));
    assert_eq!(requests(Wire::default().end().bytes()), out_of_order("end"));
    assert_eq!(requests(Wire::default().request(&head()).request(&head()).bytes()), out_of_order("head"));
    assert_eq!(requests(Wire::default().accepted().bytes()), out_of_order("accepted"));
    assert_eq!(requests(Wire::default().request(&head()).accepted().bytes()), out_of_order("accepted"));
}

#[test]
fn response_begins_with_refusal_or_acceptance() {
    let ok = response(StatusCode::OK, BodyLength::None);
    let out_of_order = |what| Err(FramingError::OutOfOrder(what));
    assert_eq!(responses(Wire::default().data(b"x").bytes()), out_of_order("data"));
    assert_eq!(responses(Wire::default().response(&ok).bytes()), out_of_order("head"));
    assert_eq!(responses(Wire::default().informational(103).bytes()), out_of_order("informational head"));
    assert_eq!(responses(Wire::default().accepted().accepted().bytes()), out_of_order("accepted"));
    assert_eq!(responses(Wire::default().accepted().data(b"x").bytes()), out_of_order("data"));
    let late = Wire::default().accepted().response(&ok).refused(Reason::Draining);
    assert_eq!(responses(late.bytes()), out_of_order("refused"));
    let answered = Wire::default().accepted().response(&ok);
    assert_eq!(responses(answered.informational(103).bytes()), out_of_order("informational head"));
    let answered = Wire::default().accepted().response(&ok).response(&ok);
    assert_eq!(responses(answered.bytes()), out_of_order("head"));
}

#[test]
fn request_can_be_refused_after_acceptance() {
    let refused = Wire::default().accepted().refused(Reason::BackendFailed);
    let expected = vec![ResponseFrame::Accepted, ResponseFrame::Refused(Reason::BackendFailed)];
    assert_eq!(responses(refused.bytes()), Ok(expected));
}

#[test]
fn no_frame_may_follow_a_refusal() {
    for reason in Reason::ALL {
        let frames = responses(Wire::default().refused(reason).bytes()).unwrap();
        assert_eq!(frames, [ResponseFrame::Refused(reason)]);
        let more = responses(Wire::default().refused(reason).accepted().bytes());
        assert_eq!(more, Err(FramingError::OutOfOrder("accepted")));
    }
}

#[test]
fn exact_reason_of_release_0_5_0_is_read_once() {
    let exact = b"\x0a\0\0\0\x12ntlm-not-supported";
    let frames = responses(Wire::default().refused(Reason::NotSupported).raw(exact).bytes()).unwrap();
    assert_eq!(
        frames,
        [
            ResponseFrame::Refused(Reason::NotSupported),
            ResponseFrame::ExactReason(Some(Reason::NtlmNotSupported)),
        ]
    );
    let twice = Wire::default().refused(Reason::NotSupported).raw(exact).raw(exact);
    assert_eq!(responses(twice.bytes()), Err(FramingError::OutOfOrder("exact reason")));
}

#[test]
fn unknown_reasons_are_decoded_as_retryable_ones() {
    let later = [5, 0, 0, 0, 6, b'o', b'-', b'h', b'2', b's', b'o'];
    let before = responses(Wire::default().raw(&later).bytes());
    assert_eq!(before, Ok(vec![ResponseFrame::Refused(Reason::NoCompliantRegion)]));
    let after = responses(Wire::default().accepted().raw(&later).bytes());
    assert_eq!(after, Ok(vec![ResponseFrame::Accepted, ResponseFrame::Refused(Reason::BackendFailed)]));
    let exact = Wire::default().refused(Reason::NotSupported).raw(&[10, 0, 0, 0, 1, b'x']);
    let expected = vec![ResponseFrame::Refused(Reason::NotSupported), ResponseFrame::ExactReason(None)];
    assert_eq!(responses(exact.bytes()), Ok(expected));
}

#[test]
fn reason_with_invalid_characters_is_malformed() {
    for label in [&b""[..], b"Draining", b"a b", b"a\r\nb", b"\xff"] {
        let mut frame = vec![5, 0, 0, 0, label.len() as u8];
        frame.extend_from_slice(label);
        let refused = responses(Wire::default().raw(&frame).bytes());
        assert_eq!(refused, Err(FramingError::Malformed("refusal's reason")), "{label:?}");
    }
}

#[test]
fn number_of_informational_heads_is_limited() {
    let wire = |count| (0..count).fold(Wire::default().accepted(), |wire, _| wire.informational(103));
    let ok = response(StatusCode::OK, BodyLength::None);
    let frames = responses(wire(INFORMATIONAL_MAX).response(&ok).bytes()).unwrap();
    assert_eq!(frames.len(), INFORMATIONAL_MAX + 2);
    assert_eq!(
        responses(wire(INFORMATIONAL_MAX + 1).bytes()),
        Err(FramingError::TooLarge("number of informational heads"))
    );
}

#[test]
fn status_must_match_the_kind_of_head() {
    let malformed = Err(FramingError::Malformed("status"));
    let early = response(StatusCode::EARLY_HINTS, BodyLength::None);
    assert_eq!(early.as_ref().encode(HeadForm::Texts, &mut BytesMut::new()), malformed);
    for status in [StatusCode::OK, StatusCode::SWITCHING_PROTOCOLS] {
        assert_eq!(
            encode_informational(status, &Headers::new(), HeadForm::Texts, &mut BytesMut::new()),
            malformed
        );
    }
}

#[test]
fn decoder_repeats_its_error() {
    let mut decoder = RequestDecoder::new();
    decoder.push(Wire::default().data(b"x").request(&head()).bytes());
    for _ in 0..3 {
        assert_eq!(decoder.next(), Err(FramingError::OutOfOrder("data")));
    }
    assert_eq!(decoder.finish(), Err(FramingError::OutOfOrder("data")));
    assert!(!decoder.is_complete());
}

// --- bodies ---

#[test]
fn body_must_have_the_announced_length() {
    let known = RequestHead { body: BodyLength::Known(3), ..head() };
    assert!(requests(Wire::default().request(&known).data(b"abc").bytes()).is_ok());
    assert!(requests(Wire::default().request(&known).data(b"abc").end().bytes()).is_ok());
    let short = Wire::default().request(&known).data(b"ab");
    assert_eq!(requests(short.bytes()), Err(FramingError::Truncated));
    let short = Wire::default().request(&known).data(b"ab").end();
    assert_eq!(requests(short.bytes()), Err(FramingError::LengthMismatch));
    let long = Wire::default().request(&known).data(b"abcd");
    assert_eq!(requests(long.bytes()), Err(FramingError::LengthMismatch));
    let unasked = Wire::default().request(&head()).data(b"a");
    assert_eq!(requests(unasked.bytes()), Err(FramingError::LengthMismatch));
}

#[test]
fn end_of_stream_does_not_end_a_body_of_unknown_length() {
    let unknown = RequestHead { body: BodyLength::Unknown, ..head() };
    let cut = Wire::default().request(&unknown).data(b"abc");
    assert_eq!(requests(cut.bytes()), Err(FramingError::Truncated));
    assert!(requests(Wire::default().request(&unknown).data(b"abc").end().bytes()).is_ok());
    let cut = Wire::default().accepted().response(&response(StatusCode::OK, BodyLength::Unknown));
    assert_eq!(responses(cut.bytes()), Err(FramingError::Truncated));
}

#[test]
fn message_is_incomplete_until_its_last_byte_is_returned() {
    let known = RequestHead { body: BodyLength::Known(3), ..head() };
    let mut bytes = Wire::default().request(&known).data(b"abc").bytes();
    let last = bytes.split_off(bytes.len() - 1);
    let mut decoder = RequestDecoder::new();
    decoder.push(bytes);
    while decoder.next().unwrap().is_some() {}
    assert!(!decoder.is_complete());
    decoder.push(last);
    assert!(!decoder.is_complete());
    assert_eq!(decoder.next(), Ok(Some(RequestFrame::Data(Bytes::from_static(b"c")))));
    assert!(decoder.is_complete());
}

#[test]
fn message_is_incomplete_until_its_trailers_are_returned() {
    let unknown = RequestHead { body: BodyLength::Unknown, ..head() };
    let trailers = Headers::from_iter([(HeaderName::from_static("x-sum"), HeaderValue::from_static("1"))]);
    let mut bytes = Wire::default().request(&unknown).trailers(&trailers).bytes();
    let last = bytes.split_off(bytes.len() - 1);
    let mut decoder = RequestDecoder::new();
    decoder.push(bytes);
    while decoder.next().unwrap().is_some() {}
    assert!(!decoder.is_complete());
    assert_eq!(decoder.finish(), Err(FramingError::Truncated));
    decoder.push(last);
    assert_eq!(decoder.next(), Ok(Some(RequestFrame::Trailers(trailers))));
    assert!(decoder.is_complete());
}

#[test]
fn contradictory_content_length_is_neither_encoded_nor_decoded() {
    let declared = Headers::from_iter([(CONTENT_LENGTH, HeaderValue::from_static("5"))]);
    let mut wrong = RequestHead { headers: declared.clone(), body: BodyLength::Known(6), ..head() };
    assert_eq!(
        wrong.as_ref().encode(HeadForm::Texts, &mut BytesMut::new()),
        Err(FramingError::LengthMismatch)
    );
    wrong.body = BodyLength::Known(5);
    let mut forged = BytesMut::new();
    wrong.as_ref().encode(HeadForm::Texts, &mut forged).unwrap();
    // The last byte of the announced length, after the frame's header and the kind of length.
    forged[FRAME_HEADER_BYTES + 8] = 6;
    assert_eq!(requests(forged.freeze()), Err(FramingError::LengthMismatch));

    let to_head = ResponseHead { headers: declared, ..response(StatusCode::OK, BodyLength::None) };
    let frames = responses(Wire::default().accepted().response(&to_head).bytes()).unwrap();
    assert_eq!(frames[1], ResponseFrame::Head(to_head));
}

#[test]
fn upgraded_connection_carries_data_in_both_directions() {
    let upgrade = Headers::from_iter([(http::header::UPGRADE, HeaderValue::from_static("websocket"))]);
    let upgrade_head = RequestHead { headers: upgrade.clone(), upgrade: true, ..head() };
    let sent = Wire::default().request(&upgrade_head).data(b"\x81\x00");
    assert_eq!(requests(sent.bytes()), Err(FramingError::Truncated));
    let frames = requests(Wire::default().request(&upgrade_head).data(b"\x81\x00").end().bytes()).unwrap();
    assert_eq!(frames[1..], [RequestFrame::Data(Bytes::from_static(b"\x81\x00")), RequestFrame::End]);

    let switched =
        ResponseHead { headers: upgrade, ..response(StatusCode::SWITCHING_PROTOCOLS, BodyLength::None) };
    let answer = || Wire::default().accepted().response(&switched).data(b"\x81\x00").end().bytes();
    assert_eq!(decode(ResponseDecoder::new(true), answer(), &[]).map(|frames| frames.len()), Ok(4));
    assert_eq!(responses(answer()), Err(FramingError::OutOfOrder("upgrade")));

    let with_body = RequestHead { body: BodyLength::Known(1), ..upgrade_head };
    assert_eq!(
        with_body.as_ref().encode(HeadForm::Texts, &mut BytesMut::new()),
        Err(FramingError::Malformed("upgrade"))
    );
}

// --- the head's own fields ---

#[test]
fn user_information_and_invalid_targets_are_rejected() {
    let mut out = BytesMut::new();
    let with_user = RequestHead { authority: Authority::from_static("user@shop.example"), ..head() };
    assert_eq!(
        with_user.as_ref().encode(HeadForm::Texts, &mut out),
        Err(FramingError::Malformed("authority"))
    );
    let star = RequestHead { target: PathAndQuery::from_static("*"), method: Method::OPTIONS, ..head() };
    assert_eq!(requests(Wire::default().request(&star).bytes()), Ok(vec![RequestFrame::Head(star)]));
    for (from, to, what) in
        [("/a/b", "/a#b", "target"), ("/a/b", "xa/b", "target"), ("shop.", "u@op.", "authority")]
    {
        let mut forged = BytesMut::from(&Wire::default().request(&head()).bytes()[..]);
        let at = forged.windows(from.len()).position(|window| window == from.as_bytes()).unwrap();
        forged[at..at + to.len()].copy_from_slice(to.as_bytes());
        assert_eq!(requests(forged.freeze()), Err(FramingError::Malformed(what)), "{to}");
    }
}

#[test]
fn size_limit_of_heads_is_exact() {
    let sized = |bytes: usize| {
        let value = |length: usize| "v".repeat(length);
        let mut head = head();
        let mut out = BytesMut::new();
        head.headers.append("x", value(HEADER_VALUE_BYTES_MAX));
        head.headers.append("x", value(0));
        head.as_ref().encode(HeadForm::Texts, &mut out).unwrap();
        let missing = bytes - (out.len() - FRAME_HEADER_BYTES);
        head.headers.remove("x");
        head.headers.append("x", value(HEADER_VALUE_BYTES_MAX));
        head.headers.append("x", value(missing));
        head
    };
    let largest = sized(HEAD_BYTES_MAX);
    let frames = requests(Wire::default().request(&largest).bytes());
    assert_eq!(frames, Ok(vec![RequestFrame::Head(largest)]));
    let over = sized(HEAD_BYTES_MAX + 1);
    let mut out = BytesMut::from(&b"before"[..]);
    assert_eq!(over.as_ref().encode(HeadForm::Texts, &mut out), Err(FramingError::TooLarge("head")));
    assert_eq!(&out[..], b"before");
    let mut announced = BytesMut::from(&[1][..]);
    announced.put_u32(WIDE_HEAD_BYTES_MAX as u32 + 1);
    assert_eq!(requests(announced.freeze()), Err(FramingError::TooLarge("head")));
}

#[test]
fn only_the_wide_form_carries_what_exceeds_the_usual_form() {
    let with = |headers: Headers| RequestHead { headers, ..head() };
    let heads = [
        with([("n".repeat(256), "1")].into_iter().collect()),
        with([("x", "v".repeat(1 << 20))].into_iter().collect()),
        with((0..1_010).map(|number| (format!("x-{number}"), "1")).collect()),
        RequestHead {
            upgrade: true,
            upgrade_body: Bytes::from_static(b"{}"),
            ..with([("upgrade", "tcp"), ("content-length", "2")].into_iter().collect())
        },
    ];
    for head in heads {
        let mut out = BytesMut::new();
        assert!(matches!(head.as_ref().encode(HeadForm::Lines, &mut out), Err(FramingError::TooLarge(_))));
        assert_eq!(
            HeadForm::encode_fastest(&head.headers, |form| head.as_ref().encode(form, &mut out)),
            Ok(())
        );
        let mut decoder = RequestDecoder::new();
        decoder.push(out.freeze());
        assert_eq!(decoder.next(), Ok(Some(RequestFrame::Head(head))));
    }
}
