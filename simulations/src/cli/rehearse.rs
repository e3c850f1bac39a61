//! `graticule-sim rehearse`: finds what the loss of a region or of the leader does to the operator's own tenants.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::value_parser;
use graticule_cli_common::input;
use graticule_node_cli::output::{Failure, print, print_error, print_json};
use graticule_node_cli::remote::RemoteAccess;
use graticule_node_reader::source::Source;
use graticule_node_runtime::world::World;
use serde_json::json;

use super::check::finding;
use crate::imported::Directory;
use crate::rehearsal::{Acceptance, Criteria, Setting, Verdict, page, rehearse, survey, table};
use crate::words::counted;
use crate::{entropy, report};

/// Rehearse the failures of your own fleet.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Exit status: 0 passed; 1 a tenant is refused or a region over capacity; 2 could not run; \
                        3 invalid documents; 4 a tenant was not exercised",
    mut_arg("admin", |admin| admin.help(ADMIN_HELP))
)]
pub(super) struct RehearseOptions {
    /// A directory of documents (fleet.toml, plans/, tenants/); by default those of the fleet at --admin
    #[arg(value_name = "DIR")]
    documents: Option<PathBuf>,
    #[command(flatten)]
    access: RemoteAccess,
    /// Do not fail for these tenants: TENANT or plan:PLAN, with @REGION if only that region's failure may refuse them
    #[arg(long, value_name = "TENANT[@REGION]", value_delimiter = ',')]
    accept: Vec<Acceptance>,
    /// A file with one value of --accept on each line; # begins a comment
    #[arg(long, value_name = "FILE")]
    accept_file: Option<PathBuf>,
    /// Count requests that stay with a slow or failing region, and fail there, as refused
    #[arg(long)]
    require_spill: bool,
    /// Requests per second that the backends of a region, or of each region, can serve
    #[arg(long, value_name = "[REGION=]RATE", value_delimiter = ',', value_parser = capacity)]
    capacity: Vec<(Option<String>, u32)>,
    /// Requests per second of the whole fleet; scales the measured traffic, or is spread evenly
    #[arg(long, value_name = "RATE", value_parser = value_parser!(u32).range(1..))]
    rate: Option<u32>,
    /// Nodes in each region [default: 2]
    #[arg(long, value_name = "N", conflicts_with_all = ["admin", "context"], requires = "documents", value_parser = value_parser!(u8).range(1..=200))]
    nodes_per_region: Option<u8>,
    /// The region of each voter, the leader first [default: three, in the public regions in turn]
    #[arg(
        long,
        value_name = "REGION,..",
        value_delimiter = ',',
        conflicts_with_all = ["admin", "context"],
        requires = "documents"
    )]
    voters: Vec<String>,
    /// The regions whose nodes are behind NAT, and can only dial out
    #[arg(
        long,
        value_name = "REGION,..",
        value_delimiter = ',',
        conflicts_with_all = ["admin", "context"],
        requires = "documents"
    )]
    behind_nat: Vec<String>,
    /// The nodes read their documents from files, and have no leader
    #[arg(long, conflicts_with_all = ["admin", "context", "voters"], requires = "documents")]
    no_history: bool,
    /// Write index.html and report.json to this directory
    #[arg(long = "html", value_name = "DIR")]
    report: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

const ADMIN_HELP: &str = "Take nodes, voters, round trips and traffic from the first of these admin addresses that answers; \
                          `https://HOST:PORT` with TLS. Without DIR, the default is GRATICULE_ADMIN or the current context";

/// Runs the command, and returns its exit status.
pub(super) fn run(options: &RehearseOptions) -> Result<u8, Failure> {
    let criteria = Criteria { acceptances: options.acceptances()?, requires_spill: options.require_spill };
    // Calls of the admin API build runtimes.
    entropy::reserve().map_err(|error| Failure::with_cause("cannot start a thread", error))?;
    // The result for a directory does not depend on a variable or a context that is set for other commands.
    let is_live = options.access.is_named() || options.documents.is_none() && options.access.is_selected()?;
    let directory = match (&options.documents, is_live) {
        (Some(path), _) if !path.is_dir() => {
            return Err(Failure::Failed(format!(
                "{} is no directory; name the one that contains fleet.toml",
                path.display()
            )));
        }
        (Some(path), _) => match Directory::read(path, World::system().disk) {
            Ok(local) if is_live => survey::documents_after_apply(&options.access, path, &local)?
                .map_or(Ok(local), |disk| Directory::read(path, Arc::new(disk))),
            read => read,
        },
        (None, true) => {
            Directory::read(Path::new(survey::DOCUMENTS), Arc::new(survey::documents(&options.access)?))
        }
        (None, false) => {
            return Err(Failure::Failed(
                "name a directory of documents, a fleet with --admin HOST:PORT, or both".to_owned(),
            ));
        }
    };
    let mut directory = match directory {
        Ok(directory) => directory,
        Err(found) => {
            found.iter().for_each(print_error);
            if options.json {
                print_json(
                    &json!({ "format": 1, "verdict": "invalid", "errors": found.iter().map(finding).collect::<Vec<_>>() }),
                )?;
            }
            return Ok(INVALID);
        }
    };
    let mut setting = if is_live {
        survey::setting(&options.access, &mut directory)?
    } else {
        options.assumed(&directory)?
    };
    options.add_capacity(&mut setting)?;
    if !options.json {
        print_error("Simulating the incidents...");
    }
    let findings = rehearse(&directory, &setting, &criteria)
        .map_err(|error| Failure::with_cause("cannot simulate the fleet", error))?;
    if options.json {
        print_json(&findings)?;
    } else {
        print(table::text(&findings));
    }
    if let Some(path) = &options.report {
        let json = serde_json::to_string_pretty(&findings)
            .map_err(|error| Failure::with_cause("cannot write JSON", error))?;
        report::write_files(page::html(&findings), json + "\n", path)
            .map_err(|error| Failure::Failed(error.to_string()))?;
        print_error(format_args!("Report: {}", path.join(report::PAGE).display()));
    }
    Ok(match findings.verdict {
        Verdict::Passed => 0,
        Verdict::Failed => 1,
        Verdict::Incomplete => INCOMPLETE,
    })
}

impl RehearseOptions {
    fn acceptances(&self) -> Result<Vec<Acceptance>, Failure> {
        let mut acceptances = self.accept.clone();
        let Some(path) = &self.accept_file else { return Ok(acceptances) };
        let name = path.display();
        let text = input::read_text(path, Source::BYTES_MAX)
            .map_err(|error| Failure::with_cause(format!("cannot read {name}"), error))?;
        for (number, line) in (1..).zip(text.lines()) {
            let entry = line.split('#').next().unwrap_or_default().trim();
            if !entry.is_empty() {
                acceptances.push(
                    entry.parse().map_err(|error| Failure::with_cause(format!("{name}:{number}"), error))?,
                );
            }
        }
        Ok(acceptances)
    }

    fn assumed(&self, directory: &Directory) -> Result<Setting, Failure> {
        let nodes = usize::from(self.nodes_per_region.unwrap_or(2));
        let mut setting = Setting::assumed(directory, nodes);
        let regions = setting.sites.len();
        let sites = self.behind_nat.iter().map(|name| region(&setting, "--behind-nat", name));
        let sites = sites.collect::<Result<BTreeSet<_>, _>>()?;
        let public: Vec<_> = (0..regions).filter(|region| !sites.contains(region)).collect();
        setting.voters =
            self.voters.iter().map(|name| region(&setting, "--voters", name)).collect::<Result<_, _>>()?;
        if public.is_empty() || setting.voters.iter().any(|voter| sites.contains(voter)) {
            return Err(Failure::Failed(
                "--behind-nat: expected no region of --voters, and not all regions; leave out those that accept connections".to_owned(),
            ));
        }
        for site in sites {
            setting.put_behind_nat(site);
        }
        if self.voters.is_empty() && !self.no_history {
            setting.voters =
                public.iter().copied().cycle().take(if public.len() * nodes < 3 { 1 } else { 3 }).collect();
        }
        let is_crowded = |region| setting.voters.iter().filter(|voter| **voter == region).count() > nodes;
        if setting.voters.len() > 7 || (0..regions).any(is_crowded) {
            return Err(Failure::Failed(
                "--voters: expected at most 7, and in no region more than --nodes-per-region".to_owned(),
            ));
        }
        let voters: Vec<_> = setting.voters.iter().map(|region| setting.name(*region)).collect();
        let history = if voters.is_empty() {
            "no history".to_owned()
        } else {
            format!("voters in {}", voters.join(", "))
        };
        let nodes = counted(nodes as u64, "node");
        setting.notes.push(format!(
            "Assumed: {nodes} in each region; {history}; round trips by distance; even traffic."
        ));
        if !directory.policy().plans.is_empty() && !self.no_history {
            setting.notes.push(
                "Assumed: the tenant API has no other tenants. Add --admin or --context to include them."
                    .to_owned(),
            );
        }
        if directory.policy().has_primaries && !self.no_history {
            setting
                .notes
                .push("Assumed: no primary has moved. Add --admin for the present placements.".to_owned());
        }
        Ok(setting)
    }

    fn add_capacity(&self, setting: &mut Setting) -> Result<(), Failure> {
        if let Some(rate) = self.rate {
            setting.scale_to(rate.into());
            setting.notes.push(format!("Traffic is scaled to {rate} requests/s."));
        }
        if !self.capacity.is_empty() && !setting.has_rates {
            return Err(Failure::Failed(
                "--capacity needs traffic: add --rate, or --admin of a fleet that has some".to_owned(),
            ));
        }
        for (name, rate) in &self.capacity {
            if let Some(name) = name {
                let region = region(setting, "--capacity", name)?;
                setting.sites[region].capacity_per_s = Some(f64::from(*rate));
            } else {
                for site in &mut setting.sites {
                    site.capacity_per_s.get_or_insert(f64::from(*rate));
                }
            }
        }
        let unchecked: Vec<_> = setting
            .sites
            .iter()
            .filter(|site| site.capacity_per_s.is_none())
            .map(|site| &*site.plan.name)
            .collect();
        if !unchecked.is_empty() {
            let place = if self.capacity.is_empty() {
                String::new()
            } else {
                format!(" in {}", unchecked.join(", "))
            };
            let rate = if setting.has_rates { "" } else { " and --rate" };
            setting
                .notes
                .push(format!("The capacity in requests/s{place} is unknown: add --capacity{rate}."));
        }
        if !setting.has_all_demands {
            let advice = "it needs --admin of a fleet with traffic, whose nodes all report it";
            setting.notes.push(format!("The full demand for pools is unknown: {advice}."));
        }
        Ok(())
    }
}

fn region(setting: &Setting, option: &str, name: &str) -> Result<usize, Failure> {
    setting.find(name).ok_or_else(|| {
        let known: Vec<_> = setting.sites.iter().map(|site| &*site.plan.name).collect();
        Failure::Failed(format!("{option}: unknown region `{name}`; the fleet has {}", known.join(", ")))
    })
}

fn capacity(text: &str) -> Result<(Option<String>, u32), &'static str> {
    let (region, rate) =
        text.split_once('=').map_or((None, text), |(region, rate)| (Some(region.to_owned()), rate));
    Ok((
        region,
        rate.parse().map_err(|_| "expected whole requests per second, such as 5000 or us-east=5000")?,
    ))
}

const INVALID: u8 = 3;
const INCOMPLETE: u8 = 4;
