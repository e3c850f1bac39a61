//! Finds the events that a wrong clock may have moved into the period or out of it.
//!
//! A report shows neither the rules nor the counts of other periods, so it cannot judge such events.

use std::collections::BTreeMap;

use graticule_node_base::StepLimit;

use super::authenticity::AuthenticChain;
use super::contacts::Contacts;
use super::lateness::Occurrence;
use super::timeline::Timeline;
use crate::event::Event;
use crate::period::Period;
use crate::record::{Ending, Record};
use crate::stamp::{deadline_ms, millis};

pub(super) struct Borders<'a, 't> {
    pub(super) chains: &'a [AuthenticChain<'a>],
    pub(super) contacts: &'t Contacts,
    pub(super) period: Period,
    pub(super) steps: &'t StepLimit,
}

impl<'a> Borders<'a, '_> {
    /// Returns the records with requests that may belong to an earlier or a later period.
    pub(super) fn strays(&self, occurrences: &[Occurrence<'a>]) -> Vec<&'a Record> {
        let (first_sequences, until_ms) = (self.first_sequences_after_start(), self.before_end_ms());
        let is_stray = |occurrence: &&Occurrence<'a>| {
            let Occurrence { authentic, row, chain, .. } = **occurrence;
            let is_request = row.time.is_some() && !matches!(row.event, Event::Applied(_) | Event::Key(_));
            let may_be_earlier =
                authentic.record.shows_contacts() && authentic.record.sequence < first_sequences[chain];
            let may_be_later =
                until_ms[chain] < millis(self.period.to) && !occurrence.ends_by(until_ms[chain]);
            is_request && (may_be_earlier || may_be_later)
        };
        occurrences.iter().filter(is_stray).map(|occurrence| occurrence.authentic.record).collect()
    }

    /// Returns the first record from the period on of each chain whose earlier records may belong to the period.
    ///
    /// Their rules and counts are unknown, so they have to precede each change of the rules, or else the period.
    pub(super) fn after_hidden(&self, timeline: &Timeline<'a>) -> Vec<&'a Record> {
        let from = self.period.from;
        let mut deadlines_ms = BTreeMap::new();
        for alike in timeline.series.chunk_by(|one, next| one[0].rules == next[0].rules) {
            for (chain, since_ms) in timeline.adopters(&alike[0][0], self.steps) {
                let earliest_ms = deadlines_ms.entry(chain).or_insert(u64::MAX);
                *earliest_ms = deadline_ms(since_ms.max(millis(from))).min(*earliest_ms);
            }
        }
        let confirmed_ms = self.contacts.before_all_ms(deadlines_ms, self.steps);
        let mut found = Vec::new();
        for (chain, confirmed_ms) in self.chains.iter().zip(confirmed_ms) {
            let records = || chain.records.iter().map(|own| own.record);
            let Some(next) = records().find(|record| record.end > from || record.start >= from) else {
                continue;
            };
            let Some(sequence) = next.sequence.checked_sub(1) else { continue };
            let hidden_until_s =
                records().find(|record| record.sequence == sequence).map_or(next.start, |last| last.end);
            if next.shows_contacts() && confirmed_ms < millis(hidden_until_s) {
                found.push(next);
            }
        }
        found
    }

    /// Returns for each chain the sequence from which its records certainly followed the start of the period.
    fn first_sequences_after_start(&self) -> Vec<u64> {
        let (chains, from) = (self.chains, self.period.from);
        let is_running = |chain: &AuthenticChain<'_>| {
            let first = chain.records.iter().find(|own| own.contents.is_some());
            first.is_some_and(|own| own.record.since < from && own.record.start <= from)
        };
        let running: Vec<usize> = (0..chains.len()).filter(|at| is_running(&chains[*at])).collect();
        if running.is_empty() {
            return vec![0; chains.len()];
        }
        let mut sequences = Vec::new();
        for (index, chain) in chains.iter().enumerate() {
            // A node whose clock is ahead rewinds its chain when it meets a peer, so a contact vouches for the whole stretch.
            let mut stretches = chain.records.chunk_by(|one, next| one.record.is_continued_by(next.record));
            let first = stretches.find(|stretch| {
                let end_ms = stretch.last().map_or(0, |last| millis(last.record.end));
                let confirmed_ms = self.contacts.before_any_ms(&[(index, end_ms)], self.steps);
                running.iter().any(|at| confirmed_ms[*at] >= millis(from))
            });
            sequences.push(first.map_or(u64::MAX, |stretch| stretch[0].record.sequence));
        }
        sequences
    }

    /// Returns for each chain the time until which its events certainly preceded the end of the period.
    fn before_end_ms(&self) -> Vec<u64> {
        let (chains, to) = (self.chains, self.period.to);
        let is_running = |chain: &AuthenticChain<'_>| {
            let last = chain.records.iter().rfind(|own| own.contents.is_some());
            last.is_some_and(|own| own.record.end >= to && own.record.ending == Ending::Continued)
        };
        let running: Vec<_> =
            (0..chains.len()).filter(|at| is_running(&chains[*at])).map(|at| (at, millis(to))).collect();
        if running.is_empty() {
            return vec![u64::MAX; chains.len()];
        }
        self.contacts.before_any_ms(&running, self.steps)
    }
}
