//! Writes a response. The names of its records point into the question, which is echoed exactly.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{DNSClass, RecordType};

use crate::query::{CLIENT_SUBNET, DNSSEC_OK, HEADER_BYTES, OPCODE, Query, RESPONSE};

/// The response codes that this server uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, strum::IntoStaticStr, strum::VariantArray)]
#[strum(serialize_all = "lowercase", const_into_str)]
pub enum Code {
    NoError,
    FormErr,
    ServFail,
    NxDomain,
    NotImp,
    Refused,
    BadVers,
}

impl Code {
    fn response_code(self) -> ResponseCode {
        match self {
            Self::NoError => ResponseCode::NoError,
            Self::FormErr => ResponseCode::FormErr,
            Self::ServFail => ResponseCode::ServFail,
            Self::NxDomain => ResponseCode::NXDomain,
            Self::NotImp => ResponseCode::NotImp,
            Self::Refused => ResponseCode::Refused,
            Self::BadVers => ResponseCode::BADVERS,
        }
    }
}

/// A response with at most 255 answers, or else one SOA.
pub(crate) struct Response<'r> {
    query: &'r Query<'r>,
    bytes: &'r mut Vec<u8>,
    question_end: usize,
    /// Whether the answer is only for the client's subnet.
    pub(crate) is_scoped: bool,
}

impl<'r> Response<'r> {
    /// Replaces the contents of `bytes`.
    pub(crate) fn begin(query: &'r Query<'r>, bytes: &'r mut Vec<u8>) -> Self {
        let mut header = [0; HEADER_BYTES];
        header[..2].copy_from_slice(&query.header[..2]);
        header[2] = RESPONSE | (query.header[2] & (OPCODE | RECURSION_DESIRED));
        header[3] = query.header[3] & CHECKING_DISABLED;
        header[QUESTIONS] = query.question.is_some().into();
        header[ADDITIONALS] = query.edns.is_some().into();
        bytes.clear();
        bytes.extend_from_slice(&header);
        if let Some(question) = query.question {
            bytes.extend_from_slice(question.name);
            bytes.extend_from_slice([question.kind, question.class].map(u16::to_be_bytes).as_flattened());
        }
        Self { query, question_end: bytes.len(), bytes, is_scoped: false }
    }

    pub(crate) fn answer(&mut self, kind: RecordType, ttl_s: u32, data: &[u8]) {
        self.bytes[ANSWERS] += 1;
        self.record(0, kind, ttl_s, data);
    }

    /// Adds the SOA unless there is an answer. The zone's name begins at `apex_at` in that of the question.
    pub(crate) fn soa_if_empty(&mut self, apex_at: usize, ttl_s: u32, soa: &[u8]) {
        if self.bytes[ANSWERS] == 0 {
            self.bytes[AUTHORITIES] = 1;
            self.record(apex_at, RecordType::SOA, ttl_s, soa);
            // Resolvers should use the lower of TTL and MINIMUM, but some read only one.
            let minimum_at = self.bytes.len() - 4;
            self.bytes[minimum_at..].copy_from_slice(&ttl_s.to_be_bytes());
        }
    }

    /// Completes the response. If it exceeds `bytes_max`, it loses its records, and tells the client to use TCP.
    pub(crate) fn finish(mut self, code: Code, bytes_max: usize) {
        if matches!(code, Code::NoError | Code::NxDomain) {
            self.bytes[2] |= AUTHORITATIVE;
        }
        let code = code.response_code();
        self.bytes[3] |= code.low();
        let records = self.question_end..self.bytes.len();
        self.edns(code);
        if self.bytes.len() > bytes_max {
            self.bytes.drain(records);
            self.bytes[2] |= TRUNCATED;
            self.bytes[ANSWERS] = 0;
            self.bytes[AUTHORITIES] = 0;
        }
    }

    fn record(&mut self, name_at: usize, kind: RecordType, ttl_s: u32, data: &[u8]) {
        let name = POINTER | (HEADER_BYTES + name_at) as u16;
        self.numbers([
            name,
            kind.into(),
            DNSClass::IN.into(),
            (ttl_s >> 16) as u16,
            ttl_s as u16,
            data.len() as u16,
        ]);
        self.bytes.extend_from_slice(data);
    }

    fn edns(&mut self, code: ResponseCode) {
        let Some(edns) = self.query.edns else { return };
        self.bytes.push(0);
        self.numbers([RecordType::OPT.into(), UDP_BYTES_MAX]);
        self.bytes.extend_from_slice(&[code.high(), 0, if edns.wants_dnssec { DNSSEC_OK } else { 0 }, 0]);
        let Some(subnet) = edns.subnet else { return self.numbers([0]) };
        let length = subnet.option.len() as u16;
        self.numbers([4 + length, CLIENT_SUBNET, length]);
        let scope_at = self.bytes.len() + 3;
        self.bytes.extend_from_slice(subnet.option);
        self.bytes[scope_at] = if self.is_scoped { subnet.prefix } else { 0 };
    }

    fn numbers<const N: usize>(&mut self, numbers: [u16; N]) {
        self.bytes.extend_from_slice(numbers.map(u16::to_be_bytes).as_flattened());
    }
}

/// Fits the smallest MTU of IPv6, so that no response is fragmented.
pub(crate) const UDP_BYTES_MAX: u16 = 1_232;
// The positions of the low bytes of the header's counts.
const QUESTIONS: usize = 5;
const ANSWERS: usize = 7;
const AUTHORITIES: usize = 9;
const ADDITIONALS: usize = 11;
const AUTHORITATIVE: u8 = 0x04;
const TRUNCATED: u8 = 0x02;
const RECURSION_DESIRED: u8 = 0x01;
const CHECKING_DISABLED: u8 = 0x10;
const POINTER: u16 = 0xc000;
