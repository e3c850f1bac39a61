//! Saves evidence to files: the daily checkpoints, and the final report of a tenant before its erasure.

use std::path::{Path, PathBuf};

use graticule_node_api::tenants::{TenantCall, TenantRoute};
use graticule_node_api::{CheckpointQuery, DailyCheckpoint, EvidenceDocument, client};
use graticule_node_evidence_core::{Checkpoint, Report};
use graticule_node_policy::policy::TenantId;
use graticule_node_runtime::world::World;

use super::collect::{unusable, warn_of_missing};
use crate::client::{AdminAccess, block_on, call_as, download_of_tenant};
use crate::output::{print, print_error};
use crate::{AdminOptions, Failure, display_path};

#[derive(Debug, clap::Args)]
pub(crate) struct CheckpointsOptions {
    /// Where to save them as DAY.json; existing files are kept
    #[arg(value_name = "DIR")]
    directory: PathBuf,
    #[command(flatten)]
    access: AdminAccess,
}

/// `graticule evidence fetch-checkpoints`. Prints the path of each new file.
pub(super) fn checkpoints(options: &CheckpointsOptions) -> Result<(), Failure> {
    let CheckpointsOptions { directory, access } = options;
    std::fs::create_dir_all(directory)
        .map_err(|error| Failure::with_cause(format!("cannot create {}", display_path(directory)), error))?;
    let mut query = CheckpointQuery::default();
    loop {
        let page = block_on(call_as(access.at(), &client::evidence_checkpoints(&query)))??;
        if page.is_empty() {
            break;
        }
        for DailyCheckpoint { day, checkpoint } in page {
            if !DailyCheckpoint::is_day(&day) || Some(&day) <= query.after.as_ref() {
                return Err(Failure::Failed("the node's response has an invalid or repeated day".to_owned()));
            }
            let path = directory.join(format!("{day}.json"));
            if !path.exists() {
                let json = serde_json::Value::Object(checkpoint.0).to_string();
                let checkpoint = Checkpoint::parse(json.as_bytes()).map_err(|error| unusable(&error))?;
                write(&path, &checkpoint.to_json())?;
                print(display_path(&path));
                warn_of_missing(&checkpoint.missing);
            }
            query.after = Some(day);
        }
    }
    if query.after.is_none() {
        let advice = "it makes the first within a minute of its start";
        return Err(Failure::with_cause("the node has no daily checkpoint yet", advice));
    }
    Ok(())
}

/// Saves the report of a removed tenant. Fails unless it is on disk and has all nodes, because no better one can be made
/// after the erasure.
pub(crate) fn final_report(tenant: &TenantId, path: &Path, admin: &AdminOptions) -> Result<(), Failure> {
    let save = || {
        let call = TenantCall::<EvidenceDocument>::new(TenantRoute::GetEvidence, &[tenant.as_str()]);
        let json = block_on(download_of_tenant(admin.at(), &call))??;
        let report = Report::parse(&json).map_err(|error| unusable(&error))?;
        write(path, &json)?;
        print_error(format_args!(
            "{tenant}: saved the report of {} in {}",
            report.period,
            display_path(path)
        ));
        warn_of_missing(&report.missing);
        if report.missing.is_empty() { Ok(()) } else { Err(Failure::Found) }
    };
    save().inspect_err(|_| {
        print_error(format_args!(
            "{tenant}: nothing was erased, because there is no complete report; repeat the command when the cause is \
             repaired, or without --report"
        ));
    })
}

/// Returns when the file is durable.
#[expect(clippy::disallowed_methods, reason = "the file is not in a data directory")]
fn write(path: &Path, contents: &[u8]) -> Result<(), Failure> {
    std::path::absolute(path)
        .and_then(|path| World::system().disk.replace(&path, contents))
        .map_err(|error| Failure::with_cause(format!("cannot write {}", display_path(path)), error))
}
