//! Starts the chart's repair Job ahead of its schedule when the nodes may need it.
//!
//! The Job can read the root key, so the controller may neither create nor edit it. It may only write the status of its
//! `CronJob`, and Kubernetes makes up for a run at once if that status says that it has been missed.

use std::time::Duration;

use graticule_node_base::backoff::Backoff;
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;
use tokio::time::sleep;

use crate::leader::Environment;
use crate::writes::now;

/// Watches the nodes while this replica leads, and never ends.
pub(crate) async fn watch(environment: &Environment, name: &str) {
    let Environment { admin, client, health, .. } = environment;
    let jobs = Api::<CronJob>::default_namespaced(client.clone());
    let mut recorded = (false, 0);
    let mut starts_due: u8 = 0;
    let mut starts = 0;
    sleep(SETUP_TIME).await;
    loop {
        sleep(POLL_INTERVAL).await;
        if health.leading.get() == 0 {
            continue;
        }
        // The Job must learn of other tenants and of new rules while the history still exists.
        let current = (health.other_tenants.get() > 0, health.shared_version.get());
        if current != recorded {
            (recorded, starts_due) = (current, STARTS_PER_CHANGE);
        }
        if !admin.suspects_lost_volumes().await && starts_due == 0 {
            starts = 0;
            continue;
        }
        let missed = Patch::Merge(json!({"status": {"lastScheduleTime": Time(now() - MISSED_TIME)}}));
        match jobs.patch_status(name, &PatchParams::default(), &missed).await {
            Ok(_) => starts_due = starts_due.saturating_sub(1),
            Err(error) => tracing::warn!(name, %error, "cannot start the repair Job"),
        }
        sleep(BACKOFF.delay(starts)).await;
        starts = starts.saturating_add(1);
    }
}

/// After an installation, the setup Job is about to begin the history.
const SETUP_TIME: Duration = Duration::from_secs(15);
/// Kubernetes skips a run while the previous Job, which has the same name, is finished but not yet deleted.
const STARTS_PER_CHANGE: u8 = 3;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than the chart's schedule.
const MISSED_TIME: Duration = Duration::from_hours(2);
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(5), Duration::from_mins(2));
