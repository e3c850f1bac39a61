//! `graticule evidence verify`: reads a report, the CAs and checkpoints, and shows the verdict.

use std::path::{Path, PathBuf};
use std::{fs, io};

use graticule_cli_common::input;
use graticule_node_base::encoding::decode;
use graticule_node_evidence_core::{Authorities, Checkpoint, Demand, InputError, Report, Verdict, verify};
use graticule_node_policy::policy::{Life, TenantId};

use super::Month;
use crate::output::{print, print_error, print_json};
use crate::{Failure, display_path};

#[derive(Debug, clap::Args)]
pub(crate) struct VerifyOptions {
    /// The report
    report: PathBuf,
    /// The certificates of the fleet's CAs in PEM; can be repeated
    #[arg(long, value_name = "FILE", required = true)]
    ca: Vec<PathBuf>,
    /// A checkpoint, or a directory whose *.json files are checkpoints; can be repeated
    #[arg(long, value_name = "PATH")]
    checkpoints: Vec<PathBuf>,
    /// Demand that the report is about this tenant
    #[arg(long, value_name = "ID")]
    tenant: Option<TenantId>,
    /// Demand this life of the tenant; by default `first`
    #[arg(long, requires = "tenant")]
    life: Option<Life>,
    /// Demand that the report covers all of this month
    #[arg(long, value_name = "YYYY-MM")]
    month: Option<Month>,
    /// Also write the result to this file, as one page of HTML
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

pub(super) fn run(options: &VerifyOptions) -> Result<(), Failure> {
    options.remove_earlier_page()?;
    let mut authorities = Authorities::default();
    for path in &options.ca {
        let parsed = read(path, AUTHORITIES_BYTES_MAX, Authorities::from_pem)?;
        authorities
            .extend(parsed.map_err(|error| Failure::Failed(format!("{} {error}", display_path(path))))?);
    }
    let mut checkpoints = Vec::new();
    for path in &options.checkpoints {
        for file in checkpoint_files(path)? {
            match read(&file, Checkpoint::BYTES_MAX, Checkpoint::parse)? {
                // It proves nothing, and cannot be made again.
                Err(error @ InputError::Empty) => {
                    print_error(format_args!("warning: {} {error}", display_path(&file)));
                }
                parsed => checkpoints.push(parsed.map_err(|error| altered(&file, &error))?),
            }
        }
    }
    let report = read(&options.report, Report::BYTES_MAX, Report::parse)?;
    let report = report.map_err(|error| altered(&options.report, &error))?;
    let demand = Demand {
        tenant: options.tenant.as_ref().map(ToString::to_string),
        life: options.life.as_ref().map(ToString::to_string),
        period: options.month.as_ref().map(|month| month.period),
    };
    let audit = verify(&report, &authorities, &checkpoints, &demand);
    if options.json {
        print_json(&audit)?;
    } else {
        print(audit.to_string().trim_end());
    }
    if let Some(path) = &options.html {
        let written = fs::write(path, audit.html());
        written
            .map_err(|error| Failure::with_cause(format!("cannot write {}", display_path(path)), error))?;
    }
    match audit.verdict {
        Verdict::Consistent => Ok(()),
        Verdict::Violated | Verdict::Altered => Err(Failure::Found),
        Verdict::Incomplete => Err(Failure::Failed("the evidence is incomplete".to_owned())),
    }
}

impl VerifyOptions {
    /// It would pass for the result if a file is refused.
    fn remove_earlier_page(&self) -> Result<(), Failure> {
        let page = self.html.as_ref().and_then(|path| path.canonicalize().ok());
        let Some(page) = page.filter(|page| page.is_file()) else { return Ok(()) };
        let name = display_path(&page);
        let mut inputs = self.ca.iter().chain(&self.checkpoints).chain([&self.report]);
        if inputs.any(|input| input.canonicalize().is_ok_and(|input| input == page)) {
            return Err(Failure::with_cause(format!("--html would overwrite {name}"), "name another file"));
        }
        fs::remove_file(&page).map_err(|error| Failure::with_cause(format!("cannot replace {name}"), error))
    }
}

/// Reads and parses a file. The outer error says that it cannot be read.
fn read<T>(
    path: &Path,
    bytes_max: usize,
    parse: fn(&[u8]) -> Result<T, InputError>,
) -> Result<Result<T, InputError>, Failure> {
    let contents = match input::read(path, bytes_max) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(InputError::TooLarge { max: bytes_max >> 20, unit: "MiB" })
        }
        read => Ok(read.map_err(|error| unreadable(path, &error))?),
    };
    Ok(contents.and_then(|contents| match decode(&contents) {
        Ok(text) if text.trim().is_empty() => Err(InputError::Empty),
        Ok(text) => parse(text.as_bytes()),
        Err(error) => Err(InputError::Damaged(error.to_string())),
    }))
}

/// A file of the operator that is refused counts as altered.
fn altered(path: &Path, error: &InputError) -> Failure {
    print_error(format_args!("graticule: {} {error}", display_path(path)));
    Failure::Found
}

fn checkpoint_files(path: &Path) -> Result<Vec<PathBuf>, Failure> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let listed: io::Result<Vec<PathBuf>> =
        fs::read_dir(path).and_then(|entries| entries.map(|entry| entry.map(|entry| entry.path())).collect());
    let mut files = listed.map_err(|error| unreadable(path, &error))?;
    files.retain(|file| file.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("json")));
    if files.is_empty() {
        let what = format!("{} has no *.json files", display_path(path));
        return Err(Failure::with_cause(what, "put the checkpoints there, or leave out --checkpoints"));
    }
    files.sort();
    Ok(files)
}

fn unreadable(path: &Path, error: &io::Error) -> Failure {
    Failure::with_cause(format!("cannot read {}", display_path(path)), error)
}

const AUTHORITIES_BYTES_MAX: usize = 1024 * 1024;
