//! Output of an outcome as text, JSON or an HTML report.

use std::path::PathBuf;

use graticule_node_cli::output::{Failure, print, print_error, print_json};

use super::seeds::Summary;
use crate::outcome::{DetourFacts, Misses, Outcome, TRACE_LEGEND, TraceLine, Violation};
use crate::report;
use crate::words::{counted, to_the_microsecond};

/// Output options of a run.
#[derive(Debug, clap::Args)]
pub(super) struct ShowOptions {
    /// Print one line per event, and the verdict to standard error
    #[arg(long)]
    trace: bool,
    /// Print the contents of report.json
    #[arg(long, conflicts_with = "trace")]
    pub(super) json: bool,
    /// Write an HTML page (index.html) and report.json to this directory
    #[arg(long = "html", value_name = "DIR")]
    report: Option<PathBuf>,
}

impl ShowOptions {
    /// Shows the outcome of a run and returns the command's result. The verdict is shown even if writing
    /// the report fails.
    pub(super) fn show(&self, shown: &Outcome) -> Result<(), Failure> {
        if self.json {
            let text =
                report::json(shown).map_err(|error| Failure::with_cause("cannot write JSON", error))?;
            print(text.trim_end());
        } else if self.trace {
            trace(shown);
            verdict(shown).iter().for_each(print_error);
        } else {
            verdict(shown).iter().for_each(print);
        }
        if let Some(directory) = &self.report {
            report::write(shown, directory).map_err(|error| Failure::with_cause("no report", error))?;
            print_error(format_args!("the report is {}", directory.join(report::PAGE).display()));
        }
        found_nothing(shown.passed && shown.findings().is_empty())
    }

    /// Shows the results of many seeds; `replay` is the command that repeats one of them, without its
    /// seed.
    pub(super) fn show_seeds(&self, seeds: &[Summary], replay: &str) -> Result<(), Failure> {
        if self.json {
            print_json(&seeds)?;
        } else {
            summaries(seeds, replay);
        }
        found_nothing(seeds.iter().all(|seed| seed.passed))
    }
}

fn found_nothing(passed: bool) -> Result<(), Failure> {
    if passed { Ok(()) } else { Err(Failure::Found) }
}

/// Returns the verdict as lines: the amount of data checked, every objective, every violation.
fn verdict(outcome: &Outcome) -> Vec<String> {
    let status = if outcome.passed { "passed" } else { "FAILED" };
    let mut lines = vec![
        format!("{} with seed {}: {status}", outcome.scenario, outcome.seed),
        format!("  {}: {}", outcome.world.into_str(), judged(outcome)),
    ];
    lines.extend(outcome.detours.first().map(|DetourFacts { at_ms, from, to, via, .. }| {
        let count = counted(outcome.detours.len() as u64, "detour");
        format!("  {count}; the first at {:.3} s from {from} to {to} via {via}", *at_ms as f64 / 1e3)
    }));
    for verdict in &outcome.objectives {
        let met = if verdict.met { "met   " } else { "MISSED" };
        let objective = &verdict.objective;
        let measured = &verdict.measured;
        lines.push(format!(
            "  {met}  {objective}; measured {measured} ({})",
            counted(verdict.requests, "request")
        ));
        lines.extend(misses(&verdict.misses));
    }
    for Violation { at_ms, invariant, what, .. } in outcome.violations.iter().take(SHOWN_MAX) {
        lines.push(format!("  VIOLATED at {at_ms} ms  {invariant}: {what}"));
    }
    if let Some(more) = outcome.violations.len().checked_sub(SHOWN_MAX).filter(|more| *more > 0) {
        lines.push(format!("  and {} more", counted(more as u64, "violation")));
    }
    lines
}

/// Returns how much there was to check: a run without load or objectives passes easily.
fn judged(outcome: &Outcome) -> String {
    let requests: u64 = outcome.requests.iter().map(|bucket| bucket.count).sum();
    let requests =
        if outcome.latencies.is_empty() { "no load".to_owned() } else { counted(requests, "request") };
    let faults = counted(outcome.faults.len() as u64, "fault");
    let objectives = counted(outcome.objectives.len() as u64, "objective");
    let checks = counted(outcome.invariant_checks, "check");
    format!("{requests}, {faults}, {objectives}, {checks} of invariants")
}

/// Returns the first and the last requests that missed an objective.
fn misses(misses: &Misses) -> Vec<String> {
    let mut lines: Vec<_> = misses.first.iter().map(|miss| format!("            {}", miss.text())).collect();
    let examples = misses.examples().count() as u64;
    if misses.count > examples {
        lines.push(format!("            ... {} between", counted(misses.count - examples, "other")));
    }
    lines.extend(misses.last.iter().map(|miss| format!("            {}", miss.text())));
    lines
}

/// Prints the legend, then one line per event.
fn trace(outcome: &Outcome) {
    for (kind, meaning) in TRACE_LEGEND {
        print(format_args!("# {kind:<9} {meaning}"));
    }
    print("# seconds since load began, kind, subject, event");
    for line in &outcome.trace {
        print(trace_line(line));
    }
}

pub(super) fn trace_line(TraceLine { at_us, kind, who, what }: &TraceLine) -> String {
    format!("{:>12} {kind:<9} {who:<16} {what}", to_the_microsecond(*at_us))
}

fn summaries(summaries: &[Summary], replay: &str) {
    let failed: Vec<_> = summaries.iter().filter(|summary| !summary.passed).collect();
    let all = counted(summaries.len() as u64, "seed");
    print(format_args!("{} of {all} passed", summaries.len() - failed.len()));
    for summary in failed {
        print(format_args!("{replay} --seed {}", summary.seed));
        for finding in summary.findings.iter().take(FINDINGS_SHOWN_MAX) {
            print(format_args!("    {finding}"));
        }
    }
}

/// Maximum number of printed violations per run.
const SHOWN_MAX: usize = 20;
/// Maximum number of printed findings per seed when many seeds are run.
const FINDINGS_SHOWN_MAX: usize = 3;
