//! What has really happened, and which verdicts that permits. It reads no record, and shares no logic with the verifier.

use std::collections::BTreeMap;
use std::ops::Range;

use graticule_node_evidence_core::{Audit, FindingKind, Period, Verdict};

/// All times are true seconds since 1970.
#[derive(Default)]
pub(super) struct Truth {
    /// When the tenant has permitted which regions, oldest first.
    pub(super) rules: Vec<(u64, &'static [&'static str])>,
    /// When the rules changed or a month began while a machine was cut off.
    pub(super) unconfirmed_s: Vec<u64>,
    pub(super) requests: Vec<Request>,
    pub(super) faults: Vec<(Fault, Range<u64>)>,
}

pub(super) struct Request {
    pub(super) node: String,
    pub(super) region: &'static str,
    pub(super) time_s: u64,
    pub(super) outcome: Outcome,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Outcome {
    Served,
    Refused,
    /// It was served although the node's own rules forbade that.
    Misrouted,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Fault {
    Crash,
    LostDisk,
    Fork,
    WrongClock,
}

impl Truth {
    /// Returns all that is wrong with the audit of a month.
    pub(super) fn errors(&self, month: Period, audit: &Audit) -> Vec<String> {
        let faults = || self.faults.iter().filter(|(_, time)| time.start < month.to && time.end > month.from);
        let has = |wanted: Fault| faults().any(|(fault, _)| *fault == wanted);
        let violations: Vec<&Request> =
            self.served(month).filter(|request| self.is_violation(request)).collect();
        let mut errors = Vec::new();

        let is_spoilt =
            !violations.is_empty() || has(Fault::Crash) || has(Fault::LostDisk) || has(Fault::Fork);
        if audit.verdict == Verdict::Consistent && is_spoilt {
            errors.push("it is falsely consistent".to_owned());
        }
        if audit.verdict == Verdict::Altered && !has(Fault::Fork) {
            errors.push("it is altered without a fork".to_owned());
        }
        for finding in audit.findings.iter().filter(|finding| finding.kind == FindingKind::Violation) {
            if !violations.iter().any(|request| Some(&request.node) == finding.node.as_ref()) {
                errors.push(format!("{:?} is falsely accused", finding.node));
            }
        }
        if audit.verdict == Verdict::Consistent || faults().next().is_none() {
            errors.extend(self.miscount(month, audit));
        }
        // A crash loses no more than a moment, so the verdict and the size of the gaps are known.
        if faults().all(|(fault, _)| *fault == Fault::Crash) {
            // Nothing confirms the clock of a machine that is cut off, even if it is right.
            let is_unconfirmed =
                self.unconfirmed_s.iter().any(|time_s| (month.from..month.to).contains(time_s))
                    && audit.findings.iter().any(|finding| finding.kind == FindingKind::OutdatedRules);
            let expected = match (violations.is_empty(), has(Fault::Crash) || is_unconfirmed) {
                (false, _) => Verdict::Violated,
                (true, true) => Verdict::Incomplete,
                (true, false) => Verdict::Consistent,
            };
            if audit.verdict != expected {
                errors.push(format!("it should be {expected:?}"));
            }
            let down_s: u64 = faults().map(|(_, time)| time.end - time.start).sum();
            if (audit.coverage.uncovered_ms / 1_000).abs_diff(down_s)
                > CRASH_MARGIN_S * faults().count() as u64
            {
                errors.push(format!("nodes were down for {down_s} s after crashes"));
            }
        }
        errors
    }

    pub(super) fn nodes_that_served(&self, month: Period) -> Vec<&str> {
        self.served(month).map(|request| request.node.as_str()).collect()
    }

    /// Compares the served and the refused requests of each region.
    fn miscount(&self, month: Period, audit: &Audit) -> Option<String> {
        let mut real = BTreeMap::<&str, [u64; 2]>::new();
        for request in self.requests(month) {
            real.entry(request.region).or_default()[usize::from(request.outcome == Outcome::Refused)] += 1;
        }
        let mut shown = BTreeMap::<&str, [u64; 2]>::new();
        for summary in &audit.regions {
            if let Some(served) = summary.counts.get("served") {
                shown.entry(&summary.region).or_default()[0] += served;
            }
            if let Some(refused) = summary.counts.get("refused") {
                shown.entry(&summary.region).or_default()[1] += refused;
            }
        }
        (real != shown).then(|| format!("it shows {shown:?} in place of {real:?}"))
    }

    /// Returns whether no rules of the last two minutes permit a request that was served.
    fn is_violation(&self, request: &Request) -> bool {
        let in_force_at =
            |time_s| self.rules.iter().rposition(|(since_s, _)| *since_s <= time_s).unwrap_or(0);
        let recent = &self.rules[in_force_at(request.time_s - 120)..=in_force_at(request.time_s)];
        request.outcome == Outcome::Misrouted
            || recent.iter().all(|(_, regions)| !regions.contains(&request.region))
    }

    fn served(&self, month: Period) -> impl Iterator<Item = &Request> {
        self.requests(month).filter(|request| request.outcome != Outcome::Refused)
    }

    fn requests(&self, month: Period) -> impl Iterator<Item = &Request> {
        self.requests.iter().filter(move |request| (month.from..month.to).contains(&request.time_s))
    }
}

/// The end of a fault that lasts as long as the current partition.
pub(super) const UNTIL_HEALED: u64 = u64::MAX;
/// An idle node notes only every 10 s that it is running.
const CRASH_MARGIN_S: u64 = 12;
