//! Runs each health check and each lookup of a name in a task of its own.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use graticule_node_base::resolved::Resolved;
use graticule_node_routing::pool::{CheckFailure, CheckTarget};
use graticule_node_runtime::task;
use graticule_node_runtime::world::World;
use tokio::sync::mpsc;

use super::check;
use crate::upstream::Trust;

/// Starts tasks. Each sends exactly one report.
pub(super) struct Tasks {
    pub(super) world: World,
    pub(super) trust: Trust,
    pub(super) reports: mpsc::Sender<Report>,
}

/// A finished check or lookup.
pub(super) enum Report {
    Checked(Arc<CheckTarget>, Result<(), CheckFailure>),
    LookedUp(Box<str>, std::io::Result<Resolved>),
}

impl Tasks {
    pub(super) fn check(&self, target: Arc<CheckTarget>) {
        let net = Arc::clone(&self.world.net);
        let trust = self.trust.clone();
        let failed = Report::Checked(Arc::clone(&target), Err(CheckFailure::Broken));
        self.spawn("health check", failed, async move {
            let result = check::check(&*net, &trust, &target).await;
            Report::Checked(target, result)
        });
    }

    pub(super) fn look_up(&self, name: Box<str>) {
        let names = Arc::clone(&self.world.names);
        let failed = Report::LookedUp(name.clone(), Err(ErrorKind::Interrupted.into()));
        self.spawn("lookup of a backend", failed, async move {
            let found = tokio::time::timeout(LOOKUP_TIMEOUT, names.lookup(&name)).await;
            Report::LookedUp(name, found.unwrap_or_else(|_| Err(ErrorKind::TimedOut.into())))
        });
    }

    /// Reports the result of `work`, or `failed` if it panics.
    fn spawn(&self, name: &'static str, failed: Report, work: impl Future<Output = Report> + 'static) {
        let ending = ReportOnDrop { report: Some(failed), reports: self.reports.clone() };
        task::spawn_detached(name, async move {
            let mut ending = ending;
            ending.report = Some(work.await);
        });
    }
}

/// Reports the end of a task, even if it panicked. The channel has room for one report of each running
/// task.
struct ReportOnDrop {
    report: Option<Report>,
    reports: mpsc::Sender<Report>,
}

impl Drop for ReportOnDrop {
    fn drop(&mut self) {
        if let Some(report) = self.report.take() {
            let _ = self.reports.try_send(report);
        }
    }
}

/// The timeout of a lookup.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
