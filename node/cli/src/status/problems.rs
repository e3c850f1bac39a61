//! Renders the problems of the fleet in `graticule status`.

use graticule_node_api::Finding;

/// Returns each problem with its cause and its runbook.
pub(super) fn list(problems: &[Finding]) -> String {
    if problems.is_empty() {
        return "no problems".to_owned();
    }
    let entry = |Finding { severity, summary, cause, runbook, .. }: &Finding| {
        format!("{severity:<9} {summary}\n          {cause}\n          {runbook}")
    };
    problems.iter().map(entry).collect::<Vec<_>>().join("\n")
}
