//! Reports the problems that spoil reports of residency evidence: violations, wrong clocks, and nodes that record none.

use std::collections::BTreeSet;

use graticule_node_api::{Domain, Finding};

use crate::kind::{Kind, NAMES_MAX, Severity};
use crate::reports::Reports;
use crate::words::listed;

/// Something that a node has done against the residency rules of a tenant.
#[derive(Debug, Clone)]
pub struct Violation {
    pub tenant: String,
    /// Whether the node did not have these rules yet.
    pub is_by_outdated_rules: bool,
    /// In seconds since 1970.
    pub noticed_s: u64,
}

/// Returns one finding for all violations of a node.
pub fn violated_residency(node: &str, region: &str, violations: &[Violation]) -> Option<Finding> {
    let last = violations.iter().max_by_key(|violation| violation.noticed_s)?;
    let tenants: BTreeSet<_> = violations.iter().map(|violation| violation.tenant.clone()).collect();
    let mut tenants = Vec::from_iter(tenants);
    let summary = format!("{node} has violated the residency of {}", listed(&tenants));
    let what = if last.is_by_outdated_rules {
        "it went on by outdated rules after a change"
    } else {
        "it has recorded a key or a request that the rules forbid there"
    };
    let cause = format!("{what}; last noticed {} UTC", Domain::shown_time(Some(last.noticed_s)));
    tenants.truncate(NAMES_MAX);
    let finding = Kind::ResidencyViolated.finding(Severity::Warning, node, summary, cause);
    Some(Finding { tenants, region: Some(region.to_owned()), ..finding })
}

/// Returns the problem of a node whose records have had a wrong time.
pub fn shifted_chain(node: &str, region: &str, noticed_s: u64) -> Finding {
    let summary = format!("the time of the evidence of {node} has shifted");
    let cause = format!(
        "its clock was wrong, so reports have a gap; last noticed {} UTC",
        Domain::shown_time(Some(noticed_s))
    );
    let finding = Kind::EvidenceShifted.finding(Severity::Warning, node, summary, cause);
    Finding { region: Some(region.to_owned()), ..finding }
}

/// Finds the nodes that record no evidence although others do.
pub(crate) fn missing(reports: &Reports) -> Option<Finding> {
    let with = |records| {
        let statuses =
            reports.status.iter().filter(move |status| status.item.records_evidence == Some(records));
        statuses.map(|status| status.reporter.to_string())
    };
    with(true).next()?;
    let nodes: Vec<_> = with(false).collect();
    (!nodes.is_empty()).then(|| {
        let summary = format!("no evidence is recorded at {}", listed(&nodes));
        let cause =
            "node.toml lacks `[evidence]`, which other nodes have, so every report has a gap".to_owned();
        Finding { nodes, ..Kind::EvidenceMissing.finding(Severity::Warning, "fleet", summary, cause) }
    })
}
