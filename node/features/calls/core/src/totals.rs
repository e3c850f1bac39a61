//! The totals of one tenant and day at one node: by consumer and operation, and by way.

use std::collections::BTreeSet;

use rustc_hash::FxHashMap;

use crate::codec::{FormatError, Magic, decode_file, encode_file, put_list, put_number, stable_hash};
use crate::label::{Label, Labels};
use crate::segment::calls;
use crate::tally::{Tally, add};
use crate::{Call, Index, Operation, Scope, Series};

#[derive(Debug, Default)]
pub struct DayTotals {
    pub scopes: BTreeSet<Scope>,
    /// The time of the last call that is counted. After a crash, later ones are counted from their segments.
    pub until_us: u64,
    /// The calls that are missing in the segments, and possibly in the rows.
    pub lost_calls: u64,
    /// Whether there were too many rows, so that some calls were counted without their operation or consumer.
    pub(crate) is_folded: bool,
    pub(crate) labels: Vec<Label>,
    pub(crate) rows: Vec<Row>,
    /// The number of calls for each label of a way.
    pub(crate) ways: Vec<(u32, u64)>,
    /// Built for the first new call, because queries do not need it.
    positions: Option<Positions>,
}

#[derive(Debug)]
pub(crate) struct Row {
    /// Those of the consumer and of the operation.
    pub(crate) labels: [u32; 2],
    pub(crate) tally: Tally,
}

/// Where the calls of a series are counted.
#[derive(Debug, Clone, Copy)]
pub struct TotalsKey {
    row: usize,
    way: usize,
}

#[derive(Debug, Default)]
struct Positions {
    labels: Labels,
    rows: FxHashMap<[u32; 2], usize>,
    ways: FxHashMap<u32, usize>,
}

impl DayTotals {
    /// Returns the key for the calls of a series. Beyond a limit of rows, new operations of a consumer are counted for their
    /// API as a whole; beyond twice that limit, in the row without any name.
    pub fn define(&mut self, series: &Series) -> TotalsKey {
        let mut positions = self.positions.take().unwrap_or_else(|| Positions::of(self));
        let [consumer, operation, way] = series.labels();
        let row = self.row(&mut positions, [consumer, operation], &series.operation.api);
        let way = self.way(&mut positions, &way);
        self.keep(positions);
        TotalsKey { row, way }
    }

    /// Adds the totals of a node whose region the tenant has left, unless they were added before.
    pub fn inherit(&mut self, node: &str, other: &Self) {
        let mut positions = self.positions.take().unwrap_or_else(|| Positions::of(self));
        // A label without rows is saved in one write with the counts, and every release keeps it.
        let receipt = Label::Consumer(format!("from {node} {:016x}", stable_hash(&other.encode())));
        if positions.labels.find(&receipt).is_none() {
            positions.labels.push(receipt);
            for Row { labels, tally } in &other.rows {
                let [consumer, operation] = labels.map(|label| &other.labels[label as usize]);
                if let Label::Operation(Operation { api, .. }) = operation {
                    let row = self.row(&mut positions, [consumer.clone(), operation.clone()], api);
                    self.rows[row].tally.add(tally);
                }
            }
            for (label, calls) in &other.ways {
                let way = self.way(&mut positions, &other.labels[*label as usize]);
                add(&mut self.ways[way].1, *calls);
            }
            for scope in &other.scopes {
                self.scopes.insert(scope.clone().beside(&self.scopes));
            }
            add(&mut self.lost_calls, other.lost_calls);
            self.is_folded |= other.is_folded;
        }
        self.keep(positions);
    }

    fn row(&mut self, positions: &mut Positions, mut labels: [Label; 2], api: &str) -> usize {
        let api = Operation { api: api.to_owned(), name: String::new() };
        for (rows_max, coarser) in [
            (ROWS_MAX, [labels[0].clone(), Label::Operation(api)]),
            (2 * ROWS_MAX, [Label::Consumer(String::new()), Label::Operation(Operation::default())]),
        ] {
            if self.rows.len() >= rows_max && !positions.has_row(&labels) {
                self.is_folded |= labels != coarser;
                labels = coarser;
            }
        }
        let labels = labels.map(|label| positions.labels.number(&label));
        *positions.rows.entry(labels).or_insert_with(|| {
            self.rows.push(Row { labels, tally: Tally::default() });
            self.rows.len() - 1
        })
    }

    fn way(&mut self, positions: &mut Positions, way: &Label) -> usize {
        let way = positions.labels.number(way);
        *positions.ways.entry(way).or_insert_with(|| {
            self.ways.push((way, 0));
            self.ways.len() - 1
        })
    }

    fn keep(&mut self, positions: Positions) {
        self.labels.extend_from_slice(&positions.labels.all()[self.labels.len()..]);
        self.positions = Some(positions);
    }

    #[inline]
    pub fn count(&mut self, key: TotalsKey, call: &Call<'_>) {
        self.rows[key.row].tally.count(call.status, call.latency_us);
        add(&mut self.ways[key.way].1, 1);
        self.until_us = call.time_us;
    }

    /// Counts those calls of a segment that are not counted yet.
    pub fn catch_up(&mut self, index: &Index, segment: &[u8]) {
        self.scopes.extend(index.scopes.iter().cloned());
        let mut keys = FxHashMap::default();
        let blocks = index.blocks.iter();
        let blocks =
            blocks.filter_map(|block| segment.get(block.bytes.start as usize..block.bytes.end as usize));
        for (series, call) in blocks.flat_map(calls) {
            if call.time_us <= self.until_us {
                continue;
            }
            let define = || Series::of(&index.labels, series.0).map(|series| self.define(&series));
            if let Some(key) = *keys.entry(series).or_insert_with(define) {
                self.count(key, &call);
            }
        }
    }

    /// Returns the number of rows, which the cost of a query depends on.
    pub fn row_count(&self) -> usize {
        self.rows.len()
    }

    pub fn encode(&self) -> Vec<u8> {
        encode_file(MAGIC, |out| {
            put_list(self.scopes.iter(), out, Scope::encode);
            for number in [self.until_us, self.lost_calls, self.is_folded.into()] {
                put_number(number, out);
            }
            put_list(self.labels.iter(), out, Label::encode);
            put_list(self.rows.iter(), out, |row, out| {
                put_number(row.labels[0].into(), out);
                put_number(row.labels[1].into(), out);
                row.tally.encode(out);
            });
            put_list(self.ways.iter(), out, |&(way, calls), out| {
                put_number(way.into(), out);
                put_number(calls, out);
            });
        })
    }

    pub fn decode(file: &[u8]) -> Result<Self, FormatError> {
        decode_file(MAGIC, file, |reader| {
            let totals = Self {
                scopes: reader.list(Scope::decode)?.into_iter().collect(),
                until_us: reader.number()?,
                lost_calls: reader.number()?,
                is_folded: reader.number()? != 0,
                labels: reader.list(Label::decode)?,
                rows: reader.list(|reader| {
                    Some(Row { labels: [reader.narrow()?, reader.narrow()?], tally: Tally::decode(reader)? })
                })?,
                ways: reader.list(|reader| Some((reader.narrow()?, reader.number()?)))?,
                positions: None,
            };
            totals.has_all_labels().then_some(totals)
        })
    }

    fn has_all_labels(&self) -> bool {
        let used = self.rows.iter().flat_map(|row| row.labels).chain(self.ways.iter().map(|(way, _)| *way));
        used.max().is_none_or(|highest| (highest as usize) < self.labels.len())
    }
}

impl Positions {
    fn of(totals: &DayTotals) -> Self {
        let mut labels = Labels::default();
        for label in &totals.labels {
            labels.push(label.clone());
        }
        let rows = totals.rows.iter().map(|row| row.labels).zip(0..).collect();
        Self { labels, rows, ways: totals.ways.iter().map(|(way, _)| *way).zip(0..).collect() }
    }

    fn has_row(&self, labels: &[Label; 2]) -> bool {
        match labels.each_ref().map(|label| self.labels.find(label)) {
            [Some(consumer), Some(operation)] => self.rows.contains_key(&[consumer, operation]),
            _ => false,
        }
    }
}

const MAGIC: Magic = *b"GRTOTAL";
const ROWS_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use graticule_node_base::testing::seeded;
    use proptest::prelude::*;

    use super::*;
    use crate::testing::{Example, examples, segment, totals};

    #[test]
    fn rows_are_limited_and_still_count_every_call() {
        let consumers = 2 * ROWS_MAX as u64 + 50;
        let call = |number: u64| Example::new(number + 1, &format!("c{}", number % consumers), "get", 200);
        let totals = totals(&(0..=consumers).map(call).collect::<Vec<_>>());
        let row = |position: usize| {
            let Row { labels, tally } = &totals.rows[position];
            match labels.map(|label| &totals.labels[label as usize]) {
                [Label::Consumer(consumer), Label::Operation(Operation { api, name })] => {
                    (format!("{consumer}/{api}/{name}"), tally.requests())
                }
                labels => panic!("{labels:?}"),
            }
        };
        assert_eq!((totals.rows.len(), totals.is_folded), (2 * ROWS_MAX + 1, true));
        assert_eq!(row(0), ("c0/shop/get".to_owned(), 2));
        assert_eq!(row(ROWS_MAX), (format!("c{ROWS_MAX}/shop/"), 1));
        assert_eq!(row(2 * ROWS_MAX), ("//".to_owned(), 50));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 16, ..seeded() })]

        #[test]
        fn saved_totals_catch_up_with_their_segment(examples in examples(1..2_500), saved: prop::sample::Index) {
            let (file, index) = segment(&examples, 100);
            let saved = totals(&examples[..saved.index(examples.len())]).encode();
            let mut recovered = DayTotals::decode(&saved).unwrap();
            recovered.catch_up(&index, &file);
            recovered.catch_up(&index, &file);
            prop_assert_eq!(std::mem::take(&mut recovered.scopes), index.scopes);
            prop_assert_eq!(recovered.encode(), totals(&examples).encode());
        }
    }
}
