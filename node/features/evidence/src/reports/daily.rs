//! Makes a checkpoint once a day, and keeps it for the operator.
//!
//! Every node makes its own, so that none is lost with a node. They have the hourly records, and cause no others.

use std::sync::Arc;
use std::time::Duration;

use graticule_node_api::{CheckpointQuery, DailyCheckpoint, Problem};
use graticule_node_control::problems::bad_query;
use graticule_node_control::service::supervise;
use graticule_node_data::{DataDirectory, StoreKind};
use graticule_node_evidence_core::Checkpoint;
use graticule_node_runtime::task::Task;
use tokio::sync::watch;
use tokio::time::sleep;

use super::{Evidence, collect_heads, unavailable};
use crate::StoreError;
use crate::files::Directory;

/// Starts the schedule if the node records evidence. `latest` gets the checkpoint of each day, again after a restart.
pub fn start_checkpoints(
    evidence: &Arc<Evidence>,
    data: &DataDirectory,
    latest: watch::Sender<Option<Arc<DailyCheckpoint>>>,
) -> Option<Task> {
    evidence.recorder.as_ref()?;
    let files = CheckpointFiles::of(data);
    Some(supervise("daily checkpoints", Arc::clone(evidence), async move |evidence| {
        loop {
            sleep(POLL_INTERVAL).await;
            // By a clock that is ahead, a checkpoint would take the place of a later one.
            let Some(time_s) = evidence.shared.time.passed_s().checked_sub(DELAY_S) else { continue };
            let day = DailyCheckpoint::day_of(time_s);
            if latest.borrow().as_ref().is_some_and(|latest| latest.day == day) {
                continue;
            }
            // The cause of a failure is logged.
            match Box::pin(read_or_make(evidence, &files, day)).await {
                Ok(checkpoint) => drop(latest.send_replace(Some(Arc::new(checkpoint)))),
                Err(_) => sleep(RETRY_INTERVAL).await,
            }
        }
    }))
}

/// Returns the next page of this node's checkpoints in JSON, the oldest first. It is empty after the last one.
pub async fn daily_checkpoints(
    evidence: &Evidence,
    data: &DataDirectory,
    query: CheckpointQuery,
) -> Result<Vec<u8>, Problem> {
    if query.after.as_deref().is_some_and(|after| !DailyCheckpoint::is_day(after)) {
        return Err(bad_query("`after`: expected a day such as 2027-01-31"));
    }
    let files = CheckpointFiles::of(data);
    let after = query.after.unwrap_or_default();
    in_background(evidence, move || Ok(serde_json::to_vec(&files.page(&after)?).unwrap_or_default())).await
}

async fn read_or_make(
    evidence: &Evidence,
    files: &CheckpointFiles,
    day: String,
) -> Result<DailyCheckpoint, Problem> {
    let (own_files, own_day) = (files.clone(), day.clone());
    if let Some(checkpoint) = in_background(evidence, move || own_files.read(&own_day)).await? {
        return Ok(checkpoint);
    }
    let json = collect_heads(evidence, 0, None).await?;
    let files = files.clone();
    in_background(evidence, move || files.add(&day, &json)).await
}

async fn in_background<T: Send + 'static>(
    evidence: &Evidence,
    job: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, Problem> {
    evidence.recorder()?.in_background(job).await.flatten().map_err(|error| unavailable(&error))
}

/// The files `evidence/checkpoints/DAY`. All calls block.
#[derive(Clone)]
struct CheckpointFiles(Directory);

impl CheckpointFiles {
    fn of(data: &DataDirectory) -> Self {
        Self(Directory(data.store(StoreKind::Evidence)))
    }

    fn page(&self, after: &str) -> Result<Vec<DailyCheckpoint>, StoreError> {
        let later = self.days()?.into_iter().filter(|day| day.as_str() > after);
        later.filter_map(|day| self.read(&day).transpose()).take(PAGE_DAYS_MAX).collect()
    }

    /// Saves a checkpoint in place of the oldest ones beyond the limit.
    fn add(&self, day: &str, json: &[u8]) -> Result<DailyCheckpoint, StoreError> {
        let Self(directory) = self;
        for old in self.days()?.iter().rev().skip(DAYS_MAX - 1) {
            directory.remove(&name(old))?;
        }
        directory.replace(&name(day), json)?;
        self.read(day)?.ok_or_else(|| StoreError::Damaged(directory.0.path(&name(day))))
    }

    /// A damaged file counts as absent, so that it does not keep the others from being fetched.
    fn read(&self, day: &str) -> Result<Option<DailyCheckpoint>, StoreError> {
        let Self(directory) = self;
        let name = name(day);
        let json = directory.0.read(&name, Checkpoint::BYTES_MAX).map_err(directory.error_at(&name))?;
        let checkpoint = json.and_then(|json| {
            serde_json::from_slice(&json)
                .inspect_err(|error| tracing::warn!(day, %error, "skipping a damaged checkpoint"))
                .ok()
        });
        Ok(checkpoint.map(|checkpoint| DailyCheckpoint { day: day.to_owned(), checkpoint }))
    }

    fn days(&self) -> Result<Vec<String>, StoreError> {
        let Self(directory) = self;
        let mut days = directory.0.list(FOLDER).map_err(directory.error_at(FOLDER))?;
        days.retain(|day| DailyCheckpoint::is_day(day));
        Ok(days)
    }
}

fn name(day: &str) -> String {
    format!("{FOLDER}/{day}")
}

const FOLDER: &str = "checkpoints";
/// This long after midnight, all nodes have signed the last hour of the day before.
const DELAY_S: u64 = 60;
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_mins(5);
/// More than a quarter of a year.
const DAYS_MAX: usize = 100;
const PAGE_DAYS_MAX: usize = 7;
