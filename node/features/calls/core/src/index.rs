//! The index of a segment: its labels, and a summary of each block.

use std::collections::BTreeSet;
use std::ops::{Range, RangeInclusive};

use crate::Scope;
use crate::codec::{
    FormatError, Magic, Reader, decode_file, encode_file, put_bytes, put_list, put_number, stable_hash,
};
use crate::label::Label;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Index {
    pub(crate) labels: Vec<Label>,
    pub(crate) scopes: BTreeSet<Scope>,
    /// Oldest first.
    pub(crate) blocks: Vec<Block>,
    /// The length of the segment.
    pub(crate) bytes: u64,
}

/// The summary of consecutive frames.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Block {
    /// The position in the segment.
    pub(crate) bytes: Range<u64>,
    pub(crate) calls: u64,
    pub(crate) first_us: u64,
    pub(crate) last_us: u64,
    /// Three bytes for each consumer and operation that has calls: its label, and the [`class_bit`]s of their statuses.
    pub(crate) classes: Vec<u8>,
    pub(crate) request_ids: RequestIds,
}

/// A Bloom filter. In a full block, it admits one in 200 ids that it does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestIds(Box<[u8; FILTER_BYTES]>);

impl Index {
    /// Returns the length of the segment.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    pub fn scopes(&self) -> &BTreeSet<Scope> {
        &self.scopes
    }

    /// Returns the times of the first and the last call, in microseconds since 1970.
    pub fn times_us(&self) -> Option<RangeInclusive<u64>> {
        Some(self.blocks.first()?.first_us..=self.blocks.last()?.last_us)
    }

    /// Returns whether reading the index is much cheaper than reading the segment.
    pub fn is_worth_saving(&self) -> bool {
        self.blocks.len() > 1
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_file(MAGIC, |out| {
            put_list(self.labels.iter(), out, Label::encode);
            put_list(self.scopes.iter(), out, Scope::encode);
            put_list(self.blocks.iter(), out, Block::encode);
            put_number(self.bytes, out);
        })
    }

    pub fn decode(file: &[u8]) -> Result<Self, FormatError> {
        decode_file(MAGIC, file, |reader| {
            let index = Self {
                labels: reader.list(Label::decode)?,
                scopes: reader.list(Scope::decode)?.into_iter().collect(),
                blocks: reader.list(Block::decode)?,
                bytes: reader.narrow::<u32>()?.into(),
            };
            let is_inside = |block: &Block| !block.bytes.is_empty() && block.bytes.end <= index.bytes;
            index.blocks.iter().all(is_inside).then_some(index)
        })
    }
}

impl Block {
    /// Returns the labels of consumers and operations, each with the classes of its calls.
    pub(crate) fn classes(&self) -> impl Iterator<Item = (usize, u8)> {
        let entries = self.classes.as_chunks::<3>().0.iter();
        entries.map(|&[low, high, classes]| (u16::from_le_bytes([low, high]).into(), classes))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        for number in [self.bytes.start, self.bytes.end, self.calls, self.first_us, self.last_us] {
            put_number(number, out);
        }
        put_bytes(&self.classes, out);
        out.extend_from_slice(&*self.request_ids.0);
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Self> {
        Some(Self {
            bytes: reader.number()?..reader.number()?,
            calls: reader.number()?,
            first_us: reader.number()?,
            last_us: reader.number()?,
            classes: reader.bytes()?.to_vec(),
            request_ids: RequestIds(Box::<[u8]>::from(reader.take(FILTER_BYTES)?).try_into().ok()?),
        })
    }
}

/// Returns the bit for the first digit of a status. Calls without a status have the lowest one.
#[inline]
pub(crate) fn class_bit(status: Option<u16>) -> u8 {
    1 << (status.unwrap_or(0) / 100).min(5)
}

impl Default for RequestIds {
    fn default() -> Self {
        Self(Box::new([0; FILTER_BYTES]))
    }
}

impl RequestIds {
    #[inline]
    pub(crate) fn insert(&mut self, request_id: &[u8]) {
        for bit in Self::bits(request_id) {
            self.0[bit / 8] |= 1 << (bit % 8);
        }
    }

    pub(crate) fn may_contain(&self, request_id: &[u8]) -> bool {
        Self::bits(request_id).iter().all(|bit| self.0[bit / 8] & (1 << (bit % 8)) != 0)
    }

    #[inline]
    fn bits(request_id: &[u8]) -> [usize; 3] {
        let hash = stable_hash(request_id);
        [hash, hash >> 21, hash >> 42].map(|part| part as usize % (8 * FILTER_BYTES))
    }
}

const MAGIC: Magic = *b"GRINDEX";
const FILTER_BYTES: usize = 2_048;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_filter_has_all_its_ids_and_few_others() {
        let id = |number: u32| format!("{number:032x}").into_bytes();
        let mut request_ids = RequestIds::default();
        for number in 0..1_024 {
            request_ids.insert(&id(number));
        }
        let admitted =
            |numbers: Range<u32>| numbers.filter(|number| request_ids.may_contain(&id(*number))).count();
        assert_eq!(admitted(0..1_024), 1_024);
        assert!(admitted(10_000..30_000) < 200);
    }
}
