//! Reads a query in place: its question (RFC 1035), EDNS (RFC 6891) and client subnet (RFC 7871).

use std::net::{IpAddr, Ipv4Addr};

use hickory_proto::rr::{Name, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};

/// A message that deserves a response, as far as it could be read.
pub(crate) struct Query<'m> {
    pub(crate) header: &'m [u8; HEADER_BYTES],
    pub(crate) question: Option<Question<'m>>,
    pub(crate) edns: Option<Edns<'m>>,
    pub(crate) is_malformed: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Question<'m> {
    /// Valid labels with their lengths, in the client's spelling, and the root.
    pub(crate) name: &'m [u8],
    pub(crate) kind: u16,
    pub(crate) class: u16,
}

#[derive(Clone, Copy)]
pub(crate) struct Edns<'m> {
    pub(crate) payload_bytes_max: u16,
    pub(crate) version: u8,
    pub(crate) wants_dnssec: bool,
    pub(crate) subnet: Option<Subnet<'m>>,
}

#[derive(Clone, Copy)]
pub(crate) struct Subnet<'m> {
    pub(crate) address: IpAddr,
    pub(crate) prefix: u8,
    /// The value of the option, with at least four bytes.
    pub(crate) option: &'m [u8],
}

impl<'m> Query<'m> {
    /// Returns `None` for responses, and for messages without a whole header.
    pub(crate) fn read(message: &'m [u8]) -> Option<Self> {
        let header =
            message.first_chunk().filter(|header: &&[u8; HEADER_BYTES]| header[2] & RESPONSE == 0)?;
        let mut query = Self { header, question: None, edns: None, is_malformed: false };
        query.is_malformed = query.read_sections(message).is_none();
        Some(query)
    }

    pub(crate) fn is_standard(&self) -> bool {
        self.header[2] & OPCODE == 0
    }

    fn read_sections(&mut self, message: &'m [u8]) -> Option<()> {
        let [questions, answers, authorities, additionals] =
            [4, 6, 8, 10].map(|at| usize::from(u16::from_be_bytes([self.header[at], self.header[at + 1]])));
        let records = answers + authorities + additionals;
        if questions > 1 || records > RECORDS_MAX {
            return None;
        }
        let rest = &mut &message[HEADER_BYTES..];
        if questions == 1 {
            self.question = Some(Question { name: name(rest)?, kind: number(rest)?, class: number(rest)? });
        }
        for at in 0..records {
            let is_root = *rest.first()? == 0;
            if is_root {
                *rest = &rest[1..];
            } else {
                // Such as the SOA of an incremental transfer, or a signature. Their names may be compressed.
                let mut decoder = BinDecoder::new(message);
                decoder.read_slice(message.len() - rest.len()).ok()?;
                Name::read(&mut decoder).ok()?;
                *rest = message.get(decoder.index()..)?;
            }
            let kind = number(rest)?;
            let class = number(rest)?;
            let ttl = rest.split_off(..4)?;
            let data = counted(rest)?;
            if RecordType::from(kind) != RecordType::OPT {
                continue;
            }
            if !is_root || at < answers + authorities || self.edns.is_some() {
                return None;
            }
            let edns = self.edns.insert(Edns {
                payload_bytes_max: class,
                version: ttl[1],
                wants_dnssec: ttl[2] & DNSSEC_OK != 0,
                subnet: None,
            });
            if edns.version == 0 {
                edns.read_options(data)?;
            }
        }
        Some(())
    }
}

impl<'m> Edns<'m> {
    fn read_options(&mut self, mut options: &'m [u8]) -> Option<()> {
        while !options.is_empty() {
            let code = number(&mut options)?;
            let value = counted(&mut options)?;
            if code == CLIENT_SUBNET && self.subnet.replace(Subnet::read(value)?).is_some() {
                return None;
            }
        }
        Some(())
    }
}

impl<'m> Subnet<'m> {
    fn read(option: &'m [u8]) -> Option<Self> {
        let (&[0, family, prefix, _scope], bytes) = option.split_first_chunk()? else { return None };
        let mut padded = [0; 16];
        padded.get_mut(..bytes.len())?.copy_from_slice(bytes);
        let bits = u128::from_be_bytes(padded);
        let address = match (family, prefix) {
            // Old versions of dig send the family 0 with an empty subnet.
            (0, 0) | (1, ..=32) => Ipv4Addr::from_bits((bits >> 96) as u32).into(),
            (2, ..=128) => padded.into(),
            _ => return None,
        };
        let has_host_bits = bits.unbounded_shl(prefix.into()) != 0;
        (bytes.len() == usize::from(prefix.div_ceil(8)) && !has_host_bits).then_some(Self {
            address,
            prefix,
            option,
        })
    }
}

/// Takes the first name of a message, which has nothing that it could point to.
fn name<'m>(rest: &mut &'m [u8]) -> Option<&'m [u8]> {
    let mut end = 0;
    while end < NAME_BYTES_MAX {
        match usize::from(*rest.get(end)?) {
            0 => return rest.split_off(..=end),
            length @ 1..=LABEL_BYTES_MAX => end += 1 + length,
            _ => break,
        }
    }
    None
}

fn number(rest: &mut &[u8]) -> Option<u16> {
    Some(u16::from_be_bytes(rest.split_off(..2)?.try_into().ok()?))
}

/// Takes a length, and as many bytes.
fn counted<'m>(rest: &mut &'m [u8]) -> Option<&'m [u8]> {
    let length = usize::from(number(rest)?);
    rest.split_off(..length)
}

pub(crate) const HEADER_BYTES: usize = 12;
pub(crate) const LABEL_BYTES_MAX: usize = 63;
pub(crate) const RESPONSE: u8 = 0x80;
pub(crate) const OPCODE: u8 = 0x78;
pub(crate) const DNSSEC_OK: u8 = 0x80;
pub(crate) const CLIENT_SUBNET: u16 = 8;
const NAME_BYTES_MAX: usize = 255;
/// A query has at most an SOA, EDNS and a signature.
const RECORDS_MAX: usize = 3;
