//! Elects the replica that publishes, with a Lease.

use std::time::Duration;

use kube_leader_election::{LeaseLock, LeaseLockParams, LeaseLockResult};
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

pub(crate) struct Election {
    lock: LeaseLock,
}

impl Election {
    pub(crate) fn new(client: kube::Client, lease_name: String, holder_id: String) -> Self {
        let namespace = client.default_namespace().to_owned();
        let parameters = LeaseLockParams { lease_name, holder_id, lease_ttl: LEASE_DURATION };
        Self { lock: LeaseLock::new(client, &namespace, parameters) }
    }

    /// Keeps trying to acquire or renew the Lease, and publishes in `leading` whether this replica leads. It never returns.
    pub(crate) async fn campaign(&self, leading: watch::Sender<bool>) {
        let mut renewed: Option<Instant> = None;
        loop {
            let began = Instant::now();
            let is_leading = match timeout(CALL_DURATION_MAX, Box::pin(self.lock.try_acquire_or_renew()))
                .await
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

const LEASE_DURATION: Duration = Duration::from_secs(15);
/// With one more pause and call, this is still less than the duration of the Lease.
const UNRENEWED_DURATION_MAX: Duration = Duration::from_secs(8);
const CALL_DURATION_MAX: Duration = Duration::from_secs(4);
const RENEWAL_PAUSE: Duration = Duration::from_secs(2);
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(300);
