//! Writes and reads segments: frames of calls, and of the labels and scopes that later calls have.
//!
//! A crash can tear the last frames. Everything from the first one with a wrong checksum is ignored.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::codec::{FormatError, Magic, Reader, after_header, begin_frame, end_frame, header, put_number};
use crate::index::{Block, class_bit};
use crate::label::{Label, Labels};
use crate::{Index, Scope, Series};

/// A call without its labels. Its texts have at most 255 bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Call<'t> {
    /// Microseconds since 1970. It is later than that of all earlier calls of the day, so that it identifies the call.
    pub time_us: u64,
    pub status: Option<u16>,
    pub is_cached: bool,
    pub latency_us: u64,
    pub duration_us: u64,
    pub method: &'t [u8],
    pub request_id: &'t [u8],
    /// The text of a [`Remark`](crate::Remark).
    pub reason: &'t [u8],
}

/// The labels of a call's consumer, operation and way in one segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SeriesKey(pub(crate) [u16; 3]);

/// The end of a segment, and what its index needs.
#[derive(Debug, Default)]
pub struct SegmentWriter {
    labels: Labels,
    scopes: BTreeSet<Scope>,
    blocks: Vec<Block>,
    /// The block that gets the next call. Only [`summary`](Self::summary) sets its end and its classes.
    block: Block,
    /// The classes of each label in that block.
    classes: Vec<u8>,
    /// The length of the file without `unwritten`.
    written_bytes: u64,
    unwritten: Vec<u8>,
    unwritten_calls: u64,
    /// The position of the unfinished frame in `unwritten`.
    frame: Option<usize>,
}

enum Entry<'b> {
    Label(Label),
    Scope(Scope),
    Call(SeriesKey, Call<'b>),
}

impl SegmentWriter {
    pub fn new() -> Self {
        let unwritten = header(MAGIC);
        let block = Block { bytes: unwritten.len() as u64..0, ..Block::default() };
        Self { block, unwritten, ..Self::default() }
    }

    /// Continues the segment in `file` after its last whole frame, where [`bytes`](Self::bytes) says it has to be cut.
    pub fn resume(file: &[u8]) -> Result<Self, FormatError> {
        let mut reader = Reader(after_header(MAGIC, file)?);
        let mut writer = Self::new();
        writer.take_unwritten();
        while let Some(frame) = reader.frame() {
            for entry in entries(frame) {
                match entry {
                    Entry::Label(label) => drop(writer.add_label(label)),
                    Entry::Scope(scope) => drop(writer.scopes.insert(scope)),
                    Entry::Call(key, call) => writer.summarize(key, &call),
                }
            }
            writer.written_bytes = (file.len() - reader.0.len()) as u64;
            if writer.block.calls >= BLOCK_CALLS {
                writer.end_block();
            }
        }
        Ok(writer)
    }

    /// Returns the length of the segment, including what is not written yet.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.written_bytes + self.unwritten.len() as u64
    }

    #[inline]
    pub fn unwritten_bytes(&self) -> usize {
        self.unwritten.len()
    }

    /// Returns the times of the first and the last call.
    pub fn times_us(&self) -> Option<RangeInclusive<u64>> {
        let mut blocks = self.blocks.iter().chain([&self.block]).filter(|block| block.calls > 0);
        let first = blocks.next()?;
        Some(first.first_us..=blocks.next_back().unwrap_or(first).last_us)
    }

    /// Returns whether another series may be [defined](Self::define).
    #[inline]
    pub fn has_room_for_labels(&self) -> bool {
        self.labels.all().len() < LABELS_MAX
    }

    /// Returns the key for the calls of a series, which belong to `scope`.
    pub fn define(&mut self, series: &Series, scope: &Scope) -> SeriesKey {
        if self.scopes.insert(scope.clone()) {
            self.begin_entry().push(SCOPE);
            scope.encode(&mut self.unwritten);
        }
        SeriesKey(series.labels().map(|label| {
            let number = self.labels.find(&label).unwrap_or_else(|| {
                self.begin_entry().push(LABEL);
                label.encode(&mut self.unwritten);
                self.add_label(label)
            });
            number as u16
        }))
    }

    #[inline]
    pub fn append(&mut self, key: SeriesKey, call: &Call<'_>) {
        let texts = [call.method, call.request_id, call.reason].map(|text| &text[..text.len().min(255)]);
        let mut head = [0; CALL_HEAD_BYTES];
        head[0] = if call.is_cached { CACHED_CALL } else { CALL };
        head[1..9].copy_from_slice(&call.time_us.to_le_bytes());
        head[9..15].copy_from_slice(key.0.map(u16::to_le_bytes).as_flattened());
        head[15..17].copy_from_slice(&call.status.unwrap_or(0).to_le_bytes());
        head[17..].copy_from_slice(&texts.map(|text| text.len() as u8));
        let out = self.begin_entry();
        out.extend_from_slice(&head);
        put_number(call.latency_us, out);
        put_number(call.duration_us, out);
        for text in texts {
            out.extend_from_slice(text);
        }
        self.unwritten_calls += 1;
        self.summarize(key, call);
        if self.block.calls >= BLOCK_CALLS {
            self.end_block();
        }
    }

    /// Returns the bytes to append to the file, and the number of calls in them. If that fails, the writer is useless.
    pub fn take_unwritten(&mut self) -> (Vec<u8>, u64) {
        self.end_frame();
        self.written_bytes = self.bytes();
        (std::mem::take(&mut self.unwritten), std::mem::take(&mut self.unwritten_calls))
    }

    /// Returns the index that the segment has when everything is written.
    pub fn index(&self) -> Index {
        let last = (self.block.calls > 0).then(|| self.summary());
        Index {
            labels: self.labels.all().to_vec(),
            scopes: self.scopes.clone(),
            blocks: self.blocks.iter().cloned().chain(last).collect(),
            bytes: self.bytes(),
        }
    }

    fn add_label(&mut self, label: Label) -> u32 {
        self.classes.push(0);
        self.labels.push(label)
    }

    #[inline]
    fn begin_entry(&mut self) -> &mut Vec<u8> {
        if self.frame.is_none() {
            self.frame = Some(begin_frame(&mut self.unwritten));
        }
        &mut self.unwritten
    }

    fn end_frame(&mut self) {
        if let Some(start) = self.frame.take() {
            end_frame(&mut self.unwritten, start);
        }
    }

    #[inline]
    fn summarize(&mut self, key: SeriesKey, call: &Call<'_>) {
        if self.block.calls == 0 {
            self.block.first_us = call.time_us;
        }
        self.block.calls += 1;
        self.block.last_us = call.time_us;
        self.block.request_ids.insert(call.request_id);
        let [consumer, operation, _] = key.0;
        for label in [consumer, operation] {
            if let Some(classes) = self.classes.get_mut(usize::from(label)) {
                *classes |= class_bit(call.status);
            }
        }
    }

    fn summary(&self) -> Block {
        let used = self.classes.iter().enumerate().filter(|(_, classes)| **classes != 0);
        let classes = used.flat_map(|(label, classes)| [label as u8, (label >> 8) as u8, *classes]).collect();
        Block { bytes: self.block.bytes.start..self.bytes(), classes, ..self.block.clone() }
    }

    #[cold]
    fn end_block(&mut self) {
        self.end_frame();
        self.blocks.push(self.summary());
        self.block = Block { bytes: self.bytes()..0, ..Block::default() };
        self.classes.fill(0);
    }
}

/// Returns the calls of a block, oldest first, up to the first damaged frame.
pub(crate) fn calls(block: &[u8]) -> impl Iterator<Item = (SeriesKey, Call<'_>)> {
    let mut reader = Reader(block);
    std::iter::from_fn(move || reader.frame()).flat_map(entries).filter_map(|entry| match entry {
        Entry::Call(key, call) => Some((key, call)),
        Entry::Label(_) | Entry::Scope(_) => None,
    })
}

fn entries(mut frame: Reader<'_>) -> impl Iterator<Item = Entry<'_>> {
    std::iter::from_fn(move || match frame.byte()? {
        LABEL => Label::decode(&mut frame).map(Entry::Label),
        SCOPE => Scope::decode(&mut frame).map(Entry::Scope),
        kind @ (CALL | CACHED_CALL) => decode_call(&mut frame, kind == CACHED_CALL),
        _ => None,
    })
}

#[inline]
fn decode_call<'b>(reader: &mut Reader<'b>, is_cached: bool) -> Option<Entry<'b>> {
    let time_us = u64::from_le_bytes(reader.array()?);
    let mut short = || reader.array().map(u16::from_le_bytes);
    let key = SeriesKey([short()?, short()?, short()?]);
    let status = short()?;
    let [method, request_id, reason] = reader.array::<3>()?.map(usize::from);
    let call = Call {
        time_us,
        status: (status != 0).then_some(status),
        is_cached,
        latency_us: reader.number()?,
        duration_us: reader.number()?,
        method: reader.take(method)?,
        request_id: reader.take(request_id)?,
        reason: reader.take(reason)?,
    };
    Some(Entry::Call(key, call))
}

const MAGIC: Magic = *b"GRCALLS";
const LABEL: u8 = 1;
const SCOPE: u8 = 2;
const CALL: u8 = 3;
const CACHED_CALL: u8 = 4;
/// The kind, the time, the labels, the status, and the lengths of the texts.
const CALL_HEAD_BYTES: usize = 20;
const BLOCK_CALLS: u64 = 1_024;
const LABELS_MAX: usize = 16_384;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{Example, examples, segment};

    fn read_back(file: &[u8]) -> Vec<Example> {
        let index = SegmentWriter::resume(file).unwrap().index();
        let blocks =
            index.blocks.iter().map(|block| &file[block.bytes.start as usize..block.bytes.end as usize]);
        let read = blocks.flat_map(calls);
        read.map(|(key, call)| Example::of(Series::of(&index.labels, key.0).unwrap(), &call)).collect()
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 16, ..seeded() })]

        #[test]
        fn calls_and_index_are_read_back(examples in examples(0..2_500), frame_calls in 1..1_500_usize) {
            let (file, index) = segment(&examples, frame_calls);
            prop_assert_eq!(read_back(&file), examples);
            prop_assert_eq!(&SegmentWriter::resume(&file).unwrap().index(), &index);
            prop_assert_eq!(Index::decode(&index.encode()), Ok(index));
        }

        #[test]
        fn torn_segment_keeps_its_whole_frames_and_can_be_continued(
            examples in examples(40..41),
            cut: prop::sample::Index,
            zeros in 0..100_usize,
        ) {
            let (mut file, _) = segment(&examples, 10);
            let cut = 8 + cut.index(file.len() - 8);
            let whole = [0, 10, 20, 30].into_iter().rfind(|count| segment(&examples[..*count], 10).0.len() <= cut).unwrap();
            file.truncate(cut);
            file.resize(cut + zeros, 0);
            let mut writer = SegmentWriter::resume(&file).unwrap();
            file.truncate(writer.bytes() as usize);
            examples[39].append_to(&mut writer);
            file.extend(writer.take_unwritten().0);
            prop_assert_eq!(read_back(&file), [&examples[..whole], &examples[39..]].concat());
        }

        #[test]
        fn frame_with_any_contents_causes_no_panic(contents in prop::collection::vec(0..6_u8, 1..200)) {
            let file = crate::codec::encode_file(MAGIC, |out| out.extend(contents));
            prop_assert_eq!(SegmentWriter::resume(&file).unwrap().index().bytes(), file.len() as u64);
        }
    }
}
