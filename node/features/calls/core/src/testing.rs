//! Calls and segments for the tests of this crate.

use std::ops::Range;

use proptest::prelude::*;

use crate::{Call, DayTotals, Index, Operation, Place, Scope, SegmentWriter, Series, Way};

/// A call that owns its texts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Example {
    pub(crate) series: Series,
    pub(crate) time_us: u64,
    pub(crate) status: Option<u16>,
    pub(crate) latency_us: u64,
    pub(crate) request_id: String,
}

impl Example {
    pub(crate) fn new(time_us: u64, consumer: &str, operation: &str, status: u16) -> Self {
        let place = |region: &str| Place { region: region.to_owned(), country: region.to_uppercase() };
        let series = Series {
            consumer: consumer.to_owned(),
            operation: Operation { api: "shop".to_owned(), name: operation.to_owned() },
            way: Way { receiving: place("us"), serving: place("de") },
        };
        let status = (status != 0).then_some(status);
        Self { series, time_us, status, latency_us: time_us % 100_000, request_id: format!("id-{time_us}") }
    }

    pub(crate) fn of(series: Series, call: &Call<'_>) -> Self {
        let Call { time_us, status, latency_us, .. } = *call;
        let request_id = String::from_utf8(call.request_id.to_vec()).unwrap();
        Self { series, time_us, status, latency_us, request_id }
    }

    pub(crate) fn call(&self) -> Call<'_> {
        let Self { time_us, status, latency_us, .. } = *self;
        let request_id = self.request_id.as_bytes();
        Call { time_us, status, latency_us, method: b"GET", request_id, ..Call::default() }
    }

    pub(crate) fn append_to(&self, writer: &mut SegmentWriter) {
        let key = writer.define(&self.series, &Scope::default());
        writer.append(key, &self.call());
    }
}

/// Generates calls at the times 1, 2 and so on, of which some have a rare consumer or status.
pub(crate) fn examples(count: Range<usize>) -> impl Strategy<Value = Vec<Example>> {
    let consumer = prop_oneof![300 => Just("a"), 300 => Just(""), 1 => Just("rare")];
    let status = prop_oneof![300 => Just(200_u16), 30 => Just(404), 3 => Just(0), 1 => Just(503)];
    let operation = prop_oneof![Just("list"), Just("get")];
    prop::collection::vec((consumer, operation, status), count).prop_map(|calls| {
        let numbered = calls.into_iter().zip(1..);
        numbered
            .map(|((consumer, operation, status), time_us)| {
                Example::new(time_us, consumer, operation, status)
            })
            .collect()
    })
}

/// Returns a segment that was written in frames of `frame_calls`, and its index.
pub(crate) fn segment(examples: &[Example], frame_calls: usize) -> (Vec<u8>, Index) {
    let mut writer = SegmentWriter::new();
    let mut file = writer.take_unwritten().0;
    for frame in examples.chunks(frame_calls) {
        for example in frame {
            example.append_to(&mut writer);
        }
        file.extend(writer.take_unwritten().0);
    }
    (file, writer.index())
}

pub(crate) fn totals(examples: &[Example]) -> DayTotals {
    let mut totals = DayTotals::default();
    for example in examples {
        let key = totals.define(&example.series);
        totals.count(key, &example.call());
    }
    totals
}
