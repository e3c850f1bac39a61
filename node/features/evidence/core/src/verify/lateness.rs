//! Finds the events that a node handled under outdated rules, after newer rules that forbid them had become binding.
//!
//! Rules become binding when the grace period after their publication ends, whether or not the node has received them.

use std::collections::BTreeMap;
use std::ops::Range;

use graticule_node_base::StepLimit;

use super::authenticity::{AuthenticChain, AuthenticRecord};
use super::contacts::{ChainTime, Contacts};
use super::timeline::{FirstUse, Timeline};
use crate::activity::{Row, RowKind};
use crate::event::{Clients, Event, KeyChange, Rule};
use crate::rules::{Judgement, Rules};
use crate::stamp::{Interval, deadline_ms, millis};

/// Events that newer rules do not permit, or may not permit, after their grace period.
#[derive(Clone, Copy)]
pub(super) struct Lateness {
    pub(super) judgement: Judgement,
    pub(super) published_ms: u64,
    pub(super) time: Interval,
    /// The events that were certainly late. A row has only the times of its first and its last.
    pub(super) count_min: u64,
    /// Includes the other events of the same rows.
    pub(super) count_max: u64,
}

/// A row with the time of its events.
#[derive(Clone, Copy)]
pub(super) struct Occurrence<'a> {
    pub(super) authentic: &'a AuthenticRecord<'a>,
    pub(super) row: &'a Row,
    /// What the row is judged as, which is usually its own event.
    event: &'a Event,
    rules: &'a Rules,
    /// The index of its chain.
    pub(super) chain: usize,
    /// For a key, the time after its grace period, which can be empty.
    time: Interval,
    /// Whether it is a key that was deleted within its grace period.
    is_brief: bool,
}

/// Compares the rows of records with the rules that were published later than their own, and caches the results.
pub(super) struct Judge<'a, 't> {
    timeline: &'t Timeline<'a>,
    contacts: &'t Contacts,
    steps: &'t StepLimit,
    /// By the newer rules and the region.
    judgements: BTreeMap<(&'a Rules, &'a str, RowKind), Judgement>,
    /// For each chain, until when its events certainly occurred before a publication became binding.
    confirmed_ms: BTreeMap<&'t FirstUse<'a>, Vec<u64>>,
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
                let event = &row.event;
                occurrences.push(Occurrence { authentic, row, event, rules, chain: index, time, is_brief });
            }
        }
    }
    occurrences
}

impl<'a, 't> Judge<'a, 't> {
    pub(super) fn new(timeline: &'t Timeline<'a>, contacts: &'t Contacts, steps: &'t StepLimit) -> Self {
        Self { timeline, contacts, steps, judgements: BTreeMap::new(), confirmed_ms: BTreeMap::new() }
    }

    /// Returns `None` if all rules that were binding at the time permit the row.
    pub(super) fn lateness(&mut self, occurrence: &Occurrence<'a>) -> Option<Lateness> {
        let found = self.successors(occurrence).into_iter().filter_map(|(newer, worst)| {
            let lateness = self.against(occurrence, newer)?;
            Some(Lateness { judgement: lateness.judgement.min(worst), ..lateness })
        });
        found.rev().max_by_key(|lateness| lateness.judgement)
    }

    /// Returns whether a row that is not late may be so after all, because only an unconfirmed clock speaks for it.
    pub(super) fn is_unconfirmed(&mut self, occurrence: &Occurrence<'a>) -> bool {
        occurrence.row.time.is_some()
            && occurrence.time.first_ms <= occurrence.time.last_ms
            && self.successors(occurrence).into_iter().any(|(newer, _)| !self.is_confirmed(occurrence, newer))
    }

    /// Returns the publications with other rules that are or may be newer than those of the row, each with the gravest
    /// judgement that it supports.
    fn successors(&mut self, occurrence: &Occurrence<'a>) -> Vec<(&'t FirstUse<'a>, Judgement)> {
        let timeline = self.timeline;
        if !self.steps.afford(timeline.series.len() as u64) {
            return Vec::new();
        }
        let revision = occurrence.row.revision();
        let mut found = Vec::new();
        for series in timeline.series.iter().filter(|series| series[0].rules != occurrence.rules) {
            let (others, ahead) =
                series.split_at(series.partition_point(|one| !one.revision.is_ahead_of(&revision)));
            found.extend(ahead.first().map(|newer| (newer, Judgement::Forbidden)));
            // A file was changed without a new version, or versions went back, so only times suggest which rules are newer.
            let since_reset = timeline
                .reset_ms
                .and_then(|reset_ms| others.get(others.partition_point(|one| one.time_ms < reset_ms)));
            if let Some(twin) = others.last().filter(|last| last.revision == revision).or(since_reset)
                && occurrence.row.time.is_some()
                && timeline.published_ms(&revision, occurrence.rules) < Some(twin.time_ms)
            {
                found.push((twin, Judgement::Undecided));
            }
        }
        found
    }

    /// Returns whether a row is outside the time in which `newer` forbids it, whatever the clocks of cut-off nodes
    /// showed. Contacts have to prove that the row preceded that time or followed it, or that the rules never bound.
    fn is_confirmed(&mut self, occurrence: &Occurrence<'a>, newer: &'t FirstUse<'a>) -> bool {
        let by_rules = self.judgement(occurrence, newer.rules);
        if by_rules == Judgement::Permitted || occurrence.ends_by(self.unbound_ms(newer, occurrence.chain)) {
            return true;
        }
        // Each of these instants ends the binding.
        let mut ends: Vec<ChainTime> = match self.rollback(occurrence, newer, by_rules) {
            Some(rollback) => self.timeline.adopters(rollback, self.steps),
            None => Vec::new(),
        };
        ends.extend(self.closed_ms(occurrence, newer).map(|time_ms| (occurrence.chain, time_ms)));
        if ends.is_empty() {
            return false;
        }
        let before_row_ms =
            self.contacts.before_any_ms(&[(occurrence.chain, occurrence.time.first_ms)], self.steps);
        ends.into_iter()
            .any(|(chain, time_ms)| time_ms <= self.unbound_ms(newer, chain).max(before_row_ms[chain]))
    }

    /// Returns the time of a chain until which `newer` was certainly not binding.
    fn unbound_ms(&mut self, newer: &'t FirstUse<'a>, chain: usize) -> u64 {
        let (timeline, contacts) = (self.timeline, self.contacts);
        let confirmed_ms = self.confirmed_ms.entry(newer).or_insert_with(|| {
            // The first node by the stated times need not have been the first.
            let adopters = timeline.adopters(newer, self.steps).into_iter();
            contacts.before_all_ms(
                adopters.map(|(adopter, since_ms)| (adopter, deadline_ms(since_ms))),
                self.steps,
            )
        });
        confirmed_ms[chain]
    }

    /// Returns whether the row is a key that earlier rules permitted, and that the node deleted soon after it had found it.
    pub(super) fn is_leftover(&mut self, occurrence: &Occurrence<'a>) -> bool {
        let timeline = self.timeline;
        occurrence.is_brief
            && self.steps.afford(timeline.series.len() as u64 * LOOKUP_STEPS)
            && timeline.series.iter().map(|series| &series[0]).any(|earlier| {
                let revision = occurrence.row.revision();
                // An upgrade changes the rules without a new revision.
                let is_upgraded = revision == earlier.revision && earlier.rules.predate_default();
                earlier.rules != occurrence.rules
                    && (revision.supersedes(&earlier.revision) || is_upgraded)
                    && self.judgement(occurrence, earlier.rules) == Judgement::Permitted
            })
    }

    fn against(&mut self, occurrence: &Occurrence<'a>, newer: &FirstUse<'a>) -> Option<Lateness> {
        let from_ms = deadline_ms(newer.time_ms);
        if occurrence.time.last_ms < from_ms.max(occurrence.time.first_ms) {
            return None;
        }
        let binding_ms = self.binding_ms(occurrence, newer);
        let mut judgement = self.judgement(occurrence, newer.rules).min(occurrence.judge_time(&binding_ms));
        let Interval { first_ms, last_ms } = occurrence.time;
        if judgement == Judgement::Forbidden
            && self.timeline.is_renumbered(occurrence.chain, newer, deadline_ms(first_ms), self.steps)
        {
            judgement = Judgement::Undecided;
        }
        let is_all_late =
            occurrence.is_within(first_ms, &binding_ms) && occurrence.is_within(last_ms, &binding_ms);
        let count_max = occurrence.row.count;
        (judgement > Judgement::Permitted).then_some(Lateness {
            judgement,
            published_ms: newer.time_ms,
            time: Interval { first_ms: first_ms.max(from_ms), last_ms: last_ms.min(binding_ms.end) },
            count_min: if is_all_late { count_max } else { count_max.min(1) },
            count_max,
        })
    }

    /// Returns the time in which `newer` forbids the row, or may forbid it. It is empty if it permits the row.
    fn binding_ms(&mut self, occurrence: &Occurrence<'a>, newer: &FirstUse<'a>) -> Range<u64> {
        let from_ms = deadline_ms(newer.time_ms);
        let by_rules = self.judgement(occurrence, newer.rules);
        if by_rules == Judgement::Permitted {
            return from_ms..from_ms;
        }
        let lifted_ms = self.rollback(occurrence, newer, by_rules).map_or(u64::MAX, |rollback| {
            // Version 1 dates a revision by the end of a record, and it may have been published at its start.
            let margin_ms = if rollback.revision.documents.is_some() { 0 } else { RECORD_MS };
            rollback.time_ms.saturating_sub(margin_ms)
        });
        from_ms..lifted_ms.min(self.closed_ms(occurrence, newer).unwrap_or(u64::MAX))
    }

    /// Returns when the node of an open connection got `newer`. It then ends the connections that those rules forbid.
    fn closed_ms(&mut self, occurrence: &Occurrence<'a>, newer: &FirstUse<'a>) -> Option<u64> {
        if *occurrence.event != Event::Continued {
            return None;
        }
        self.timeline.applied_ms(occurrence.chain, newer, self.steps)
    }

    /// Returns the first publication that has replaced `newer` by rules that judge the row more mildly.
    fn rollback(
        &mut self,
        occurrence: &Occurrence<'a>,
        newer: &FirstUse<'a>,
        judgement: Judgement,
    ) -> Option<&'t FirstUse<'a>> {
        let timeline = self.timeline;
        for series in &timeline.series {
            if !self.steps.afford(LOOKUP_STEPS) {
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
                    && !timeline.is_renumbered(occurrence.chain, one, newer.time_ms, self.steps)
            });
            if let Some(successor) = earlier.or(later.first())
                && self.judgement(occurrence, successor.rules) < judgement
            {
                return Some(successor);
            }
        }
        None
    }

    fn judgement(&mut self, occurrence: &Occurrence<'a>, newer: &'a Rules) -> Judgement {
        let Occurrence { authentic, row, event, rules, .. } = *occurrence;
        let (rule, here) = (Rule { table: row.table, clients: row.clients }, authentic.region.as_str());
        let kind = RowKind { rules: row.rules, rule, event: event.clone() };
        let is_open = *event == Event::Continued && rule.clients != Clients::Any;
        let event = if is_open { &Event::Served } else { event };
        *self.judgements.entry((newer, here, kind)).or_insert_with(|| {
            if newer == rules || !newer.afford_comparison(rules, rule, event, self.steps) {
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
    /// Returns it with another event, to find out whether the node was permitted to decrypt the same requests.
    pub(super) fn into_decrypted(self) -> Self {
        Self { event: &Event::Decrypted, ..self }
    }

    /// Returns until when the node has had the key, if the row says that it has one.
    pub(super) fn key_held_until_s(&self) -> Option<u64> {
        let has_key = matches!(self.event, Event::Key(key) if key.change != KeyChange::Deleted);
        has_key.then(|| self.time.last_ms.div_ceil(1_000))
    }

    /// Returns whether it is over by a time. A row can be dated just after the end of its record.
    pub(super) fn ends_by(&self, time_ms: u64) -> bool {
        let record = self.authentic.record;
        let last_ms = match self.event {
            Event::Key(_) => self.time.last_ms,
            _ => self.time.last_ms.min(millis(record.end)),
        };
        millis(record.start) < time_ms && last_ms <= time_ms
    }

    /// Returns whether an instant of the row is in this time, however far its clock was ahead.
    fn is_within(&self, time_ms: u64, span_ms: &Range<u64>) -> bool {
        time_ms.saturating_sub(millis(self.authentic.dating.lead_s)) >= span_ms.start && time_ms < span_ms.end
    }

    /// Judges the row if its events are forbidden in this time.
    fn judge_time(&self, forbidden_ms: &Range<u64>) -> Judgement {
        let Interval { first_ms, last_ms } = self.time;
        let lead_ms = millis(self.authentic.dating.lead_s);
        let is_within = |time_ms: u64| self.is_within(time_ms, forbidden_ms);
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
            count_min: self.count_min.saturating_add(other.count_min),
            count_max: self.count_max.saturating_add(other.count_max),
        }
    }
}

const LOOKUP_STEPS: u64 = 32;
/// The usual length of a record.
const RECORD_MS: u64 = 3_600_000;
