//! Generates the seeds of the targets `framing` and `history`. Run it again when the wire format changes:
//! `cargo run --example seeds` in this directory.

use std::io;
use std::path::Path;
use std::time::Duration;

use bytes::BytesMut;
use graticule_node_base::Reason;
use graticule_node_consensus::raft::{Replica, SavedLog, VoterId, VoterMessage};
use graticule_node_http::headers::Headers;
use graticule_node_mesh::framing::{
    AdminAnswer, AdminCall, BodyLength, HeadForm, RequestHead, ResponseHead, encode_accepted, encode_data,
    encode_end, encode_exceptions, encode_informational, encode_refused, encode_trailers,
};
use graticule_node_mesh::mesh::{Exceptions, ExceptionsDigest, Probe, Report};
use graticule_node_policy::policy::ClientCountry;
use graticule_node_atomics::Moment;
use http::{Method, StatusCode};

fn main() -> Result<(), Box<dyn std::error::Error>> {
    request("request-get", BodyLength::None, false, |_| Ok(()))?;
    request_as(HeadForm::Lines, "request-lines", BodyLength::None, false, |_| Ok(()))?;
    request("request-known", BodyLength::Known(5), false, |out| {
        encode_data(b"hello", out);
        Ok(())
    })?;
    request("request-trailers", BodyLength::Unknown, false, |out| {
        encode_data(b"hello", out);
        Ok(encode_trailers(&headers(&[("x-sum", "1")]), HeadForm::Texts, out)?)
    })?;
    request("request-upgrade", BodyLength::None, true, |out| {
        encode_data(b"\x81\x00", out);
        encode_end(out);
        Ok(())
    })?;
    write("response-refused", 1, |out| {
        encode_refused(Reason::PolicySkew, out);
        Ok(())
    })?;
    write("response-ok", 1, |out| {
        encode_accepted(out);
        encode_informational(
            StatusCode::EARLY_HINTS,
            &headers(&[("link", "</a.css>")]),
            HeadForm::Texts,
            out,
        )?;
        let headers = headers(&[("content-type", "text/plain"), ("content-length", "5")]);
        ResponseHead { status: StatusCode::OK, headers, body: BodyLength::Known(5) }
            .as_ref()
            .encode(HeadForm::Texts, out)?;
        encode_data(b"hello", out);
        Ok(())
    })?;
    write("response-lines", 1, |out| {
        encode_accepted(out);
        let headers = headers(&[("content-type", "text/plain"), ("content-length", "5")]);
        let head = ResponseHead { status: StatusCode::OK, headers, body: BodyLength::Known(5) };
        head.as_ref().encode(HeadForm::Lines, out)?;
        encode_data(b"hello", out);
        Ok(())
    })?;
    write("response-upgrade", 2, |out| {
        encode_accepted(out);
        let headers = headers(&[("upgrade", "websocket")]);
        let status = StatusCode::SWITCHING_PROTOCOLS;
        ResponseHead { status, headers, body: BodyLength::None }.as_ref().encode(HeadForm::Texts, out)?;
        encode_data(b"\x81\x00", out);
        encode_end(out);
        Ok(())
    })?;
    write("probe", 3, |out| {
        let exceptions = ExceptionsDigest(9);
        let report =
            Report { load: 0.5, draining: false, fleet_version: 3, policy_digest: [7; 32], exceptions };
        let probe = Probe {
            seq: 7,
            received_seq: 6,
            at_once: true,
            wants_answer: false,
            deaf: false,
            may_rest: false,
            report,
        };
        out.extend_from_slice(&probe.encode()?);
        Ok(())
    })?;
    write("exceptions", 4, |out| {
        let exceptions = Exceptions { tenants: vec!["acme".parse()?, "beta".parse()?], many: true };
        Ok(encode_exceptions(&exceptions, out)?)
    })?;
    write("admin-call", 5, |out| Ok(AdminCall { path: "/v1/nodes?x=1".into(), token: None }.encode(out)?))?;
    write("admin-answer", 6, |out| Ok(AdminAnswer { status: 200, body: "{}".into() }.encode(out)?))?;
    history()
}

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Writes what the founder of a history sends to a second voter, and what this voter replies.
fn history() -> Outcome {
    let mut now = Moment::from_millis(1_000_000);
    let mut founder = Replica::new(VoterId(0), &SavedLog::default(), 0, now)?;
    let mut second = Replica::new(VoterId(1), &SavedLog::default(), 1, now)?;
    let (mut sent, mut replied) = (BytesMut::from(&[0][..]), BytesMut::from(&[1][..]));
    founder.found(now)?;
    founder.add_voter(VoterId(1))?;
    for _ in 0..10 {
        founder.propose("document".into(), now)?;
        for (_, message) in founder.output().send {
            put_message(0, &message, &mut sent);
            second.receive(VoterId(0), message, now);
        }
        for (_, message) in second.output().send {
            put_message(1, &message, &mut replied);
            founder.receive(VoterId(1), message, now);
        }
        now = now + Duration::from_millis(10);
    }
    store("history", "calls", &sent)?;
    Ok(store("history", "replies", &replied)?)
}

/// Appends a message, preceded by its sender, the time that passes before it, and its length.
fn put_message(sender: u8, message: &VoterMessage, out: &mut BytesMut) {
    let mut encoded = BytesMut::new();
    message.encode(&mut encoded);
    out.extend_from_slice(&[sender, 1]);
    out.extend_from_slice(&(encoded.len() as u16).to_be_bytes());
    out.extend_from_slice(&encoded);
}

fn request(
    name: &str,
    body: BodyLength,
    upgrade: bool,
    rest: impl FnOnce(&mut BytesMut) -> Outcome,
) -> Outcome {
    request_as(HeadForm::Texts, name, body, upgrade, rest)
}

fn request_as(
    form: HeadForm,
    name: &str,
    body: BodyLength,
    upgrade: bool,
    rest: impl FnOnce(&mut BytesMut) -> Outcome,
) -> Outcome {
    let more: &[(&'static str, &'static str)] = match body {
        _ if upgrade => &[("upgrade", "websocket")],
        BodyLength::Known(_) => &[("content-length", "5"), ("content-type", "text/plain")],
        _ => &[("cookie", "a=1"), ("cookie", "b=2"), ("te", "trailers"), ("via", "1.1 a"), ("x-empty", "")],
    };
    let head = RequestHead {
        tenant: "acme".parse()?,
        tenant_version: 4,
        fleet_version: 9,
        client: ClientCountry::Known("DE".parse()?),
        method: Method::POST,
        authority: "shop.example:8443".parse()?,
        target: "/a?b=c".parse()?,
        headers: headers(&[&[("accept", "*/*"), ("x-own", "1")], more].concat()),
        body,
        upgrade,
        upgrade_body: bytes::Bytes::new(),
    };
    write(name, 0, |out| {
        head.as_ref().encode(form, out)?;
        rest(out)
    })
}

/// Writes a seed: the number of the decoder, the chunk size of seven bytes, and the stream.
fn write(name: &str, decoder: u8, stream: impl FnOnce(&mut BytesMut) -> Outcome) -> Outcome {
    let mut out = BytesMut::from(&[decoder, 7][..]);
    stream(&mut out)?;
    Ok(store("framing", name, &out)?)
}

fn store(target: &str, name: &str, seed: &[u8]) -> io::Result<()> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("seeds").join(target);
    std::fs::create_dir_all(&directory)?;
    std::fs::write(directory.join(name), seed)
}

fn headers(lines: &[(&'static str, &'static str)]) -> Headers {
    lines.iter().copied().collect()
}
