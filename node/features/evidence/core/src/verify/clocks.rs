//! Finds out from a chain how far the times of its records can be believed.

use crate::record::{Ending, Record};

/// What is known about the clock by which a record was dated.
#[derive(Debug, Clone, Copy)]
pub(super) struct Dating {
    /// The earliest time to which the chain was set back later. The record's events occurred before it.
    pub(super) ceiling_s: u64,
    /// How much earlier than stated its events may have occurred.
    pub(super) lead_s: u64,
    /// Whether they may have occurred later than stated. That is a gap, too.
    pub(super) may_lag: bool,
}

impl Dating {
    pub(super) const RIGHT: Self = Self { ceiling_s: u64::MAX, lead_s: 0, may_lag: false };
}

/// Dates the records of a chain, for a period that ends at `to_s`.
pub(super) fn date<'a>(records: impl DoubleEndedIterator<Item = (&'a Record, &'a mut Dating)>, to_s: u64) {
    let mut ceiling_s = u64::MAX;
    let mut step_s = 0;
    let mut undone_epoch = None;
    let mut next: Option<&Record> = None;
    for (record, dating) in records.rev() {
        match next {
            Some(next) if next.epoch() > record.epoch() => {
                ceiling_s = ceiling_s.min(next.start);
                step_s = record.end.saturating_sub(ceiling_s);
            }
            // The clock has been wrong since the last start or jump at most.
            Some(next) if !record.is_continued_by(next) && record.end <= ceiling_s => step_s = 0,
            _ => {}
        }
        let mut may_lag = record.lead_s() > 0;
        if let Some(next) = next
            && record.end < to_s.min(next.start)
            && next.start < ceiling_s
        {
            may_lag |= record.ending == Ending::Continued;
            if record.is_undone_by(next) {
                undone_epoch = Some(record.epoch());
            }
        }
        may_lag |= undone_epoch == Some(record.epoch());
        *dating = Dating { ceiling_s, lead_s: step_s.max(record.lead_s()), may_lag };
        next = Some(record);
    }
}
