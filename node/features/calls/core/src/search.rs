//! Searches the segments of one node from the newest to the oldest, at a bounded cost.

use std::ops::{Range, RangeInclusive};

use graticule_node_api::tenants::LoggedCall;
use graticule_node_base::utc::rfc_3339;
use serde::{Deserialize, Serialize};

use crate::index::{Block, class_bit};
use crate::label::{Label, present};
use crate::remark::Remark;
use crate::segment::calls;
use crate::{Call, Filter, Index, Series, SeriesKey};

/// What one node is asked for.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Search {
    pub filter: Filter,
    /// The first digit of the status.
    pub status_class: Option<u8>,
    pub request_id: Option<String>,
    /// Only calls before this time, in microseconds since 1970.
    pub before_us: u64,
    /// The size of the page, up to [`Search::LIMIT_MAX`].
    pub limit: usize,
}

/// The calls that one node has found, newest first.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Found {
    pub calls: Vec<LoggedCall>,
    /// Set if calls before this time were not searched.
    pub horizon_us: Option<u64>,
    pub lost_calls: u64,
}

/// A search in progress.
#[derive(Debug)]
pub struct Searcher<'s> {
    search: &'s Search,
    /// Older calls have expired.
    oldest_us: u64,
    /// How much more may be read.
    budget_bytes: u64,
    /// Everything from this time on has been searched.
    searched_us: u64,
    found: Found,
}

impl Search {
    pub const LIMIT_MAX: usize = 1_000;

    fn classes(&self) -> u8 {
        self.status_class.map_or(u8::MAX, |class| class_bit(Some(100 * u16::from(class))))
    }

    fn may_match(&self, block: &Block, labels: &[Label], selection: &[bool]) -> bool {
        let classes_of = |is_consumer: bool| {
            let is_wanted = |label: usize| {
                selection.get(label) == Some(&true)
                    && matches!(labels[label], Label::Consumer(_)) == is_consumer
            };
            block.classes().filter(|(label, _)| is_wanted(*label)).fold(0, |all, (_, classes)| all | classes)
        };
        self.request_id.as_ref().is_none_or(|id| block.request_ids.may_contain(id.as_bytes()))
            && classes_of(true) & classes_of(false) & self.classes() != 0
    }

    fn matches(&self, key: SeriesKey, call: &Call<'_>, labels: &[Label], selection: &[bool]) -> bool {
        let is_anonymous =
            || matches!(labels.get(usize::from(key.0[0])), Some(Label::Consumer(name)) if name.is_empty());
        key.0.iter().all(|label| selection.get(usize::from(*label)) == Some(&true))
            && class_bit(call.status) & self.classes() != 0
            && self.request_id.as_ref().is_none_or(|id| id.as_bytes() == call.request_id)
            && (!is_anonymous()
                || self.filter.selects_anonymous(Remark::read(&String::from_utf8_lossy(call.reason)).key))
    }
}

impl<'s> Searcher<'s> {
    /// Begins a search that ends early once it has read `budget_bytes`.
    pub fn new(search: &'s Search, oldest_us: u64, budget_bytes: u64) -> Self {
        Self { search, oldest_us, budget_bytes, searched_us: search.before_us, found: Found::default() }
    }

    /// Returns whether to read the next segment or block, whose calls have these times.
    pub fn enters(&mut self, times_us: &RangeInclusive<u64>) -> bool {
        if self.found.horizon_us.is_some()
            || *times_us.start() >= self.search.before_us
            || *times_us.end() < self.oldest_us
        {
            return false;
        }
        // Every page gets further than the one before.
        if self.budget_bytes == 0 && self.searched_us < self.search.before_us {
            self.found.horizon_us = Some(self.searched_us);
        }
        self.found.horizon_us.is_none()
    }

    /// Counts bytes that were read other than by [`scan`](Self::scan), or their equivalent.
    pub fn charge(&mut self, bytes: u64) {
        self.budget_bytes = self.budget_bytes.saturating_sub(bytes);
    }

    /// Searches the next segment. `read` returns a range of its bytes.
    pub fn scan<E>(
        &mut self,
        index: &Index,
        mut read: impl FnMut(Range<u64>) -> Result<Vec<u8>, E>,
    ) -> Result<(), E> {
        let selection = self.search.filter.selection(&index.labels);
        for block in index.blocks.iter().rev() {
            if !self.enters(&(block.first_us..=block.last_us)) {
                continue;
            }
            if self.search.may_match(block, &index.labels, &selection) {
                let bytes = read(block.bytes.clone())?;
                self.charge(bytes.len() as u64);
                self.scan_block(block, &bytes, &index.labels, &selection);
            }
            self.searched_us = block.first_us;
        }
        Ok(())
    }

    pub fn finish(self) -> Found {
        self.found
    }

    fn scan_block(&mut self, block: &Block, bytes: &[u8], labels: &[Label], selection: &[bool]) {
        let times_us = self.oldest_us..self.search.before_us;
        let mut damaged = block.calls;
        let mut matches = Vec::new();
        for (key, call) in calls(bytes) {
            damaged = damaged.saturating_sub(1);
            if self.search.matches(key, &call, labels, selection) && times_us.contains(&call.time_us) {
                matches.push((key, call));
            }
        }
        self.found.lost_calls = self.found.lost_calls.saturating_add(damaged);
        for (key, call) in matches.into_iter().rev() {
            self.found.calls.extend(Series::of(labels, key.0).map(|series| logged(series, &call)));
            // One call more than the page has shows that there is another page.
            if self.found.calls.len() > self.search.limit.min(Search::LIMIT_MAX) {
                self.found.horizon_us = Some(call.time_us);
                break;
            }
        }
    }
}

fn logged(series: Series, call: &Call<'_>) -> LoggedCall {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let second = rfc_3339(call.time_us / 1_000_000);
    let remark = text(call.reason);
    let Remark { reason, key, detail } = Remark::read(&remark);
    LoggedCall {
        time: format!("{}.{:06}Z", second.trim_end_matches('Z'), call.time_us % 1_000_000),
        time_us: call.time_us,
        consumer: present(series.consumer),
        key: present(key.to_owned()),
        api: present(series.operation.api),
        operation: present(series.operation.name),
        method: text(call.method),
        status: call.status,
        reason: present(reason.to_owned()),
        detail: present(detail.to_owned()),
        duration_us: call.duration_us,
        cached: call.is_cached,
        request_id: text(call.request_id),
        receiving: series.way.receiving.for_api(),
        serving: series.way.serving.for_api(),
    }
}

#[cfg(test)]
mod tests;
