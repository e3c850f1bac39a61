//! The two files that an auditor gets, reports and checkpoints, and how they are read without trusting them.

use graticule_node_policy::policy::{Life, TenantId};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::bytes::canonical;
use crate::input_error::InputError;
use crate::part::Part;
use crate::period::Period;
use crate::record::{Ending, Head, Subject};
use crate::rules::Rules;

/// What all nodes have recorded about one tenant in a period.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Report {
    format: String,
    pub tenant: Subject,
    pub period: Period,
    pub missing: Vec<Missing>,
    pub parts: Vec<Part>,
}

/// The latest record of each node. Whoever keeps it notices any later change of what came before.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Checkpoint {
    format: String,
    pub missing: Vec<Missing>,
    pub heads: Vec<Head>,
}

/// A member of the fleet that has not given its evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Missing {
    pub node: String,
    pub reason: String,
}

impl Report {
    /// The largest JSON that is read.
    pub const BYTES_MAX: usize = 256 * 1024 * 1024;

    pub fn new(tenant: Subject, period: Period, mut parts: Vec<Part>, missing: Vec<Missing>) -> Self {
        parts.sort_by(|one, other| one.node().cmp(&other.node()));
        let is_version_2 = parts.iter().flat_map(|part| &part.records).any(|own| own.record.is_version_2());
        let is_version_3 = parts.iter().flat_map(|part| &part.rules).any(Rules::is_version_3);
        let format = REPORT_FORMAT[if is_version_3 { 2 } else { usize::from(is_version_2) }].to_owned();
        Self { format, tenant, period, missing, parts }
    }

    /// Begins the period with the first record of any chain, and ends it with the last if all nodes have stopped in
    /// order. This is for whoever has asked for no particular period.
    pub fn trim(&mut self) {
        let since = self.parts.iter().filter_map(Part::last).map(|last| last.since).min();
        self.period.from = since.filter(|since| *since < self.period.to).unwrap_or(0).max(self.period.from);
        let lasts = || self.parts.iter().filter_map(Part::last);
        if self.missing.is_empty() && lasts().all(|last| last.ending == Ending::Stop) {
            // A record without length is in the period only if that ends later.
            let end = lasts().map(|last| last.end.max(last.start.saturating_add(1))).max();
            self.period.to =
                end.filter(|end| *end > self.period.from).unwrap_or(u64::MAX).min(self.period.to);
        }
    }

    pub fn to_json(&self) -> Vec<u8> {
        line(self)
    }

    pub fn parse(json: &[u8]) -> Result<Self, InputError> {
        let report: Self = parse(json, REPORT_FORMAT, Self::BYTES_MAX)?;
        check_format(&report.format, REPORT_FORMAT)?;
        check_nodes(report.parts.len().max(report.missing.len()))?;
        if report.tenant.id.parse::<TenantId>().is_err() || report.tenant.life.parse::<Life>().is_err() {
            return Err(InputError::Damaged("`tenant` has an invalid id or life".to_owned()));
        }
        if report.period.from >= report.period.to {
            return Err(InputError::Damaged("`period` does not end after it begins".to_owned()));
        }
        Ok(report)
    }
}

impl Checkpoint {
    /// The largest JSON that is read.
    pub const BYTES_MAX: usize = 32 * 1024 * 1024;

    pub fn new(mut heads: Vec<Head>, missing: Vec<Missing>) -> Self {
        heads.sort_by(|one, other| one.record.node.cmp(&other.record.node));
        let is_version_2 = heads.iter().any(|head| head.record.is_version_2());
        Self { format: CHECKPOINT_FORMAT[usize::from(is_version_2)].to_owned(), missing, heads }
    }

    pub fn to_json(&self) -> Vec<u8> {
        line(self)
    }

    pub fn parse(json: &[u8]) -> Result<Self, InputError> {
        let checkpoint: Self = parse(json, CHECKPOINT_FORMAT, Self::BYTES_MAX)?;
        check_format(&checkpoint.format, CHECKPOINT_FORMAT)?;
        check_nodes(checkpoint.heads.len().max(checkpoint.missing.len()))?;
        Ok(checkpoint)
    }
}

fn line(value: &impl Serialize) -> Vec<u8> {
    let mut json = canonical(value);
    json.push(b'\n');
    json
}

fn parse<T: DeserializeOwned>(json: &[u8], format: Format, bytes_max: usize) -> Result<T, InputError> {
    #[derive(Deserialize)]
    struct Tagged {
        format: String,
    }

    if json.len() > bytes_max {
        return Err(InputError::TooLarge { max: bytes_max >> 20, unit: "MiB" });
    }
    // A value of three bytes can take ten times as many in memory, so the size alone does not limit that enough.
    let values_max = bytes_max / BYTES_PER_VALUE_MIN;
    if json.iter().filter(|byte| matches!(byte, b',' | b'[')).nth(values_max).is_some() {
        return Err(InputError::TooLarge { max: values_max, unit: "values" });
    }
    serde_json::from_slice(json).map_err(|error| {
        let other_format = serde_json::from_slice::<Tagged>(json).ok();
        let other_format = other_format.and_then(|tagged| check_format(&tagged.format, format).err());
        other_format.unwrap_or_else(|| InputError::Damaged(printable(&error.to_string())))
    })
}

fn check_format(found: &str, format: Format) -> Result<(), InputError> {
    if format.contains(&found) {
        Ok(())
    } else {
        Err(InputError::Format { found: printable(found), expected: format[format.len() - 1] })
    }
}

fn check_nodes(count: usize) -> Result<(), InputError> {
    if count <= NODES_MAX { Ok(()) } else { Err(InputError::TooLarge { max: NODES_MAX, unit: "nodes" }) }
}

/// Shortens text that nobody has signed, and replaces what could move a terminal's cursor or reverse the text.
pub(crate) fn printable(text: &str) -> String {
    let replaced =
        |character: char| if character == ' ' || character.is_ascii_graphic() { character } else { '?' };
    text.chars().take(UNSIGNED_CHARS_MAX).map(replaced).collect()
}

/// The names of the versions of a file, from the first.
type Format = &'static [&'static str];

const REPORT_FORMAT: Format =
    &["graticule-evidence-report-1", "graticule-evidence-report-2", "graticule-evidence-report-3"];
const CHECKPOINT_FORMAT: Format = &["graticule-evidence-checkpoint-1", "graticule-evidence-checkpoint-2"];
const NODES_MAX: usize = 10_000;
const UNSIGNED_CHARS_MAX: usize = 400;
/// Real reports have more than 30.
const BYTES_PER_VALUE_MIN: usize = 24;
