//! Judges rows by the rules that the fleet had published, and that their node did not have yet.

use std::collections::BTreeMap;
use std::ops::Range;

use super::authenticity::{AuthenticChain, AuthenticRecord};
use super::timeline::{FirstUse, Timeline};
use crate::activity::{Row, RowKind};
use crate::event::{Clients, Event, KeyChange};
use crate::rules::{Budget, Judgement, Rules};
use crate::stamp::{Interval, deadline_ms, millis};

/// Events that newer rules do not permit, or may not permit, after their grace period.
#[derive(Clone, Copy)]
pub(super) struct Lateness {
    pub(super) judgement: Judgement,
    pub(super) published_ms: u64,
    pub(super) time: Interval,
    /// Includes the earlier events of the same rows.
    pub(super) count_max: u64,
}

/// A row with the time of its events.
pub(super) struct Occurrence<'a> {
    pub(super) authentic: &'a AuthenticRecord<'a>,
    pub(super) row: &'a Row,
    rules: &'a Rules,
    /// The index of its chain.
    chain: usize,
    /// For a key, the time after its grace period, which can be empty.
    time: Interval,
    /// Whether it is a key that was deleted within its grace period.
    is_brief: bool,
}

pub(super) struct Judge<'a, 't> {
    timeline: &'t Timeline<'a>,
    budget: &'t mut Budget,
    /// By the newer rules and the region.
    judgements: BTreeMap<(&'a Rules, &'a str, RowKind), Judgement>,
}

/// Returns the rows of the chain with this index. A key lasts until the next row about it, or until recording is interrupted.
pub(super) fn occurrences<'a>(index: usize, chain: &'a AuthenticChain<'a>) -> Vec<Occurrence<'a>> {
    let mut occurrences = Vec::new();
    for stretch in
        chain.records.chunk_by(|one, next| one.record.is_continued_by(next.record) && !next.record.lossy)
    {
        let Some(last) = stretch.iter().rfind(|own| own.contents.is_some()) else { continue };
        let mut next_rows = BTreeMap::new();
        for authentic in stretch.iter().rev() {
            let mut rows = authentic.rows().to_vec();
            rows.sort_by_key(|(row, _)| {
                let is_deletion = matches!(&row.event, Event::Key(key) if key.change == KeyChange::Deleted);
                (row.time.map(|time| time.last_ms), is_deletion)
            });
            for (row, rules) in rows.into_iter().rev() {
                let mut time = row.time.unwrap_or_else(|| authentic.record.interval());
                let mut is_brief = false;
                if let Event::Key(key) = &row.event
                    && row.time.is_some()
                {
                    let next = next_rows.insert((&key.host, key.shared), (time.last_ms, key.change));
                    let (last_ms, change) = next.unwrap_or((millis(last.record.end), KeyChange::Held));
                    // A node that was down during a change needs time to learn of it, and to delete the key.
                    time = Interval { first_ms: deadline_ms(time.first_ms), last_ms };
                    is_brief = change == KeyChange::Deleted && last_ms < time.first_ms;
                }
                occurrences.push(Occurrence { authentic, row, rules, chain: index, time, is_brief });
            }
        }
    }
    occurrences
}

impl<'a, 't> Judge<'a, 't> {
    pub(super) fn new(timeline: &'t Timeline<'a>, budget: &'t mut Budget) -> Self {
        Self { timeline, budget, judgements: BTreeMap::new() }
    }

    /// Returns `None` if all rules that were binding at the time permit the row.
    pub(super) fn lateness(&mut self, occurrence: &Occurrence<'a>) -> Option<Lateness> {
        let timeline = self.timeline;
        if !self.budget.spend(timeline.series.len() as u64) {
            return None;
        }
        let revision = occurrence.row.revision();
        let mut found = Vec::new();
        for series in timeline.series.iter().filter(|series| series[0].rules != occurrence.rules) {
            let (others, ahead) =
                series.split_at(series.partition_point(|one| !one.revision.is_ahead_of(&revision)));
            found.extend(ahead.first().and_then(|newer| self.against(occurrence, newer)));
            // A file was changed without a new version, or versions went back, so only times suggest which rules are newer.
            let since_reset = timeline
                .reset_ms
                .and_then(|reset_ms| others.get(others.partition_point(|one| one.time_ms < reset_ms)));
            if let Some(twin) = others.last().filter(|last| last.revision == revision).or(since_reset)
                && occurrence.row.time.is_some()
                && timeline.published_ms(&revision, occurrence.rules) < Some(twin.time_ms)
                && let Some(lateness) = self.against(occurrence, twin)
            {
                found.push(Lateness { judgement: Judgement::Undecided, ..lateness });
            }
        }
        found.into_iter().rev().max_by_key(|lateness| lateness.judgement)
    }

    /// Returns whether the row is a key that earlier rules permitted, and that the node deleted soon after it had found it.
    pub(super) fn is_leftover(&mut self, occurrence: &Occurrence<'a>) -> bool {
        let timeline = self.timeline;
        occurrence.is_brief
            && self.budget.spend(timeline.series.len() as u64 * LOOKUP_STEPS)
            && timeline.series.iter().map(|series| &series[0]).any(|earlier| {
                earlier.rules != occurrence.rules
                    && occurrence.row.revision().supersedes(&earlier.revision)
                    && self.judgement(occurrence, earlier.rules) == Judgement::Permitted
            })
    }

    fn against(&mut self, occurrence: &Occurrence<'a>, newer: &FirstUse<'a>) -> Option<Lateness> {
        let from_ms = deadline_ms(newer.time_ms);
        if occurrence.time.last_ms < from_ms.max(occurrence.time.first_ms) {
            return None;
        }
        let by_rules = self.judgement(occurrence, newer.rules);
        if by_rules == Judgement::Permitted {
            return None;
        }
        let mut until_ms = self.lifted_ms(occurrence, newer, by_rules);
        if occurrence.row.event == Event::Continued {
            // A node that has the newer rules ends the connections that they forbid.
            let applied_ms = self.timeline.applied_ms(occurrence.chain, newer, self.budget);
            until_ms = until_ms.min(applied_ms.unwrap_or(u64::MAX));
        }
        let mut judgement = by_rules.min(occurrence.judge_time(&(from_ms..until_ms)));
        let Interval { first_ms, last_ms } = occurrence.time;
        if judgement == Judgement::Forbidden
            && self.timeline.is_renumbered(occurrence.chain, newer, deadline_ms(first_ms), self.budget)
        {
            judgement = Judgement::Undecided;
        }
        (judgement > Judgement::Permitted).then_some(Lateness {
            judgement,
            published_ms: newer.time_ms,
            time: Interval { first_ms: first_ms.max(from_ms), last_ms: last_ms.min(until_ms) },
            count_max: occurrence.row.count,
        })
    }

    /// Returns when `newer` was replaced by rules that judge the row more mildly.
    fn lifted_ms(&mut self, occurrence: &Occurrence<'a>, newer: &FirstUse<'a>, judgement: Judgement) -> u64 {
        let timeline = self.timeline;
        for series in &timeline.series {
            if !self.budget.spend(LOOKUP_STEPS) {
                break;
            }
            let not_behind =
                &series[series.partition_point(|one| newer.revision.is_ahead_of(&one.revision))..];
            let (earlier, later) =
                not_behind.split_at(not_behind.partition_point(|one| one.time_ms < newer.time_ms));
            // A node that catches up can show a revision after its successor, but so can a fleet that numbers anew.
            let earlier = earlier.last().filter(|one| {
                one.revision.is_ahead_of(&newer.revision)
                    && timeline
                        .reset_ms
                        .is_none_or(|reset_ms| !(one.time_ms..=newer.time_ms).contains(&reset_ms))
                    && !timeline.is_renumbered(occurrence.chain, one, newer.time_ms, self.budget)
            });
            if let Some(successor) = earlier.or(later.first())
                && self.judgement(occurrence, successor.rules) < judgement
            {
                // Version 1 dates a revision by the end of a record, and it may have been published at its start.
                let margin_ms = if successor.revision.documents.is_some() { 0 } else { RECORD_MS };
                return successor.time_ms.saturating_sub(margin_ms);
            }
        }
        u64::MAX
    }

    fn judgement(&mut self, occurrence: &Occurrence<'a>, newer: &'a Rules) -> Judgement {
        let Occurrence { authentic, row, rules, .. } = *occurrence;
        let (kind, here) = (row.kind(), authentic.region.as_str());
        let rule = kind.rule;
        let is_open = row.event == Event::Continued && rule.clients != Clients::Any;
        let event = match &row.event {
            Event::Continued if is_open => &Event::Served,
            // An answer is no violation, but it shows that a request was read and not refused.
            Event::Answered => &Event::Relayed,
            event => event,
        };
        *self.judgements.entry((newer, here, kind)).or_insert_with(|| {
            if newer == rules || !self.budget.spend_on_comparison(newer, rules, rule, event) {
                return Judgement::Permitted;
            }
            if !is_open {
                return newer.judge(rules, rule, event, here);
            }
            // The row does not say whether the node serves the connection or relays it.
            let event = if rules.permit(rule, event, here) { event } else { &Event::Relayed };
            newer.judge(rules, rule, event, here).min(Judgement::Undecided)
        })
    }
}

impl Occurrence<'_> {
    /// Judges the row if its events are forbidden in this time.
    fn judge_time(&self, forbidden_ms: &Range<u64>) -> Judgement {
        let Interval { first_ms, last_ms } = self.time;
        let lead_ms = millis(self.authentic.dating.lead_s);
        let is_within = |time_ms: u64| {
            time_ms.saturating_sub(lead_ms) >= forbidden_ms.start && time_ms < forbidden_ms.end
        };
        if self.row.time.is_none() {
            // In version 1, every orderly change would be undecided.
            return if is_within(first_ms) && is_within(last_ms) {
                Judgement::Forbidden
            } else {
                Judgement::Permitted
            };
        }
        if forbidden_ms.is_empty() || first_ms.saturating_sub(lead_ms) >= forbidden_ms.end {
            return Judgement::Permitted;
        }
        let is_lasting = matches!(self.row.event, Event::Key(_)) && lead_ms == 0;
        if is_lasting || is_within(first_ms) || is_within(last_ms) {
            Judgement::Forbidden
        } else {
            Judgement::Undecided
        }
    }
}

impl Lateness {
    /// Returns the graver one, or the sum of two that are equally grave.
    pub(super) fn join(self, other: Self) -> Self {
        if self.judgement != other.judgement {
            return std::cmp::max_by_key(self, other, |lateness| lateness.judgement);
        }
        Self {
            judgement: self.judgement,
            published_ms: self.published_ms.min(other.published_ms),
            time: self.time.hull(other.time),
            count_max: self.count_max.saturating_add(other.count_max),
        }
    }
}

const LOOKUP_STEPS: u64 = 32;
/// The usual length of a record.
const RECORD_MS: u64 = 3_600_000;
