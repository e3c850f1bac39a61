//! `graticule evidence checkpoint` and `report`: gets evidence from a fleet, or from the disks of stopped nodes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use graticule_node_api::{EvidenceQuery, client};
use graticule_node_data::DataDirectory;
use graticule_node_evidence::part_of_stopped_node;
use graticule_node_evidence_core::{
    Checkpoint, Ending, InputError, Missing, Part, Period, Record, Report, Subject,
};
use graticule_node_policy::policy::{Life, TenantId};
use graticule_node_runtime::task::Threads;
use graticule_node_runtime::world::World;

use super::Month;
use crate::client::{AdminAccess, block_on, download};
use crate::output::{print, print_error};
use crate::{Failure, display_path};

#[derive(Debug, clap::Args)]
pub(crate) struct FleetOptions {
    #[command(flatten)]
    access: AdminAccess,
    /// Exit 1 if a node has given no evidence; the output is still written
    #[arg(long)]
    require_all: bool,
}

#[derive(Debug, clap::Args)]
pub(crate) struct ReportOptions {
    /// The id of the tenant
    tenant: TenantId,
    /// The month in UTC; by default the current one, from its first record until now
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<Month>,
    /// The life of the tenant, if several have had its id; by default the current one, or `first` without a fleet
    #[arg(long)]
    life: Option<Life>,
    /// Read the data directory of a stopped node; can be repeated. A fleet is then asked only with --admin or --context
    #[arg(long, value_name = "DIR")]
    data: Vec<PathBuf>,
    #[command(flatten)]
    fleet: FleetOptions,
}

pub(super) fn checkpoint(options: &FleetOptions) -> Result<(), Failure> {
    let json = block_on(download(options.access.at(), &client::evidence_checkpoint()))??;
    let checkpoint = Checkpoint::parse(&json).map_err(|error| unusable(&error))?;
    options.write(&checkpoint.to_json(), &checkpoint.missing)
}

pub(super) fn report(options: &ReportOptions) -> Result<(), Failure> {
    let world = World::system();
    let asks_fleet = options.data.is_empty() || options.fleet.access.is_named();
    let mut report = if asks_fleet { options.report_of_fleet()? } else { options.empty_report(&world)? };
    if !options.data.is_empty() {
        // A stopped node can have earlier records than all others.
        report.period.from = Period::month_of(report.period.from).from;
        // Only a running node has records up to the present. Other parts may come from an archive.
        let is_running = |last: &&Record| {
            options.month.is_none() && last.ending == Ending::Continued && last.end >= report.period.to
        };
        let mut chains: BTreeSet<_> =
            report.parts.iter().filter_map(Part::last).filter(is_running).map(Record::chain_id).collect();
        for data in &options.data {
            let part = read_stopped_node(&report, &world, data)?;
            if part.last().is_some_and(|last| !chains.insert(last.chain_id())) {
                let what = format!("the records in {} are in the report already", display_path(data));
                return Err(Failure::with_cause(
                    what,
                    "name each directory once, and only those of stopped nodes",
                ));
            }
            add_part(&mut report, part);
        }
        if options.month.is_none() {
            report.trim();
        }
    }
    options.fleet.write(&report.to_json(), &report.missing)
}

impl FleetOptions {
    fn write(&self, json: &[u8], missing: &[Missing]) -> Result<(), Failure> {
        print(String::from_utf8_lossy(json).trim_end());
        warn_of_missing(missing);
        if self.require_all && !missing.is_empty() { Err(Failure::Found) } else { Ok(()) }
    }
}

impl ReportOptions {
    fn report_of_fleet(&self) -> Result<Report, Failure> {
        let query = EvidenceQuery {
            tenant: self.tenant.to_string(),
            month: self.month.as_ref().map(|month| month.text.clone()),
            life: self.life.as_ref().map(ToString::to_string),
        };
        let json = block_on(download(self.fleet.access.at(), &client::evidence_report(&query)))??;
        Report::parse(&json).map_err(|error| unusable(&error))
    }

    fn empty_report(&self, world: &World) -> Result<Report, Failure> {
        let now_s = world.clock.wall().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let month = self.month.as_ref().map_or_else(|| Period::month_of(now_s), |month| month.period);
        let period = month.until(now_s + ROUNDING_S);
        let period = period
            .ok_or_else(|| Failure::with_cause("this month has not begun", "ask for an earlier one"))?;
        let tenant = Subject::new(&self.tenant, self.life.as_ref().unwrap_or(&Life::UNNAMED));
        Ok(Report::new(tenant, period, Vec::new(), Vec::new()))
    }
}

fn read_stopped_node(report: &Report, world: &World, data: &Path) -> Result<Part, Failure> {
    let name = display_path(data);
    part_of_stopped_node(&DataDirectory::new(world, data, Threads::This), &report.tenant, report.period)
        .map_err(|error| Failure::with_cause(format!("cannot read the evidence in {name}"), error))?
        .ok_or_else(|| {
            Failure::with_cause(
                format!("{name} has no evidence"),
                "name the `data` of a node with `[evidence]`",
            )
        })
}

/// Adds the part of a directory, unless an archive has given later records of its chain.
fn add_part(report: &mut Report, part: Part) {
    let sequence = |part: &Part| part.last().map(|last| last.sequence);
    if report.parts.iter().any(|other| other.is_same_chain(&part) && sequence(other) > sequence(&part)) {
        return;
    }
    report.parts.retain(|other| !other.is_same_chain(&part));
    report.missing.retain(|missing| Some(missing.node.as_str()) != part.node());
    report.parts.push(part);
}

pub(super) fn warn_of_missing(missing: &[Missing]) {
    for Missing { node, reason } in missing {
        let warning = format!("warning: {node} has given no evidence, which is a gap: {reason}");
        print_error(warning.replace(char::is_control, " "));
    }
}

pub(super) fn unusable(error: &InputError) -> Failure {
    Failure::Failed(format!("the node's response {error}"))
}

/// A record ends with the second after the one in which it was signed. A report that ended there too would not show a crash
/// in that second.
const ROUNDING_S: u64 = 2;
