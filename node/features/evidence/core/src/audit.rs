//! The result of a verification.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use graticule_node_base::words::grouped;
use serde::Serialize;

use crate::event::Event;
use crate::period::Period;
use crate::record::Subject;
use crate::stamp::Interval;

mod html;
mod summary;
mod table;
mod text;
mod timeline;
mod words;

/// The verdict about a report, and what its authentic records say. It is displayed as text for a terminal.
#[derive(Debug, Clone, Serialize)]
pub struct Audit {
    pub verdict: Verdict,
    pub tenant: Subject,
    pub period: Period,
    /// The mesh that the certificates name; `None` without an authentic record.
    pub mesh: Option<String>,
    /// The gravest first.
    pub findings: Vec<Finding>,
    pub regions: Vec<RegionSummary>,
    pub recipients: Vec<Recipient>,
    pub rules: Vec<RulesInForce>,
    pub nodes: Vec<NodeSummary>,
    pub coverage: Coverage,
    /// How long nodes may follow rules that were replaced.
    pub grace_s: u64,
    /// The first rules that the report knows, and then each change.
    pub timeline: Vec<RuleChange>,
    pub refused: Vec<Refusal>,
    /// The requests that a proxy has read first, so that the records do not say where they were decrypted.
    pub proxied: u64,
    /// Forks after the period, which do not affect the verdict.
    pub later_forks: Vec<Finding>,
    /// Whether some record is of a CA that the auditor has not given.
    pub lacks_ca: bool,
    /// What no evidence proves.
    pub limits: &'static [&'static str],
}

/// Ordered from the best to the gravest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, strum::IntoStaticStr)]
#[serde(rename_all = "snake_case")]
#[strum(serialize_all = "kebab-case", const_into_str)]
pub enum Verdict {
    Consistent,
    Incomplete,
    Violated,
    Altered,
}

/// A reason why a report is not consistent.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    pub node: Option<String>,
    /// In seconds since 1970.
    pub from: u64,
    pub to: u64,
    pub text: String,
    /// The length of a gap in time, which is 0 if the records are too coarse to tell. `None` for other findings.
    pub uncovered_ms: Option<u64>,
    #[serde(skip)]
    pub(crate) gap: Option<Interval>,
}

/// Ordered from the gravest. The specification defines the gaps.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum FindingKind {
    /// The report is about another tenant, life or period than the auditor has asked for.
    OtherSubject,
    Altered,
    Fork,
    Violation,
    OutdatedRules,
    Proxy,
    MissingNode,
    MissingRecords,
    Crash,
    LostCounts,
    Clock,
    Certificate,
    Withheld,
    Uncovered,
    UnknownTenant,
}

/// What the nodes of one region have recorded.
#[derive(Debug, Clone, Serialize)]
pub struct RegionSummary {
    pub region: String,
    pub country: String,
    /// Those with records in the period.
    pub nodes: Vec<String>,
    /// Whether any rule in the period let it serve requests; `None` if the report has no rules.
    pub permitted: Option<bool>,
    /// Whether it has records, and each proves that it has handled nothing of the tenant.
    pub saw_nothing: bool,
    /// By [`Event::into_str`], without zeros. What the portal has served counts as `portal`, and not as `served`.
    pub counts: BTreeMap<&'static str, u64>,
    /// The counts that include violations.
    pub violated: BTreeSet<&'static str>,
    /// How many of each of those are violations.
    pub forbidden: BTreeMap<&'static str, Forbidden>,
}

/// The number of events that occurred while they were forbidden. The bounds differ if a count spans a change of the rules.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct Forbidden {
    pub min: u64,
    pub max: u64,
}

/// A model provider or a collector that a region has sent data to, or a key that it has had.
#[derive(Debug, Clone, Serialize)]
pub struct Recipient {
    pub region: String,
    pub event: Event,
    pub count: u64,
    /// From the first to the last record with it, or for a key until the node has last had it.
    pub period: Period,
    /// Whether all of them were.
    pub permitted: bool,
    pub forbidden: Forbidden,
}

/// Rules that consecutive versions of the tenant's document have in common.
#[derive(Debug, Clone, Serialize)]
pub struct RulesInForce {
    /// From the first to the last record in which a node has applied them.
    pub period: Period,
    pub first_version: u64,
    pub last_version: u64,
    pub sentences: Vec<String>,
}

/// How much of the period the gaps take.
#[derive(Debug, Clone, Serialize)]
pub struct Coverage {
    pub period_ms: u64,
    /// The time with any gap.
    pub uncovered_ms: u64,
    /// The time for which no node has records.
    pub fleet_uncovered_ms: u64,
    pub nodes: Vec<NodeGap>,
}

/// The sum of the gaps of a node that has any.
#[derive(Debug, Clone, Serialize)]
pub struct NodeGap {
    pub node: String,
    pub uncovered_ms: u64,
}

/// Rules that the fleet has published.
#[derive(Debug, Clone, Serialize)]
pub struct RuleChange {
    /// When the first node had them, in milliseconds since 1970. This can be before the period.
    pub published_ms: u64,
    /// Records of version 1, and those after a jump of the clock, tell only the latest possible time.
    pub is_exact: bool,
    /// That of the tenant's document.
    pub version: u64,
    pub sentences: Vec<String>,
    /// The time until all `nodes` had applied them; `None` if one has not.
    pub took_ms: Option<u64>,
    /// Those that were running at the change. Empty for the first rules.
    pub nodes: Vec<Adoption>,
}

/// When a node followed a change.
#[derive(Debug, Clone, Serialize)]
pub struct Adoption {
    pub node: String,
    pub region: String,
    /// When it had these or newer rules, or stopped for good; `None` if the report shows neither.
    pub applied_ms: Option<u64>,
}

/// Requests that reached a node which may not read them, and that it refused.
#[derive(Debug, Clone, Serialize)]
pub struct Refusal {
    pub region: String,
    pub node: String,
    pub count: u64,
    pub period: Period,
}

/// One chain of the report.
#[derive(Debug, Clone, Serialize)]
pub struct NodeSummary {
    pub node: String,
    pub region: String,
    pub releases: Vec<String>,
    /// The number of its records in the period.
    pub records: u64,
    /// From the first to the last of them.
    pub period: Period,
    /// Until when a checkpoint proves that they were not rewritten.
    pub checkpointed_until: Option<u64>,
}

impl FindingKind {
    pub fn verdict(self) -> Verdict {
        match self {
            Self::OtherSubject | Self::Altered | Self::Fork => Verdict::Altered,
            Self::Violation => Verdict::Violated,
            Self::OutdatedRules
            | Self::Proxy
            | Self::MissingNode
            | Self::MissingRecords
            | Self::Crash
            | Self::LostCounts
            | Self::Clock
            | Self::Certificate
            | Self::Withheld
            | Self::Uncovered
            | Self::UnknownTenant => Verdict::Incomplete,
        }
    }
}

impl Finding {
    pub(crate) fn new(kind: FindingKind, node: Option<&str>, period: Period, text: String) -> Self {
        Self {
            kind,
            node: node.map(str::to_owned),
            from: period.from,
            to: period.to,
            text,
            uncovered_ms: None,
            gap: None,
        }
    }

    /// Marks the time that the finding leaves uncovered.
    pub(crate) fn with_gap(self, gap: Interval) -> Self {
        Self { uncovered_ms: Some(gap.length_ms()), gap: Some(gap), ..self }
    }

    pub fn period(&self) -> Period {
        Period { from: self.from, to: self.to }
    }

    /// Joins findings that say the same about adjacent times, and puts the gravest first.
    pub(crate) fn merged(mut findings: Vec<Self>) -> Vec<Self> {
        findings
            .sort_by(|one, other| one.statement().cmp(&other.statement()).then(one.from.cmp(&other.from)));
        findings.dedup_by(|later, earlier| {
            let is_same = later.statement() == earlier.statement() && later.from <= earlier.to;
            if is_same {
                earlier.to = earlier.to.max(later.to);
                earlier.gap = earlier.gap.zip(later.gap).map(|(own, other)| own.hull(other));
                earlier.uncovered_ms = earlier.gap.map(Interval::length_ms);
            }
            is_same
        });
        findings.sort_by_key(|finding| (finding.kind, finding.from));
        findings
    }

    fn statement(&self) -> (FindingKind, Option<&str>, &str) {
        (self.kind, self.node.as_deref(), &self.text)
    }
}

impl Forbidden {
    pub(crate) fn add(&mut self, other: Self) {
        self.min = self.min.saturating_add(other.min);
        self.max = self.max.saturating_add(other.max);
    }
}

impl fmt::Display for Forbidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [min, max] = [self.min, self.max].map(grouped);
        if min == max { f.write_str(&min) } else { write!(f, "{min} to {max}") }
    }
}

impl RulesInForce {
    pub(crate) fn versions(first: u64, last: u64) -> String {
        if first == last { format!("version {first}") } else { format!("versions {first} to {last}") }
    }
}
