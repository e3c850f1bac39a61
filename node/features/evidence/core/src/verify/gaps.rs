//! Finds the times and nodes about which authentic records prove nothing.

use std::collections::BTreeMap;

use super::Demand;
use super::authenticity::{AuthenticChain, AuthenticRecord, Contents};
use super::checkpoints::Heads;
use crate::audit::{Finding, FindingKind};
use crate::part::TRAILING_S;
use crate::period::Period;
use crate::record::{DAY_S, Ending, Record, Sighting};
use crate::report::{Report, printable};

pub(super) fn find(
    report: &Report,
    chains: &[AuthenticChain<'_>],
    heads: &Heads<'_>,
    demand: &Demand,
) -> Vec<Finding> {
    let mut gaps = Gaps { period: report.period, findings: Vec::new() };
    for chain in chains {
        gaps.check_ends(chain, heads);
        for [earlier, later] in chain.records.array_windows() {
            gaps.check_link(earlier.record, later.record);
        }
        for authentic in chain.records.iter().filter(|authentic| authentic.contents.is_some()) {
            gaps.check_record(authentic);
        }
    }
    gaps.check_admitted(report);
    gaps.check_heads(chains, heads);
    gaps.check_sightings(chains);
    gaps.check_coverage(chains, demand.period.unwrap_or(report.period));
    if demand.life.is_none() {
        gaps.check_presence(chains);
    }
    gaps.findings
}

struct Gaps {
    period: Period,
    findings: Vec<Finding>,
}

impl Gaps {
    fn check_ends(&mut self, chain: &AuthenticChain<'_>, heads: &Heads<'_>) {
        let AuthenticChain { first, last, .. } = *chain;
        let Period { from, to } = self.period;
        if first.sequence > 0 && first.start >= from {
            let text = "The node's earlier records are not in the report.";
            self.add(FindingKind::MissingRecords, &first.node, first.since, first.start, text);
        }
        if last.end >= to {
            return self.check_confirmation(chain, heads);
        }
        if heads.get(&last.chain).into_iter().flatten().any(|head| head.record.sequence > last.sequence) {
            let text = "A checkpoint shows that the node has later records, which are not in the report.";
            self.add(FindingKind::MissingRecords, &last.node, last.end, to, text);
        } else if last.ending != Ending::Stop {
            let text = "The node's records end without an orderly stop. It has crashed, could not write, or its later \
                        records were left out.";
            self.add(FindingKind::MissingRecords, &last.node, last.end, to, text);
        }
    }

    /// The author must not escape the checkpoint after the period by leaving out the records that lead to it.
    fn check_confirmation(&mut self, chain: &AuthenticChain<'_>, heads: &Heads<'_>) {
        let Period { from, to } = self.period;
        let heads = || heads.get(&chain.first.chain).into_iter().flatten().map(|head| head.record);
        let closing = heads().filter(|head| head.end >= to && head.start < to.saturating_add(TRAILING_S));
        let Some(closing) = closing.map(|head| head.sequence).min() else { return };
        let after = &chain.records[chain.records.partition_point(|own| own.record.end < to)..];
        let unbroken = after.chunk_by(|one, next| one.record.sequence + 1 == next.record.sequence).next();
        let reached = unbroken.and_then(<[_]>::last).map_or(0, |own| own.record.sequence);
        if reached.saturating_add(1) < closing {
            let confirmed = heads().filter(|head| head.end < to).map(|head| head.end).max();
            let text = "The report lacks the records that lead to the next checkpoint, which therefore cannot confirm \
                        this time. Ask for a new report.";
            self.add(FindingKind::MissingRecords, &chain.first.node, confirmed.unwrap_or(from), to, text);
        }
    }

    fn check_link(&mut self, earlier: &Record, later: &Record) {
        if earlier.end >= self.period.to || later.start < self.period.from {
            return;
        }
        let is_seamless = earlier.ending == Ending::Continued && earlier.end == later.start;
        if later.sequence - earlier.sequence > 1 {
            let text = format!(
                "The records between {} and {} are not in the report.",
                earlier.sequence, later.sequence
            );
            self.add(FindingKind::MissingRecords, &later.node, earlier.end, later.start, &text);
        } else if earlier.ending != Ending::Stop && !is_seamless {
            let text = "The node has crashed, could not write, or has run without evidence, so some of what it did is not \
                        recorded.";
            self.add(FindingKind::Crash, &later.node, earlier.end, later.start, text);
        }
    }

    fn check_record(&mut self, authentic: &AuthenticRecord<'_>) {
        let record = authentic.record;
        let mut add = |kind, text: &str| self.add(kind, &record.node, record.start, record.end, text);
        if record.lossy {
            add(
                FindingKind::LostCounts,
                "The node lacks counts of this time, for example because its disk was full, or it ran without evidence.",
            );
        }
        if record.end - record.start > RECORD_S_MAX {
            add(
                FindingKind::Clock,
                "One record covers all this time. The node was suspended, or its clock has jumped.",
            );
        }
        // Otherwise, today's key could sign a past whose keys are gone.
        if record.ending != Ending::Crash && record.signed.saturating_sub(record.end) > SIGNING_DELAY_S_MAX {
            add(
                FindingKind::Clock,
                "The node has signed for this time days later, or its clock was far ahead.",
            );
        }
        if !authentic.was_certified {
            add(
                FindingKind::Certificate,
                "The node's certificate was not valid when it signed for this time.",
            );
        }
        if matches!(authentic.contents, Some(Contents::Withheld)) {
            let text = "The node has handled the tenant's data, but the report does not say how. The tenant was erased, or \
                        the counts were left out.";
            add(FindingKind::Withheld, text);
        }
    }

    fn check_admitted(&mut self, report: &Report) {
        for missing in &report.missing {
            let text = format!(
                "The node has given no evidence. The report's author says: {}",
                printable(&missing.reason)
            );
            self.add(FindingKind::MissingNode, &printable(&missing.node), 0, u64::MAX, &text);
        }
    }

    fn check_heads(&mut self, chains: &[AuthenticChain<'_>], heads: &Heads<'_>) {
        let lacking = heads.iter().filter(|(key, _)| chains.iter().all(|chain| chain.first.chain != **key));
        for head in lacking.flat_map(|(_, heads)| heads).map(|head| head.record) {
            if head.since < self.period.to {
                let text = "A checkpoint has a chain of this node that is not in the report. The node is down, has lost its \
                            disk, or was left out.";
                self.add(FindingKind::MissingNode, &head.node, head.since, head.end, text);
            }
        }
    }

    /// A report cannot leave out a node or its last run without leaving out all that have seen it.
    fn check_sightings(&mut self, chains: &[AuthenticChain<'_>]) {
        let mut runs = BTreeMap::<&str, Runs>::new();
        for chain in chains {
            runs.entry(&chain.first.node).or_default().add(chain, self.period);
        }
        let mut unaccounted = BTreeMap::<&Sighting, Period>::new();
        for AuthenticRecord { record, seen, .. } in chains.iter().flat_map(|chain| &chain.records) {
            let span = Period { from: record.start, to: record.end };
            for sighting in *seen {
                if !runs
                    .get(sighting.node.as_str())
                    .is_some_and(|runs| runs.account_for(sighting.run, record.end))
                {
                    unaccounted.entry(sighting).and_modify(|all| *all = all.hull(span)).or_insert(span);
                }
            }
        }
        for (sighting, span) in unaccounted {
            let text = "Other nodes have seen this node running, but the report has no records of that run. It keeps no \
                        evidence, has lost records, or was left out.";
            self.add(FindingKind::MissingNode, &sighting.node, span.from, span.to, text);
        }
    }

    /// Without any node's records for a time, nobody would have seen a node that is left out.
    fn check_coverage(&mut self, chains: &[AuthenticChain<'_>], demanded: Period) {
        // The time after an orderly stop counts, but only if the node's sightings before it are in the period.
        let span = |chain: &AuthenticChain<'_>| {
            let first = chain.records.iter().find(|authentic| authentic.contents.is_some())?;
            Some(self.period.clip(first.record.start, chain.last.end))
        };
        let mut spans: Vec<Period> = chains.iter().filter_map(span).collect();
        spans.retain(|span| span.from < span.to);
        spans.sort_by_key(|span| span.from);
        spans.push(Period { from: demanded.to, to: demanded.to });
        let mut covered = demanded.from;
        for span in spans {
            if covered < span.from {
                let text = "The report has no records of any node for this time.".to_owned();
                self.findings.push(Finding::new(
                    FindingKind::Uncovered,
                    None,
                    Period { from: covered, to: span.from },
                    text,
                ));
            }
            covered = covered.max(span.to);
        }
    }

    fn check_presence(&mut self, chains: &[AuthenticChain<'_>]) {
        let mut contents =
            chains.iter().flat_map(|chain| &chain.records).filter_map(|own| own.contents.as_ref());
        if contents.all(|contents| matches!(contents, Contents::Absent)) {
            let text = "No node has handled anything of this tenant, which would also be true of a wrong id or life. If both \
                        are right, verify again with --tenant and --life.";
            self.findings.push(Finding::new(FindingKind::UnknownTenant, None, self.period, text.to_owned()));
        }
    }

    fn add(&mut self, kind: FindingKind, node: &str, from: u64, to: u64, text: &str) {
        self.findings.push(Finding::new(kind, Some(node), self.period.clip(from, to), text.to_owned()));
    }
}

/// The runs of one node that a report accounts for.
#[derive(Default)]
struct Runs {
    /// Those with records, and when the first of these starts.
    starts: BTreeMap<u64, u64>,
    /// Lower runs have ended before the period.
    at_start: Option<u64>,
    /// Higher runs have begun after the period.
    at_end: Option<u64>,
}

impl Runs {
    fn add(&mut self, chain: &AuthenticChain<'_>, period: Period) {
        for AuthenticRecord { record, .. } in &chain.records {
            let start = self.starts.entry(record.run).or_insert(record.start);
            *start = record.start.min(*start);
        }
        if chain.first.start < period.from {
            self.at_start = self.at_start.max(Some(chain.first.run));
        }
        if chain.last.end >= period.to {
            self.at_end = Some(self.at_end.unwrap_or(u64::MAX).min(chain.last.run));
        }
    }

    fn account_for(&self, run: u64, seen_before_s: u64) -> bool {
        self.starts
            .get(&run)
            .is_some_and(|start| *start <= seen_before_s.saturating_add(CLOCK_DIFFERENCE_S_MAX))
            || self.at_start.is_some_and(|at_start| run < at_start)
            || self.at_end.is_some_and(|at_end| run > at_end)
    }
}

/// After a clock has jumped ahead and back, a node's records have later times than their events. So the jump is a gap.
const RECORD_S_MAX: u64 = 7_200;
/// A node whose disk fails keeps its counts for a day.
const SIGNING_DELAY_S_MAX: u64 = 2 * DAY_S;
const CLOCK_DIFFERENCE_S_MAX: u64 = 3_600;
