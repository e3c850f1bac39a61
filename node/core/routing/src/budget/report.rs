//! The message in which a node tells another about its buckets. It is CBOR, in which later releases can add fields.

use minicbor::{Decode, Encode};

/// What a node has spent, has in flight, or knows to be missing from buckets.
#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub struct Report {
    /// When the first of the tokens were taken, in microseconds on the sender's clock.
    #[n(0)]
    pub(super) since: u64,
    /// Whether earlier reports may be lost, so that the recipient should ask for the sender's levels.
    #[n(1)]
    pub follows_gap: bool,
    #[n(2)]
    pub(super) budgets: Vec<BudgetReport>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Encode, Decode)]
pub(super) struct BudgetReport {
    #[n(0)]
    pub(super) key: String,
    /// The version of the buckets. A node with another one ignores them.
    #[n(1)]
    pub(super) version: u64,
    #[n(2)]
    pub(super) spent: Vec<Spent>,
    /// Without `spent`, they answer a request for levels.
    #[n(3)]
    pub(super) levels: Vec<Level>,
    /// The number of requests in flight, which holds until the next one, or until the sender's stream ends.
    #[n(4)]
    pub(super) in_flight: Option<u32>,
    /// Whether the recipient should answer with its levels of the buckets in `spent`. The sender's region may not hear of
    /// these clients otherwise.
    #[n(5)]
    pub(super) asks_for_levels: Option<bool>,
}

/// What requests have done to a bucket since the last report.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Spent {
    #[n(0)]
    pub(super) client: u64,
    #[n(1)]
    pub(super) tokens: i64,
    #[n(2)]
    pub(super) refused: u32,
    #[n(3)]
    pub(super) is_contended: bool,
}

/// A bucket that is not full.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub(super) struct Level {
    #[n(0)]
    pub(super) client: u64,
    #[n(1)]
    pub(super) full_in_micros: u64,
}

/// The error for bytes that are no report.
pub type ReportError = minicbor::decode::Error;

impl Report {
    /// The maximum number of buckets and counts in a report. A node handles that many in about a millisecond.
    pub(super) const ENTRIES_MAX: usize = 2_048;
    /// The maximum size of an encoded report.
    pub const BYTES_MAX: usize = Self::ENTRIES_MAX * 256;

    pub fn encode(&self) -> Vec<u8> {
        // Writing to memory cannot fail.
        minicbor::to_vec(self).unwrap_or_default()
    }

    pub fn decode(bytes: &[u8]) -> Result<Self, ReportError> {
        let report: Self = minicbor::decode(bytes)?;
        if report.budgets.iter().map(BudgetReport::entries).sum::<usize>() > Self::ENTRIES_MAX {
            return Err(ReportError::message("too many buckets in one report"));
        }
        Ok(report)
    }

    /// Distributes `budgets`, none of which has more than [`Self::ENTRIES_MAX`] entries, over as few reports as possible.
    pub(super) fn split(since: u64, budgets: impl IntoIterator<Item = BudgetReport>) -> Vec<Self> {
        let mut reports: Vec<Self> = Vec::new();
        let mut room = 0;
        for budget in budgets {
            let entries = budget.entries();
            match reports.last_mut() {
                Some(last) if entries <= room => last.budgets.push(budget),
                _ => {
                    reports.push(Self { since, follows_gap: false, budgets: vec![budget] });
                    room = Self::ENTRIES_MAX;
                }
            }
            room = room.saturating_sub(entries);
        }
        reports
    }
}

impl BudgetReport {
    fn entries(&self) -> usize {
        self.spent.len().max(self.levels.len()).max(1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::BudgetKey;

    #[test]
    fn report_keeps_its_wire_form() {
        let budget = BudgetReport {
            key: "a/b".to_owned(),
            version: 2,
            spent: vec![Spent { client: 3, tokens: -1, refused: 4, is_contended: true }],
            levels: vec![Level { client: 5, full_in_micros: 6 }],
            in_flight: Some(7),
            asks_for_levels: None,
        };
        let report = Report { since: 1, follows_gap: false, budgets: vec![budget] };
        let sent = b"\x83\x01\xf4\x81\x85\x63a/b\x02\x81\x84\x03\x20\x04\xf5\x81\x82\x05\x06\x07";
        assert_eq!(report.encode(), sent);
        assert_eq!(Report::decode(sent).unwrap(), report);
    }

    #[test]
    fn largest_report_fits_the_limit() {
        let budget = BudgetReport {
            key: "k".repeat(BudgetKey::BYTES_MAX),
            version: u64::MAX,
            spent: vec![Spent { client: u64::MAX, tokens: i64::MIN, refused: u32::MAX, is_contended: true }],
            levels: vec![Level { client: u64::MAX, full_in_micros: u64::MAX }],
            in_flight: Some(u32::MAX),
            asks_for_levels: Some(true),
        };
        let reports = Report::split(u64::MAX, vec![budget; Report::ENTRIES_MAX + 1]);
        assert_eq!(reports.iter().map(|it| it.budgets.len()).collect::<Vec<_>>(), [Report::ENTRIES_MAX, 1]);
        assert!(reports[0].encode().len() <= Report::BYTES_MAX);
        let budgets = reports.into_iter().flat_map(|report| report.budgets).collect();
        assert!(Report::decode(&Report { budgets, ..Report::default() }.encode()).is_err());
    }
}
