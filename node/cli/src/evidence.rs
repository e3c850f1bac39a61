//! `graticule evidence`: collects the signed records of nodes, and verifies them offline.

use std::str::FromStr;

use graticule_node_evidence_core::{MonthError, Period};

use super::Failure;

mod collect;
mod save;
mod verify;

pub(super) use save::final_report;

#[derive(Debug, clap::Subcommand)]
pub(super) enum EvidenceCommand {
    /// Write the latest signed record of every node to standard output; send it to the auditor regularly
    Checkpoint(collect::FleetOptions),
    /// Save the daily checkpoints that a node has made to a directory
    FetchCheckpoints(save::CheckpointsOptions),
    /// Write what all nodes have recorded about a tenant in a month to standard output
    Report(collect::ReportOptions),
    /// Verify a report offline; exit 0 if it is consistent, 1 if violated or altered, and 2 if incomplete
    Verify(verify::VerifyOptions),
}

/// A month as it was written, and its period.
#[derive(Debug, Clone)]
struct Month {
    text: String,
    period: Period,
}

pub(super) fn run(command: &EvidenceCommand) -> Result<(), Failure> {
    match command {
        EvidenceCommand::Checkpoint(options) => collect::checkpoint(options),
        EvidenceCommand::FetchCheckpoints(options) => save::checkpoints(options),
        EvidenceCommand::Report(options) => collect::report(options),
        EvidenceCommand::Verify(options) => verify::run(options),
    }
}

impl FromStr for Month {
    type Err = MonthError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Period::month(text).map(|period| Self { text: text.to_owned(), period })
    }
}
