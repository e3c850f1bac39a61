//! Elects the replica that publishes, with a Lease. That also records whether the installation enforces isolation.

use std::time::Duration;

use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub(crate) struct Election {
    lock: LeaseLock,
    leases: Api<Lease>,
    lease_name: String,
}

impl Election {
    pub(crate) fn new(client: kube::Client, lease_name: String, holder_id: String) -> Self {
        let namespace = client.default_namespace().to_owned();
        let leases = Api::namespaced(client.clone(), &namespace);
        let parameters =
            LeaseLockParams { lease_name: lease_name.clone(), holder_id, lease_ttl: LEASE_DURATION };
        Self { lock: LeaseLock::new(client, &namespace, parameters), leases, lease_name }
    }

    /// Returns whether the installation is new, or has enforced isolation before. Waits until the API server answers.
    pub(crate) async fn has_isolation(&self) -> bool {
        loop {
            match timeout(CALL_DURATION_MAX, Box::pin(self.read_or_create())).await {
                Ok(Ok(lease)) => return is_marked(&lease),
                Ok(Err(error)) => tracing::warn!(%error, "cannot read or create the lease; retrying"),
                Err(error) => tracing::warn!(%error, "cannot reach the lease"),
            }
            sleep(RENEWAL_PAUSE).await;
        }
    }

    /// A new Lease has expired, and is marked from the start, so that no replica takes it for one of 0.4.0.
    async fn read_or_create(&self) -> anyhow::Result<Lease> {
        if let Some(lease) = self.leases.get_opt(&self.lease_name).await? {
            return Ok(lease);
        }
        let lease: Lease = serde_json::from_value(json!({
            "metadata": {"name": self.lease_name, "annotations": {ISOLATION_MARK: "true"}},
            "spec": {
                "holderIdentity": "",
                "renewTime": "2000-01-01T00:00:00.000000Z",
                "leaseDurationSeconds": 1,
                "leaseTransitions": 0,
            },
        }))?;
        Ok(self.leases.create(&PostParams::default(), &lease).await?)
    }

    /// Acquires or renews the Lease, and marks it if it is from 0.4.0 or has been deleted.
    async fn renew(&self, enforces_isolation: bool) -> anyhow::Result<LeaseLockResult> {
        let result = self.lock.try_acquire_or_renew().await?;
        if enforces_isolation && matches!(&result, LeaseLockResult::Acquired(lease) if !is_marked(lease)) {
            let patch = Patch::Merge(json!({"metadata": {"annotations": {ISOLATION_MARK: "true"}}}));
            self.leases.patch(&self.lease_name, &PatchParams::default(), &patch).await?;
        }
        Ok(result)
    }

    /// Says for ever whether this replica leads.
    pub(crate) async fn campaign(&self, leading: watch::Sender<bool>, enforces_isolation: bool) {
        let mut renewed: Option<Instant> = None;
        loop {
            let began = Instant::now();
            let is_leading = match timeout(CALL_DURATION_MAX, Box::pin(self.renew(enforces_isolation))).await
            {
                // Two replicas can take an expired Lease at once, so only a renewal shows who has it.
                Ok(Ok(LeaseLockResult::Acquired(_))) => renewed.replace(began).is_some(),
                Ok(Ok(LeaseLockResult::NotAcquired(_))) => {
                    renewed = None;
                    false
                }
                failed => {
                    let error = failed.ok().and_then(Result::err).map(|error| error.to_string());
                    tracing::warn!(error = error.as_deref().unwrap_or("timed out"), "cannot reach the lease");
                    renewed = renewed.filter(|time| time.elapsed() < UNRENEWED_DURATION_MAX);
                    renewed.is_some() && *leading.borrow()
                }
            };
            if leading
                .send_if_modified(|was_leading| std::mem::replace(was_leading, is_leading) != is_leading)
            {
                tracing::info!(is_leading, "leadership changed");
            }
            sleep(if renewed.is_some() && !is_leading { CONFIRMATION_PAUSE } else { RENEWAL_PAUSE }).await;
        }
    }

    /// Lets another replica take over at once.
    pub(crate) async fn resign(&self) {
        // It fails if another replica leads. After any other failure, the Lease expires.
        let _ = timeout(CALL_DURATION_MAX, self.lock.step_down()).await;
    }
}

fn is_marked(lease: &Lease) -> bool {
    lease.metadata.annotations.as_ref().is_some_and(|all| all.contains_key(ISOLATION_MARK))
}

const ISOLATION_MARK: &str = "graticule.example/enforces-isolation";
const LEASE_DURATION: Duration = Duration::from_secs(15);
/// With one more pause and call, this is still less than the duration of the Lease.
const UNRENEWED_DURATION_MAX: Duration = Duration::from_secs(8);
const CALL_DURATION_MAX: Duration = Duration::from_secs(4);
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(300);
